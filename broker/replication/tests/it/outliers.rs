//! Commits stop waiting for a replica that is much slower than the others, and for no other.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use understudy_record::{Epoch, Index};
use understudy_replication::{InSyncSet, Primary, PrimaryMessage, PrimaryOutput, Resume, StreamId, SwapOutcome};

use crate::fixtures::{ack, at, frame, hello, id, set, three_in_sync};

const LEASE_UPDATE_MS: u64 = 10;

/// When a replica completes the batch that it begins at this time, in milliseconds.
type Disk = fn(u64) -> u64;
const HEALTHY: Disk = |now| now + 1;
const SLOW: Disk = |now| now + 30;
const SHORT_STALLS: Disk = |now| stalling(now, 90, 100);
const LONG_STALLS: Disk = |now| stalling(now, 300, 320);

/// Stopped for the first `stall` of each `period`.
fn stalling(now: u64, stall: u64, period: u64) -> u64 {
    (now + 1).max(now / period * period + stall)
}

/// One batch in forty takes up to 80 ms.
fn erratic(now: u64, replica: u64) -> u64 {
    let random = BuildHasherDefault::<DefaultHasher>::default().hash_one((now, replica));
    now + 1 + if random.is_multiple_of(40) { random / 40 % 80 } else { 0 }
}

/// A volume's limit, which is refilled every 100 ms.
#[derive(Clone, Copy, Default)]
struct Quota {
    /// The milliseconds of quota that a batch and each of its records use.
    cost: (u64, u64),
    /// How many milliseconds of quota can be saved up.
    burst: u64,
    phase: u64,
    paid_at: u64,
}

impl Quota {
    /// When a batch may complete.
    fn pay(&mut self, now: u64, records: u64) -> u64 {
        self.paid_at = self.paid_at.max(now.saturating_sub(self.burst)) + self.cost.0 + self.cost.1 * records;
        if self.paid_at <= now + 1 { now } else { (self.paid_at + self.phase).next_multiple_of(100) - self.phase }
    }
}

/// A primary (1), two backups (2 and 3), and a publisher that keeps `window` messages in flight.
struct Run {
    primary: Primary,
    window: u64,
    /// The least time between two messages.
    interval: u64,
    record_bytes: usize,
    /// The most records in a batch.
    batch: u64,
    now: u64,
    last: u64,
    /// Each replica's last batch: when it is complete, unless that is past, and its last record.
    batches: [(Option<u64>, u64); 3],
    durable: [u64; 3],
    /// Only the disks are slow. Otherwise the whole process is.
    answers_heartbeats: bool,
    quotas: [Quota; 3],
    lease_answer_at: Option<u64>,
    sets: Vec<InSyncSet>,
    last_publish: u64,
    longest_wait: u64,
    incomplete_for: u64,
    closed_streams: u64,
}

impl Run {
    fn new(min_in_sync: usize) -> Self {
        let (mut primary, mut out) = three_in_sync();
        primary.set_min_in_sync(at(2), min_in_sync, &mut out);
        primary.set_avoids_outliers(true);
        let mut run = Self {
            primary,
            window: 1,
            interval: 0,
            record_bytes: 10,
            batch: u64::MAX,
            now: 2,
            last: 1,
            batches: [(None, 1); 3],
            durable: [1; 3],
            answers_heartbeats: false,
            quotas: Default::default(),
            lease_answer_at: None,
            sets: Vec::new(),
            last_publish: 0,
            longest_wait: 0,
            incomplete_for: 0,
            closed_streams: 0,
        };
        run.until(1000, [HEALTHY; 3]);
        run
    }

    /// Returns the messages per second, which are 1,000 with healthy replicas.
    fn until(&mut self, end: u64, disks: [Disk; 3]) -> u64 {
        let (start, before) = (self.now, self.last);
        while self.now < end {
            self.now += 1;
            self.step(disks);
            self.incomplete_for += u64::from(self.primary.in_force().len() < 3);
        }
        (self.last - before) * 1000 / (end - start)
    }

    fn step(&mut self, disks: [Disk; 3]) {
        let (primary, now, mut out) = (&mut self.primary, self.now, Vec::new());
        for (replica, (end, last)) in (1..).zip(&mut self.batches) {
            match end.take_if(|end| *end <= now) {
                Some(_) if replica == 1 => primary.handle_durable(at(now), Epoch(1), Index(*last), &mut out),
                Some(_) => ack(primary, now, replica, *last, &mut out),
                None => continue,
            }
            self.durable[replica as usize - 1] = *last;
        }
        if self.lease_answer_at.take_if(|due| *due <= now).is_some() {
            primary.handle_outcome(at(now), SwapOutcome::Applied, &mut out);
        }
        if self.last < primary.committed().0 + self.window && now >= self.last_publish + self.interval {
            self.longest_wait = self.longest_wait.max(now - std::mem::replace(&mut self.last_publish, now));
            self.last += 1;
            primary.handle_appended(at(now), &[frame(self.last, self.record_bytes, 0)], &mut out);
        }
        for ((batch, quota), disk) in self.batches.iter_mut().zip(&mut self.quotas).zip(disks) {
            if batch.0.is_none() && batch.1 < self.last {
                let records = self.batch.min(self.last - batch.1);
                *batch = (Some(disk(now).max(quota.pay(now, records))), batch.1 + records);
            }
        }
        if now.is_multiple_of(20) {
            primary.handle_timeout(at(now), &mut out);
            primary.check_pace(at(now), &mut out);
        }
        while let Some(output) = out.pop() {
            match output {
                PrimaryOutput::ProposeSet(set) => {
                    self.sets.push(set);
                    self.lease_answer_at = Some(now + LEASE_UPDATE_MS);
                }
                PrimaryOutput::Send(StreamId(replica), PrimaryMessage::Records(it))
                    if it.frames.is_empty() && self.answers_heartbeats =>
                {
                    ack(primary, now, replica, self.durable[replica as usize - 1], &mut out);
                }
                PrimaryOutput::Close(..) => self.closed_streams += 1,
                _ => {}
            }
        }
    }

    fn has_members(&self, members: &[u64]) -> bool {
        *self.primary.in_force() == set(members, false)
    }
}

#[test]
fn the_rate_recovers_within_two_seconds_and_the_backup_stays_out_while_it_is_sick() {
    for (case, disk) in [SHORT_STALLS, LONG_STALLS, SLOW].into_iter().enumerate() {
        for window in [1, 20] {
            let mut run = Run { window, ..Run::new(2) };
            run.until(3000, [HEALTHY, HEALTHY, disk]);
            let updates = run.sets.len();
            assert_eq!(run.until(30_000, [HEALTHY, HEALTHY, disk]), 1000, "case {case}, window {window}");
            assert!(updates <= 7 && run.sets.len() == updates && run.primary.slow_backups().eq([&id(3, 3)]));
            run.until(31_000, [HEALTHY; 3]);
            assert!(run.has_members(&[1, 2]));
            run.until(33_000, [HEALTHY; 3]);
            assert!(run.has_members(&[1, 2, 3]) && run.primary.slow_backups().next().is_none());
        }
    }
}

#[test]
fn one_stall_delays_a_confirm_by_less_than_150_ms_and_the_backup_returns_at_once() {
    let mut run = Run::new(2);
    run.until(2520, [HEALTHY, HEALTHY, |now| (now + 1).max(2500)]);
    assert_eq!(run.sets, [set(&[1, 2], false), set(&[1, 2, 3], false)]);
    assert!((100..150).contains(&run.longest_wait), "{} ms", run.longest_wait);
}

#[test]
fn commits_wait_for_an_outlier_until_the_lease_omits_it() {
    let (mut run, disks) = (Run::new(2), [HEALTHY, HEALTHY, |_| 2900]);
    while run.lease_answer_at.take().is_none() {
        run.until(run.now + 1, disks);
        assert!(run.now < 1200);
    }
    assert_eq!(run.until(2800, disks), 0);
}

#[test]
fn jitter_distance_and_shared_slowness_remove_nobody() {
    for (case, disks) in [
        ("another zone", [HEALTHY, HEALTHY, |now| now + 5]),
        ("jitter", [HEALTHY, HEALTHY, |now| stalling(now, 80, 700)]),
        ("both backups", [HEALTHY, SLOW, SLOW]),
        ("the primary and one backup", [SLOW, HEALTHY, SLOW]),
        ("all, one twice as much", [SLOW, SLOW, |now| now + 60]),
        ("all at random", [|now| erratic(now, 1), |now| erratic(now, 2), |now| erratic(now, 3)]),
        ("all stall together", [LONG_STALLS; 3]),
        ("both backups in turn", [HEALTHY, |now| stalling(now, 40, 100), |now| stalling(now + 50, 40, 100) - 50]),
    ] {
        for window in [1, 20] {
            let mut run = Run { window, ..Run::new(1) };
            run.until(20_000, disks);
            assert_eq!((&run.sets[..], run.primary.own_disk_slow_since()), (&[][..], None), "{case}, window {window}");
        }
    }
}

/// The third replica has the smallest burst, so it reaches the limit first and keeps the others below it.
fn with_equal_limits(cost: (u64, u64), window: u64) -> Run {
    let quota = |burst, phase| Quota { cost, burst, phase, paid_at: 0 };
    Run { window, quotas: [quota(600, 0), quota(500, 30), quota(100, 70)], ..Run::new(2) }
}

#[test]
fn a_removal_that_gains_nothing_is_undone_and_seldom_repeated() {
    for (case, cost, window) in [
        ("IOPS", (10, 0), 1),
        ("bytes", (0, 4), 1),
        ("bytes", (0, 4), 5),
        ("stalls", (0, 8), 20),
        ("stalls", (0, 8), 50),
    ] {
        let mut run = with_equal_limits(cost, window);
        run.until(3_600_000, [HEALTHY; 3]);
        let (updates, incomplete_for) = (run.sets.len(), run.incomplete_for);
        // After each of its first five stalls, a backup returns at once.
        assert!(
            (2..=if case == "stalls" { 24 } else { 14 }).contains(&updates),
            "{case}, window {window}: {updates} updates"
        );
        assert!(incomplete_for < 20_000, "{case}, window {window}: incomplete for {incomplete_for} ms of an hour");
        assert!(run.primary.slow_backups().next().is_none() && run.primary.own_disk_slow_since().is_none());
    }
}

#[test]
fn a_backup_still_leaves_if_it_is_much_slower_than_a_shared_limit() {
    let mut run = with_equal_limits((10, 0), 1);
    run.until(10_000, [HEALTHY; 3]);
    assert_eq!(run.sets, [set(&[1, 2], false), set(&[1, 2, 3], false)]);
    run.until(13_000, [HEALTHY, HEALTHY, |now| now + 400]);
    assert!(run.until(20_000, [HEALTHY, HEALTHY, |now| now + 400]) >= 95 && run.has_members(&[1, 2]));
}

#[test]
fn commits_slow_down_for_a_recalled_backup_that_is_far_behind_at_an_equal_limit() {
    let mut run = Run { record_bytes: 8000, batch: 40, ..with_equal_limits((0, 8), 20) };
    run.quotas[..2].iter_mut().for_each(|quota| (quota.burst, quota.paid_at) = (8000, 0));
    run.now = 9000;
    run.last_publish = run.now;
    run.until(50_000, [HEALTHY; 3]);
    assert!(run.has_members(&[1, 2, 3]) && run.incomplete_for > 5000, "{:?} {}", run.sets, run.incomplete_for);
    // It is 7 s behind, and joins like any backup once it lacks at most 1 MiB, which takes it a second.
    assert!(run.longest_wait < 1500, "{} ms", run.longest_wait);
}

#[test]
fn a_backup_whose_writes_take_seconds_stays_connected_and_returns_at_an_equal_limit() {
    for batch in [300, 500] {
        let mut run = Run { record_bytes: 8000, batch, answers_heartbeats: true, ..with_equal_limits((0, 8), 20) };
        run.quotas[..2].iter_mut().for_each(|quota| (quota.burst, quota.paid_at) = (8000, 0));
        run.now = 9000;
        run.last_publish = run.now;
        run.until(70_000, [HEALTHY; 3]);
        assert_eq!(run.closed_streams, 0, "batches of {batch}");
        assert!(run.has_members(&[1, 2, 3]) && run.incomplete_for > 5000, "{batch}: {:?}", run.sets);
        assert!(run.longest_wait < 1500, "{batch}: {} ms", run.longest_wait);
    }
}

#[test]
fn a_removed_backup_that_answers_no_heartbeat_is_disconnected() {
    let mut run = Run::new(2);
    run.until(3100, [HEALTHY, HEALTHY, |_| u64::MAX]);
    assert_eq!((run.closed_streams, run.primary.slow_backups().count()), (1, 0));
}

#[test]
fn a_gain_counts_although_both_sides_wait_for_a_throttle() {
    let quota = |cost, phase| Quota { cost: (cost, 0), burst: 100, phase, paid_at: 0 };
    let mut run = Run { quotas: [quota(14, 0), quota(14, 0), quota(90, 70)], ..Run::new(2) };
    run.until(5000, [HEALTHY; 3]);
    let updates = run.sets.len();
    assert!(run.until(60_000, [HEALTHY; 3]) >= 70 && run.sets.len() == updates, "{:?}", run.sets);
}

/// Runs until the third replica has been removed.
fn until_removed(run: &mut Run, disks: [Disk; 3]) {
    while run.has_members(&[1, 2, 3]) {
        run.until(run.now + 20, disks);
    }
}

#[test]
fn a_heavier_load_during_the_trial_does_not_excuse_a_slow_backup() {
    let (mut run, heavy): (Run, Disk) = (Run::new(2), |now| now + 100);
    until_removed(&mut run, [HEALTHY, HEALTHY, SLOW]);
    run.until(run.now + 2500, [heavy, heavy, |now| now + 130]);
    run.until(run.now + 3000, [HEALTHY, HEALTHY, SLOW]);
    assert_eq!(run.until(run.now + 20_000, [HEALTHY, HEALTHY, SLOW]), 1000);
}

#[test]
fn a_slow_primary_is_noticed_once_the_result_of_a_trial_has_expired() {
    let mut run = with_equal_limits((10, 0), 1);
    run.until(10_000, [HEALTHY; 3]);
    assert_eq!(run.sets.len(), 2);
    run.quotas[1..].fill(Quota::default());
    run.until(3_700_000, [HEALTHY; 3]);
    assert!(run.primary.own_disk_slow_since().is_some());
}

#[test]
fn commits_do_not_wait_long_for_a_recalled_backup_that_has_stopped() {
    let mut run = with_equal_limits((10, 0), 1);
    until_removed(&mut run, [HEALTHY; 3]);
    run.until(run.now + 1500, [HEALTHY; 3]);
    run.until(run.now + 5000, [HEALTHY, HEALTHY, |now| now + 1900]);
    assert!(run.longest_wait < 800, "{} ms", run.longest_wait);
}

#[test]
fn a_pause_of_the_primary_removes_nobody() {
    let mut run = Run::new(2);
    run.until(1010, [HEALTHY, HEALTHY, |_| 1530]);
    run.now = 1500;
    run.until(2000, [HEALTHY; 3]);
    assert_eq!(run.sets, []);
}

#[test]
fn the_set_keeps_min_in_sync_members_and_at_least_two() {
    for (min_in_sync, members) in [(3, 3), (2, 2), (1, 2)] {
        let mut run = Run::new(min_in_sync);
        run.until(4000, [HEALTHY, HEALTHY, LONG_STALLS]);
        run.until(20_000, [HEALTHY, SHORT_STALLS, LONG_STALLS]);
        assert_eq!(run.sets.iter().map(InSyncSet::len).min().unwrap_or(3), members);
    }
}

#[test]
fn an_outlier_returns_at_once_when_the_other_backup_fails() {
    for (is_reset, within) in [(true, 100), (false, 600)] {
        let mut run = Run::new(2);
        run.until(4000, [HEALTHY, HEALTHY, SLOW]);
        assert!(run.has_members(&[1, 2]));
        if is_reset {
            run.primary.handle_stream_closed(at(run.now), StreamId(2), &mut Vec::new());
        }
        run.until(4000 + within, [HEALTHY, |_| u64::MAX, SLOW]);
        assert!(run.primary.in_force().contains(&id(3, 3).member(false)));
        run.until(7000, [HEALTHY, |_| u64::MAX, SLOW]);
        assert!(run.has_members(&[1, 3]) && run.sets.iter().all(|set| set.len() > 1));
    }
}

#[test]
fn lease_updates_are_bounded_whatever_the_stalls() {
    let (often, shifted): (Disk, Disk) = (|now| stalling(now, 700, 2000), |now| stalling(now + 1000, 700, 2000) - 1000);
    for disks in [[HEALTHY, HEALTHY, often], [HEALTHY, shifted, often]] {
        let mut run = Run::new(2);
        run.until(101_000, disks);
        assert!((10..=2 * (10 + 100 / 5)).contains(&run.sets.len()), "{} updates", run.sets.len());
    }
}

#[test]
fn the_primary_notices_its_own_slow_disk_if_the_others_suffice() {
    for (min_in_sync, is_reported) in [(2, true), (3, false)] {
        let mut run = Run::new(min_in_sync);
        run.until(3000, [SLOW, HEALTHY, HEALTHY]);
        assert_eq!(run.primary.own_disk_slow_since().is_some_and(|since| since < at(2000)), is_reported);
        run.until(5000, [HEALTHY; 3]);
        assert_eq!((&run.sets[..], run.primary.own_disk_slow_since()), (&[][..], None));
    }
}

#[test]
fn a_recovered_backup_replaces_a_member_that_has_become_slow() {
    let mut run = Run::new(2);
    for _ in 0..5 {
        while run.has_members(&[1, 2, 3]) {
            run.until(run.now + 20, [HEALTHY, HEALTHY, SLOW]);
        }
        run.until(run.now + 500, [HEALTHY, HEALTHY, SLOW]);
        while run.has_members(&[1, 2]) {
            run.until(run.now + 20, [HEALTHY; 3]);
        }
    }
    run.until(run.now + 3000, [HEALTHY, HEALTHY, SLOW]);
    run.until(run.now + 3000, [HEALTHY; 3]);
    assert!(run.has_members(&[1, 2]), "the relapses keep it out");
    run.until(run.now + 3000, [HEALTHY, LONG_STALLS, HEALTHY]);
    assert_eq!(run.until(run.now + 3000, [HEALTHY, LONG_STALLS, HEALTHY]), 1000);
    assert!(run.has_members(&[1, 3]));
}

#[test]
fn only_a_removed_outlier_gets_a_snapshot_for_its_lag() {
    let mut run = Run::new(2);
    let resync = |run: &mut Run, is_far_behind| {
        let mut out = Vec::new();
        run.primary.resync_lagging_outliers(at(run.now), |_, _| is_far_behind, &mut out);
        Vec::from_iter(
            out.into_iter().filter_map(|it| if let PrimaryOutput::Close(id, _) = it { Some(id) } else { None }),
        )
    };
    assert_eq!(resync(&mut run, true), []);
    run.until(4000, [HEALTHY, HEALTHY, SLOW]);
    assert_eq!(resync(&mut run, false), []);
    assert_eq!(resync(&mut run, true), [StreamId(3)]);
    run.primary.handle_log_start(Index(2));
    assert_eq!(run.primary.retain_from(true).min(Index(run.last)), Index(run.last));
    let resumes = [4, 5].map(|stream| {
        let (hello, mut out) = (hello(3, 3, run.primary.history().clone()), Vec::new());
        run.primary.handle_hello(at(run.now), StreamId(stream), &hello, 0, &mut out);
        out.into_iter().find_map(|output| match output {
            PrimaryOutput::Send(_, PrimaryMessage::Welcome(welcome)) => Some(welcome.resume),
            _ => None,
        })
    });
    assert_eq!(resumes, [Some(Resume::Base), Some(Resume::After(Index(run.last)))]);
    assert!(run.primary.slow_backups().eq([&id(3, 3)]));
}

#[test]
fn a_recovered_backup_returns_despite_pauses_that_would_not_remove_it() {
    const RARE_PAUSES: Disk = |now| stalling(now, 75, 10_000);
    let mut run = Run::new(2);
    run.until(60_000, [HEALTHY, HEALTHY, RARE_PAUSES]);
    assert_eq!(run.sets, []);
    // Each relapse doubles its time outside the set, up to a minute.
    for _ in 0..7 {
        run.until(run.now + 3_000, [HEALTHY, HEALTHY, SLOW]);
        assert!(run.has_members(&[1, 2]));
        let deadline = run.now + 80_000;
        while !run.has_members(&[1, 2, 3]) {
            assert!(run.now < deadline, "it has not returned");
            run.until(run.now + 100, [HEALTHY, HEALTHY, RARE_PAUSES]);
        }
    }
}

#[test]
fn light_traffic_does_not_keep_out_a_backup_that_it_would_not_remove() {
    const SLOWER: Disk = |now| now + 12;
    for interval in [200, 1_000] {
        let mut run = Run::new(2);
        run.until(4_000, [HEALTHY, HEALTHY, SLOWER]);
        assert!(run.has_members(&[1, 2]));
        run.interval = interval;
        run.until(15_000, [HEALTHY, HEALTHY, SLOWER]);
        assert!(run.has_members(&[1, 2, 3]), "{interval}");
        let changes = run.sets.len();
        run.until(60_000, [HEALTHY, HEALTHY, SLOWER]);
        assert_eq!(run.sets.len(), changes);
    }
}
