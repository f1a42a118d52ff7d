//! A backup that keeps delaying commits is named and removed. Slowness that is not its own is not held against it.

use understudy_record::{Epoch, Index, Position};
use understudy_replication::{History, Hold, InSyncSet, Primary, PrimaryOutput, StreamId, SwapOutcome};

use crate::fixtures::{ack, at, frame, hello, id, set, three_in_sync};

const TICK_MS: u64 = 20;

/// Whether a replica makes progress at this time, in milliseconds.
type Runs = fn(u64) -> bool;
const ALWAYS: Runs = |_| true;
/// Stopped for 1.5 s, running for 0.1 s.
const STUTTERS: Runs = |now| now % 1600 >= 1500;

/// A primary (1) with two backups (2 and 3) under steady load. Lease updates succeed at once.
struct Run {
    primary: Primary,
    now: u64,
    last: u64,
    sets: Vec<InSyncSet>,
}

impl Run {
    fn new(min_in_sync: usize) -> Self {
        let (mut primary, mut out) = three_in_sync();
        primary.set_min_in_sync(at(2), min_in_sync, &mut out);
        Self { primary, now: 0, last: 1, sets: Vec::new() }
    }

    fn until(&mut self, end: u64, [own_disk, second, third]: [Runs; 3]) {
        while self.now < end {
            self.tick([own_disk(self.now), second(self.now), third(self.now)]);
            self.now += TICK_MS;
        }
    }

    fn tick(&mut self, [own_disk, second, third]: [bool; 3]) {
        let (primary, now, mut out) = (&mut self.primary, at(self.now), Vec::new());
        self.last += 1;
        primary.handle_appended(now, &[frame(self.last, 10, 0)], &mut out);
        if own_disk {
            primary.handle_durable(now, Epoch(1), Index(self.last), &mut out);
        }
        for (backup, _) in [(2, second), (3, third)].into_iter().filter(|(_, runs)| *runs) {
            ack(primary, self.now, backup, self.last, &mut out);
        }
        primary.handle_timeout(now, &mut out);
        primary.check_pace(now, &mut out);
        for output in out {
            if let PrimaryOutput::ProposeSet(set) = output {
                self.sets.push(set);
                primary.handle_outcome(now, SwapOutcome::Applied, &mut Vec::new());
            }
        }
    }

    fn is_untouched(&self) -> bool {
        self.sets.is_empty() && self.primary.slow_backups().next().is_none()
    }
}

#[test]
fn a_slow_backup_is_removed_and_rejoins_only_after_it_has_recovered() {
    let mut run = Run::new(2);
    run.until(10_000, [ALWAYS, ALWAYS, STUTTERS]);
    assert!(run.is_untouched());
    run.until(13_000, [ALWAYS, ALWAYS, STUTTERS]);
    assert_eq!(run.sets, [set(&[1, 2], false)]);
    assert!(run.primary.slow_backups().eq([&id(3, 3)]));
    assert_eq!((run.primary.committed(), run.primary.hold(at(run.now))), (Index(run.last), None));

    run.until(80_000, [ALWAYS, ALWAYS, STUTTERS]);
    run.until(109_000, [ALWAYS; 3]);
    assert_eq!(run.sets.len(), 1, "it rejoined too early");
    run.until(111_000, [ALWAYS; 3]);
    assert_eq!(run.sets, [set(&[1, 2], false), set(&[1, 2, 3], false)]);
    assert_eq!(run.primary.slow_backups().count(), 0);
}

#[test]
fn a_slow_backup_that_restarts_is_not_judged_by_its_earlier_process() {
    let mut run = Run::new(2);
    run.until(13_000, [ALWAYS, ALWAYS, STUTTERS]);
    run.primary.handle_stream_closed(at(run.now), StreamId(3), &mut Vec::new());
    let log = History::new(vec![Position::new(Epoch(1), Index(1))], Index(run.last)).unwrap();
    run.primary.handle_hello(at(run.now), StreamId(3), &hello(3, 33, log), 0, &mut Vec::new());
    run.until(14_000, [ALWAYS; 3]);
    assert_eq!(run.sets, [set(&[1, 2], false), set(&[1, 2, 3], false)]);
    assert_eq!(run.primary.slow_backups().count(), 0);
}

#[test]
fn a_slow_backup_that_min_in_sync_needs_is_named_and_stays() {
    let mut run = Run::new(3);
    run.until(30_000, [ALWAYS, ALWAYS, STUTTERS]);
    assert_eq!(run.sets, []);
    let hold = run.primary.hold(at(run.now)).unwrap();
    assert_eq!(hold, Hold::Slow { member: id(3, 3).member(false) });
    assert!(hold.to_string().starts_with("r3 is slow"), "{hold}");
    run.until(30_400, [ALWAYS, ALWAYS, STUTTERS]);
    assert_eq!(run.primary.hold(at(run.now)), None, "confirms flow at this moment");
}

#[test]
fn a_backup_that_lags_but_keeps_acknowledging_is_not_slow() {
    let mut run = Run::new(2);
    while run.now < 60_000 {
        run.tick([true, true, false]);
        ack(&mut run.primary, run.now, 3, run.last.saturating_sub(50).max(1), &mut Vec::new());
        run.now += TICK_MS;
    }
    assert!(run.is_untouched());
}

#[test]
fn a_slow_backup_rejoins_at_once_when_the_set_is_below_min_in_sync() {
    let mut run = Run::new(2);
    run.until(13_000, [ALWAYS, ALWAYS, STUTTERS]);
    run.primary.handle_stream_closed(at(run.now), StreamId(2), &mut Vec::new());
    run.until(17_000, [ALWAYS, ALWAYS, STUTTERS]);
    assert_eq!(run.sets, [set(&[1, 2], false), set(&[1], false), set(&[1, 3], false)]);
}

#[test]
fn shared_slowness_and_short_or_rare_pauses_count_against_nobody() {
    let short: Runs = |now| now.is_multiple_of(400);
    let rare: Runs = |now| now % 4000 >= 1500;
    for (case, replicas) in [
        ("the primary's disk", [STUTTERS, ALWAYS, ALWAYS]),
        ("the primary's disk and one backup", [STUTTERS, ALWAYS, STUTTERS]),
        ("both backups", [ALWAYS, STUTTERS, STUTTERS]),
        ("all three", [STUTTERS; 3]),
        ("short pauses", [ALWAYS, ALWAYS, short]),
        ("rare pauses", [ALWAYS, ALWAYS, rare]),
    ] {
        let mut run = Run::new(1);
        run.until(60_000, replicas);
        assert!(run.is_untouched(), "{case}");
    }
}

#[test]
fn time_in_which_the_primary_did_not_run_counts_against_nobody() {
    let mut run = Run::new(2);
    for _ in 0..40 {
        run.tick([true, true, false]);
        run.now += 1500;
        run.tick([true; 3]);
    }
    assert!(run.is_untouched());
}
