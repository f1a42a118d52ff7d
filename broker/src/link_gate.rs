//! The one way to pause links. A pause states its reason, and waits until the parties that the reason concerns have left.
//!
//! The gate stops nothing itself: each party watches it, and leaves by dropping its [`Presence`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use understudy_link::Pause;
use understudy_record::ShortStr;

/// How long a backup waits for messages that are at both ends of a link. It may then have them twice.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a pause waits for links to finish their messages and end.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A move also waits for links that run elsewhere.
const MOVE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// The cluster is about to be sealed.
    Seal,
    /// The sets of a group end their backup files. The other end of a link may be in another set.
    Backup,
    /// This virtual host is about to move. Links' sessions do not follow it, so messages in transit would arrive twice.
    Move(ShortStr),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Party {
    /// A shovel or a federation link, with the virtual hosts that it uses on this broker. It leaves once its count is stored.
    Link(Vec<ShortStr>),
    /// A link between fragments.
    Pull,
    /// The connection to this virtual host of a link that runs elsewhere.
    Remote(ShortStr),
    /// A link that may have messages at both ends. It leaves without disconnecting.
    Transit,
}

impl Reason {
    /// How long the pause waits for `party`. `None` if the party may stay.
    fn patience(&self, party: &Party) -> Option<Duration> {
        match (self, party) {
            (Self::Seal, Party::Link(_) | Party::Pull) | (Self::Backup, Party::Pull) => Some(STOP_TIMEOUT),
            (Self::Backup, Party::Transit) => Some(DRAIN_TIMEOUT),
            (Self::Move(moving), Party::Link(vhosts)) => vhosts.contains(moving).then_some(MOVE_TIMEOUT),
            (Self::Move(moving), Party::Remote(vhost)) => (vhost == moving).then_some(MOVE_TIMEOUT),
            _ => None,
        }
    }
}

#[derive(Default)]
pub(crate) struct Gate {
    pauses: watch::Sender<Pauses>,
    /// The number of presences of each party that has any.
    present: watch::Sender<BTreeMap<Party, usize>>,
}

/// Pauses for the same reason are one pause. Otherwise each of two backups could pause one set and wait for the other.
#[derive(Clone, Default)]
pub(crate) struct Pauses(BTreeMap<Reason, Shared>);

#[derive(Clone)]
struct Shared {
    holders: usize,
    began: Instant,
    has_waited: bool,
}

/// The links may run again once this is dropped.
pub(crate) struct Paused {
    gate: Arc<Gate>,
    reason: Reason,
    began: Instant,
}

pub(crate) struct Presence {
    gate: Arc<Gate>,
    party: Party,
}

/// The connection of a link that runs elsewhere. A move waits until it is dropped.
pub(crate) struct RemoteLink {
    presence: Presence,
    was_asked: bool,
}

impl Gate {
    pub(crate) async fn pause(self: &Arc<Self>, reason: Reason) -> Paused {
        let mut began: Instant = Instant::now();
        self.pauses.send_modify(|pauses| {
            let shared = pauses.0.entry(reason.clone()).or_insert(Shared { holders: 0, began, has_waited: false });
            (shared.holders, began) = (shared.holders + 1, shared.began);
        });
        let paused: Paused = Paused { gate: self.clone(), reason, began };
        let mut present = self.present.subscribe();
        loop {
            let patience = present.borrow_and_update().keys().filter_map(|it| paused.reason.patience(it)).max();
            let Some(deadline) = patience.map(|patience| began + patience) else { break };
            if Instant::now() >= deadline || tokio::time::timeout_at(deadline, present.changed()).await.is_err() {
                tracing::warn!(reason = ?paused.reason, "some links have not finished their messages, which may be moved twice");
                break;
            }
        }
        self.pauses
            .send_modify(|pauses| pauses.0.get_mut(&paused.reason).into_iter().for_each(|it| it.has_waited = true));
        paused
    }

    /// Every pause either waits for the result, or is seen by a later [`Presence::must_leave`].
    pub(crate) fn enter(self: &Arc<Self>, party: Party) -> Presence {
        self.present.send_modify(|present| *present.entry(party.clone()).or_default() += 1);
        Presence { gate: self.clone(), party }
    }

    pub(crate) fn excludes(&self, party: &Party) -> bool {
        self.pauses.borrow().exclude(party)
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Pauses> {
        self.pauses.subscribe()
    }
}

impl Pauses {
    pub(crate) fn exclude(&self, party: &Party) -> bool {
        self.0.keys().any(|reason| reason.patience(party).is_some())
    }

    pub(crate) fn is_sealing(&self) -> bool {
        self.0.contains_key(&Reason::Seal)
    }

    /// What a link that has not ended may still do.
    pub(crate) fn of_running_links(&self) -> Pause {
        match self.0.get(&Reason::Backup) {
            None => Pause::None,
            Some(Shared { has_waited: false, .. }) => Pause::Draining,
            Some(_) => Pause::Frozen,
        }
    }
}

impl Paused {
    /// When the first of its holders requested it.
    pub(crate) fn began(&self) -> Instant {
        self.began
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        self.gate.pauses.send_modify(|pauses| match pauses.0.get_mut(&self.reason) {
            Some(Shared { holders: holders @ 2.., .. }) => *holders -= 1,
            _ => _ = pauses.0.remove(&self.reason),
        });
    }
}

impl Presence {
    pub(crate) fn must_leave(&self) -> bool {
        self.gate.excludes(&self.party)
    }

    async fn asked_to_leave(&self) {
        _ = self.gate.watch().wait_for(|pauses| pauses.exclude(&self.party)).await;
    }
}

impl RemoteLink {
    pub(crate) fn new(gate: &Arc<Gate>, vhost: ShortStr) -> Self {
        Self { presence: gate.enter(Party::Remote(vhost)), was_asked: false }
    }

    /// Completes once, when the link has to be asked to leave. It may be cancelled.
    pub(crate) async fn must_leave(&mut self) {
        if self.was_asked {
            return std::future::pending().await;
        }
        self.presence.asked_to_leave().await;
        self.was_asked = true;
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.gate.present.send_modify(|present| match present.get_mut(&self.party) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = present.remove(&self.party),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_waits_only_for_the_parties_that_it_concerns() {
        let [shop, other] = ["shop", "other"].map(ShortStr::from_static);
        let parties = [
            Party::Link(vec![other.clone(), shop.clone()]),
            Party::Link(vec![other.clone()]),
            Party::Pull,
            Party::Remote(shop.clone()),
            Party::Transit,
        ];
        for (reason, milliseconds) in [
            (Reason::Seal, [2000, 2000, 2000, 0, 0]),
            (Reason::Backup, [0, 0, 2000, 0, 500]),
            (Reason::Move(shop), [3000, 0, 0, 3000, 0]),
        ] {
            for (party, milliseconds) in parties.iter().zip(milliseconds) {
                let gate = Arc::new(Gate::default());
                let presence = gate.enter(party.clone());
                let paused = gate.pause(reason.clone()).await;
                assert_eq!(paused.began().elapsed().as_millis(), milliseconds, "{reason:?} {party:?}");
                assert_eq!(presence.must_leave(), milliseconds > 0, "{reason:?} {party:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn links_are_held_from_the_first_request_until_the_last_pause_ends() {
        let gate = Arc::new(Gate::default());
        let state = || (gate.excludes(&Party::Pull), gate.watch().borrow().of_running_links());
        let pulls = [gate.enter(Party::Pull), gate.enter(Party::Pull)];
        let leave = async {
            for pull in pulls {
                pull.asked_to_leave().await;
                tokio::time::sleep(Duration::from_millis(10)).await;
                assert_eq!(state(), (true, Pause::Draining));
            }
        };
        let (first, ()) = tokio::join!(gate.pause(Reason::Backup), leave);
        assert_eq!(first.began().elapsed(), Duration::from_millis(20));
        let second = gate.pause(Reason::Backup).await;
        assert_eq!(second.began(), first.began());
        drop(first);
        assert_eq!(state(), (true, Pause::Frozen));
        drop(second);
        assert_eq!(state(), (false, Pause::None));
    }
}
