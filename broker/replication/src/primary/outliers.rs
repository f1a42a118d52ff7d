//! Stops waiting for a replica that is much slower than the others. Such an *outlier* leaves the in-sync set by rule 4, and
//! keeps receiving the log. If the primary is the outlier, its caller can switch over.
//!
//! A backup is compared with the primary and half of the other member backups, and the primary with most member backups.
//! `pace` has the much more tolerant rule that applies without this one, and to a set of two.

mod gauge;
mod lag;
mod limits;
mod trial;

use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Identity, Index, Member};

use self::gauge::Gauge;
use self::limits::{Exclusion, Removals};
use self::trial::{Held, Removal, Trial};
use super::{Follower, Primary, PrimaryOutput};

/// Ticks are 20 ms apart. In a longer gap than this the primary itself did not run, so it counts against no replica.
const LONGEST_STEP: Duration = Duration::from_millis(50);

/// Speed is never worth the last replica that could take over, whatever `minInSync` allows.
const MIN_MEMBERS: usize = 2;

/// An outlier is needed in place of a member that has stalled for this long.
const LONG_STALL: Duration = Duration::from_millis(500);

/// A removed backup stays out this many times longer than it lags, so it does not return while it lags for a fifth of the time.
const LAG_PENALTY: u32 = 5;

/// At an equal rate, a recalled backup would never catch up. So commits wait for it this much longer than they usually take, and
/// then advance by half as many records as it has.
const TURN: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Outliers {
    /// The primary, then the backups that commits wait for or that were removed as outliers. Empty if the rule is off.
    replicas: Vec<Replica>,
    /// The time for which the primary has run, as of `observed`.
    clock: Duration,
    observed: Duration,
    checked: Duration,
    /// Times the members together.
    commits: Gauge,
    removals: Removals,
    trial: Trial,
    /// Commits wait for a recalled backup that is far behind once the members have this record.
    next_turn: Index,
    /// That backup's last record at the end of the last turn, and how far its progress lets commits advance.
    after_turn: Option<(Index, Index)>,
    own_slow_since: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Replica {
    /// A restarted backup starts without a history.
    identity: Identity,
    member: Member,
    held: Index,
    /// Its last record at the last tick, and since when.
    progress: (Index, Duration),
    /// How long its last write took, if it was stalled meanwhile. A backlog is written in large batches.
    last_write: Duration,
    /// It is connected and in the set, as of the last tick.
    is_member: bool,
    /// It was removed as an outlier, and has not rejoined.
    is_removed: bool,
    /// It is removed, but that gained nothing. Commits wait for it to catch up, unless it stops.
    is_recalled: bool,
    /// Its next stream begins with a snapshot.
    skips_log: bool,
    gauge: Gauge,
    exclusion: Exclusion,
}

impl Replica {
    fn new(identity: &Identity, member: &Member) -> Self {
        let (held, progress, last_write, gauge, exclusion) = Default::default();
        let (is_member, is_removed, is_recalled, skips_log) = Default::default();
        let (identity, member) = (identity.clone(), member.clone());
        Self {
            identity,
            member,
            held,
            progress,
            last_write,
            is_member,
            is_removed,
            is_recalled,
            skips_log,
            gauge,
            exclusion,
        }
    }

    fn is_outlier(&self, clock: Duration) -> bool {
        !self.is_recalled && (self.gauge.is_slow() || self.gauge.stall(clock).is_some())
    }
}

impl Outliers {
    /// Call [`Self::measure`] afterwards.
    pub(super) fn note_held(&mut self, replica: &Identity, index: Index) {
        if let Some(known) = self.replicas.iter_mut().find(|it| it.identity.process == replica.process) {
            known.held = known.held.max(index);
        }
    }

    pub(super) fn measure(&mut self, now: Duration, last: Index) {
        if self.replicas.len() <= MIN_MEMBERS {
            return;
        }
        let step: Duration = now.saturating_sub(std::mem::replace(&mut self.observed, now));
        if step <= LONGEST_STEP {
            self.clock += step;
        }
        self.commits.handle_progress(self.clock, self.held_by_members(), last);
        for at in 0..self.replicas.len() {
            let Replica { gauge, held, .. } = &mut self.replicas[at];
            gauge.handle_progress(self.clock, *held, last);
            if gauge.undue().is_some_and(|index| self.holds_for_others(at, |other| other.held >= index)) {
                self.replicas[at].gauge.handle_due(self.clock);
            }
        }
    }

    fn held_by_members(&self) -> Index {
        self.replicas.iter().filter(|it| it.is_member).map(|it| it.held).min().unwrap_or_default()
    }

    /// Whether `test` is true of the replicas with which this one is compared.
    fn holds_for_others(&self, at: usize, test: impl Fn(&Replica) -> bool) -> bool {
        let backups = self.replicas.iter().enumerate().skip(1).filter(|(other, it)| *other != at && it.is_member);
        let balance = || backups.map(|(_, it)| if test(it) { 1 } else { -1 }).sum::<i32>();
        if at == 0 { balance() > 0 } else { test(&self.replicas[0]) && balance() >= 0 }
    }

    /// The lowest figure that the replicas with which this one is compared do not exceed.
    fn of_others(&self, at: usize, figure: fn(&Gauge) -> Duration) -> Duration {
        let all = self.replicas.iter().map(|it| figure(&it.gauge));
        all.filter(|limit| self.holds_for_others(at, |it| figure(&it.gauge) <= *limit)).min().unwrap_or_default()
    }

    fn tick(&mut self, now: Duration) {
        let elapsed: Duration = now.saturating_sub(std::mem::replace(&mut self.checked, now));
        for at in 0..self.replicas.len() {
            let (latency, waits): (Duration, Duration) =
                (self.of_others(at, Gauge::latency), self.of_others(at, Gauge::recent_waits));
            let replica: &mut Replica = &mut self.replicas[at];
            replica.gauge.handle_tick(self.clock, elapsed, latency, waits);
            replica.gauge.tolerate(self.trial.tolerance(now));
            if !replica.is_removed || replica.is_recalled {
                continue;
            }
            if replica.gauge.is_slow() || self.trial.keeps_out(&replica.identity) {
                replica.exclusion.renew(now);
            } else if replica.gauge.is_busy() && replica.gauge.lags_behind(&self.commits) {
                // Beside members that wait for a throttle themselves, its own waits do not stand out. But a single wait also
                // looks like this, long afterwards if records are rare. So it must not restart the period, and idle time must not count.
                replica.exclusion.prolong(now, elapsed * LAG_PENALTY);
            }
        }
        self.commits.handle_tick(self.clock, elapsed, Duration::ZERO, Duration::ZERO);
        self.review_removal(now);
        self.own_slow_since = self.replicas[0].gauge.is_slow().then(|| self.own_slow_since.unwrap_or(now));
    }

    fn review_removal(&mut self, now: Duration) {
        // The primary's own trial would be a switchover.
        if self.replicas[0].gauge.is_tolerated() {
            self.trial.extend(now);
        }
        let members: Index = self.held_by_members();
        match self.replicas.iter_mut().find(|it| it.is_removed && self.trial.backup() == Some(&it.identity)) {
            Some(it) => {
                let (held, is_far_behind) =
                    (Held { backup: it.held, members }, it.gauge.stall(self.clock) >= Some(LONG_STALL));
                if self.trial.handle_tick(now, self.commits.slowness(self.clock), held, is_far_behind) {
                    (it.is_recalled, it.exclusion, self.after_turn) = (true, Exclusion::default(), None);
                }
            }
            None => self.trial.end(),
        }
        let longest_pause: Duration = LONG_STALL + self.trial.tolerance(now).wait;
        for replica in &mut self.replicas {
            if replica.held != replica.progress.0 {
                replica.last_write = self.clock - replica.progress.1;
            }
            if replica.held != replica.progress.0 || replica.gauge.stall(self.clock).is_none() {
                replica.progress = (replica.held, self.clock);
            }
            replica.is_recalled &= self.clock < replica.progress.1 + longest_pause + replica.last_write * 2;
        }
    }

    /// Whether commits are to wait for this backup although it is far behind.
    pub(super) fn is_turn_of(&self, backup: &Identity) -> bool {
        self.is_recalled(backup) && self.held_by_members() >= self.next_turn
    }

    fn is_recalled(&self, backup: &Identity) -> bool {
        self.replicas.iter().any(|it| it.is_recalled && it.identity == *backup)
    }

    /// The removed backups that may not return yet.
    fn excluded(&self) -> impl Iterator<Item = &Identity> {
        let stays_out = |it: &&Replica| it.is_outlier(self.clock) || it.exclusion.lasts(self.checked);
        self.replicas.iter().filter(|it| it.is_removed).filter(stays_out).map(|it| &it.identity)
    }

    /// How many members, other than this replica, keep pace.
    fn steady_without(&self, at: usize) -> usize {
        let others = self.replicas.iter().enumerate().filter(|(other, it)| *other != at && it.is_member);
        others.filter(|(_, it)| !it.is_outlier(self.clock)).count()
    }
}

impl Primary {
    /// While this is on, [`Self::check_pace`] removes a backup as soon as it delays commits much more than the others.
    pub fn set_avoids_outliers(&mut self, is_on: bool) {
        if is_on == self.outliers.replicas.is_empty() {
            let own: Option<Replica> = is_on.then(|| Replica::new(&self.config.me, &self.member));
            self.outliers = Outliers { replicas: own.into_iter().collect(), ..Outliers::default() };
        }
    }

    /// Since when the local disk has been the outlier. `None` unless enough backups keep pace to confirm without it.
    pub fn own_disk_slow_since(&self) -> Option<Duration> {
        self.outliers.own_slow_since.filter(|_| self.outliers.steady_without(0) >= self.members_needed())
    }

    /// The connected backups that were removed as outliers, and have not rejoined.
    pub(super) fn removed_outliers(&self) -> impl Iterator<Item = &Identity> {
        let removed = self.outliers.replicas.iter().filter(|it| it.is_removed).map(|it| &it.identity);
        removed.filter(|backup| self.followers.values().any(|it| it.identity == **backup))
    }

    pub(super) fn is_excluded_outlier(&self, backup: &Identity) -> bool {
        self.outliers.excluded().any(|it| it == backup)
    }

    /// Whether this is a removed outlier without which too few members work: the others are lost, have stalled, or are slow
    /// while it keeps pace.
    pub(super) fn needs_outlier(&self, backup: &Identity) -> bool {
        let Outliers { replicas, clock, trial, .. } = &self.outliers;
        let Some(removed) = replicas.iter().find(|it| it.is_removed && it.identity == *backup) else { return false };
        let works = |it: &&Replica| {
            it.is_member
                && it.gauge.stall(*clock) < Some(LONG_STALL)
                && (!it.gauge.is_slow() || removed.is_outlier(*clock) || trial.keeps_out(backup))
        };
        replicas.iter().filter(works).count() < self.members_needed()
    }

    pub(super) fn check_outliers(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        // Until the first commit, the backups have different amounts to catch up on.
        if self.outliers.replicas.is_empty() || self.commit.committed() < self.commit.epoch_start() {
            return;
        }
        self.track_replicas();
        self.outliers.measure(now, self.last().index);
        self.outliers.tick(now);
        self.end_turn(now, out);
        let needed: usize = if is_broken(Variant::RemoveNeededOutlier) { 1 } else { self.members_needed() };
        for at in 1..self.outliers.replicas.len() {
            let replica: &Replica = &self.outliers.replicas[at];
            if !replica.is_outlier(self.outliers.clock)
                || self.outliers.steady_without(at) < needed
                || self.is_last_elsewhere(&replica.identity.name)
            {
                continue;
            }
            if self.commit.awaited() == Some(&replica.member) {
                self.commit.forget_newcomer();
                self.outliers.replicas[at].is_removed = true;
                self.advance(now, out);
            } else if self.outliers.removals.allows_one(now) && self.remove_slow(now, replica.member.clone(), out) {
                let members: Index = self.outliers.held_by_members();
                let replica: &mut Replica = &mut self.outliers.replicas[at];
                (replica.is_member, replica.is_removed) = (false, true);
                if !is_broken(Variant::KeepUselessRemoval) {
                    let stall: Option<Duration> = replica.gauge.stall(self.outliers.clock);
                    let latency: Duration = stall.unwrap_or(replica.gauge.recent_latency());
                    let (backup, is_stall) = (replica.identity.clone(), stall.is_some());
                    let held: Held = Held { backup: replica.held, members };
                    self.outliers.trial.begin(now, Removal { backup, latency, is_stall }, held);
                }
                if self.outliers.removals.count_one(now) {
                    replica.exclusion.renew(now);
                }
            }
        }
    }

    fn end_turn(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let turn: Duration = TURN + self.outliers.trial.tolerance(now).wait;
        let awaited = self.followers.values().find(|it| self.commit.awaited() == Some(&it.member));
        let is_far = |it: &&Follower| self.outliers.is_recalled(&it.identity) && !self.is_near_end(it);
        let Some(backup) = awaited.filter(is_far).filter(|_| now >= self.awaiting_since + turn) else { return };
        let held: Index = self.commit.durable_on(&backup.member);
        let (earlier, allowed): (Index, Index) = self.outliers.after_turn.unwrap_or((held, self.commit.committed()));
        let allowed: Index = Index(allowed.0 + held.0.saturating_sub(earlier.0) / 2);
        self.outliers.after_turn = Some((held, allowed));
        // The records that have waited for this turn are committed in any case, and count against later turns.
        self.outliers.next_turn = allowed.max(self.last().index.next());
        self.commit.forget_newcomer();
        self.advance(now, out);
    }

    fn members_needed(&self) -> usize {
        self.config.min_in_sync.max(MIN_MEMBERS)
    }

    /// A backup that is catching up for another reason is expected to be behind, and is not measured.
    fn track_replicas(&mut self) {
        let Self { outliers, followers, commit, lost, .. } = self;
        let is_counted = |member: &Member| commit.counted().any(|counted| counted == member);
        outliers.replicas.retain(|it| {
            let current = followers.values().find(|follower| follower.identity.name == it.identity.name);
            current.is_none_or(|follower| follower.identity == it.identity) && (it.is_removed || is_counted(&it.member))
        });
        for follower in followers.values().filter(|it| is_counted(&it.member)) {
            if !outliers.replicas.iter().any(|it| it.identity == follower.identity) {
                outliers.replicas.push(Replica::new(&follower.identity, &follower.member));
            }
        }
        let is_measured: bool = outliers.replicas.len() > MIN_MEMBERS;
        for replica in &mut outliers.replicas {
            replica.held = commit.durable_on(&replica.member);
            replica.is_member = commit.is_settled(&replica.member) && !lost.contains_key(&replica.member);
            replica.is_removed &= !replica.is_member;
            let has_returned: bool = replica.is_recalled && replica.is_member;
            if !is_measured || has_returned {
                (replica.gauge, replica.is_recalled) = (Gauge::default(), false);
            }
        }
    }
}
