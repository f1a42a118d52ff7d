//! The coordinator's latest report from each set. Requests wait here until the sets have applied a change.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use understudy_group::{Peer, Peers};

use super::Group;

/// The longest that a request waits for the other sets. A slower set still gets the catalog later.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The sequence number of a request for a coordinator round and a fresh report from every set.
pub(super) type Ticket = u64;

#[derive(Default)]
pub(super) struct Board {
    tickets: watch::Sender<Ticket>,
    /// Has an entry for every set once the coordinator has published a catalog.
    sets: watch::Sender<BTreeMap<String, Entry>>,
    news: Notify,
}

#[derive(Default)]
struct Entry {
    /// `None` until the first exchange has ended.
    peer: Option<Peer>,
    /// The latest ticket that an exchange has answered.
    answered: Ticket,
}

impl Group {
    /// On the first set, waits until every reachable set has applied the current catalog and has reported afterwards.
    pub(crate) async fn settle(&self) {
        if self.state().await.ok().flatten().is_some_and(|state| state.is_first()) {
            _ = tokio::time::timeout(SETTLE_TIMEOUT, self.board.settle()).await;
        }
    }
}

impl Board {
    pub(super) fn tickets(&self) -> watch::Receiver<Ticket> {
        self.tickets.subscribe()
    }

    pub(super) fn peers(&self) -> Peers {
        self.sets.borrow().iter().filter_map(|(set, entry)| Some((set.clone(), entry.peer.clone()?))).collect()
    }

    pub(super) fn peer(&self, set: &str) -> Option<Peer> {
        self.sets.borrow().get(set)?.peer.clone()
    }

    /// Keeps an entry for exactly these sets.
    pub(super) fn list(&self, names: &[&str]) {
        self.sets.send_modify(|sets| {
            sets.retain(|set, _| names.contains(&set.as_str()));
            names.iter().for_each(|set| _ = sets.entry((*set).to_owned()).or_default());
        });
    }

    /// Updates a set's entry, and logs when its problem changes or is resolved.
    pub(super) fn update(&self, set: &str, answered: Ticket, change: impl FnOnce(&mut Peer)) {
        self.sets.send_modify(|sets| {
            let Some(entry) = sets.get_mut(set) else { return };
            entry.answered = entry.answered.max(answered);
            let peer = entry.peer.get_or_insert_default();
            let before = peer.problem();
            change(peer);
            match peer.problem() {
                problem if problem == before => {}
                Some(problem) => tracing::warn!(set, "a set of the group has a problem: {problem}"),
                None => tracing::info!(set, "a set of the group no longer has a problem"),
            }
        });
    }

    /// Requests a coordinator round, because a new report may allow a decision.
    pub(super) fn announce(&self) {
        self.news.notify_one();
    }

    pub(super) async fn announced(&self) {
        self.news.notified().await;
    }

    async fn settle(&self) {
        let mut ticket = 0;
        self.tickets.send_modify(|latest| {
            *latest += 1;
            ticket = *latest;
        });
        let is_done =
            |entry: &Entry| entry.answered >= ticket || entry.peer.as_ref().is_some_and(|it| it.error.is_some());
        let is_settled = |sets: &BTreeMap<_, Entry>| {
            sets.values().any(|entry| entry.answered >= ticket) && sets.values().all(is_done)
        };
        _ = self.sets.subscribe().wait_for(is_settled).await;
    }
}
