//! Charges the messages that a proxy holds, which it does not stream, to its client's virtual host.

use std::sync::Arc;
use std::task::Context;
use std::time::{Duration, Instant};

use understudy_link::proxy::Proxy;
use understudy_net::memory::{Direction, Held, Share, Tenant};

pub(super) struct Memory {
    to_brokers: Share,
    to_client: Share,
    /// The bytes of incomplete messages at the last review. A fall means that a message is complete.
    partial_requests: usize,
    partial_replies: usize,
    /// A message was completed in a turn, and has not left yet.
    is_forwarding: bool,
}

impl Memory {
    pub(super) fn new(tenant: Arc<Tenant>) -> Self {
        let [to_brokers, to_client] =
            [Direction::ToBroker, Direction::ToClient].map(|it| Share::new(tenant.clone(), it));
        Self { to_brokers, to_client, partial_requests: 0, partial_replies: 0, is_forwarding: false }
    }

    /// Whether there is memory to read the client.
    pub(super) fn admits_requests(&mut self, context: &mut Context<'_>, proxy: &mut Proxy) -> bool {
        let unsent: usize = proxy.brokers().filter(|it| !it.is_closed()).map(|it| it.output().len()).sum();
        // A session's output shares the bodies that it keeps.
        let whole: usize = unsent.max(proxy.kept_requests().0);
        let (partial, awaited) = proxy.client().incomplete_bytes();
        let has_completed = partial < std::mem::replace(&mut self.partial_requests, partial);
        self.is_forwarding |= has_completed && self.to_brokers.awaits_completion();
        // The turn's deadline runs until the message has left, because an upstream may be waiting for this broker.
        if whole == 0 && std::mem::take(&mut self.is_forwarding) {
            self.to_brokers.note_complete();
        }
        self.to_brokers.admits(context, Held::new(whole, partial).awaiting(awaited)) && !self.is_forwarding
    }

    /// Whether there is memory to read the brokers.
    pub(super) fn admits_replies(&mut self, context: &mut Context<'_>, proxy: &mut Proxy, is_stalled: bool) -> bool {
        let incomplete = proxy.brokers().map(|it| it.incomplete_bytes());
        let (partial, awaited) = incomplete.fold((0, 0), |sum, it| (sum.0 + it.0, it.1.saturating_add(sum.1)));
        if partial < std::mem::replace(&mut self.partial_replies, partial) {
            self.to_client.note_complete();
        }
        let held = Held::new(proxy.client().output().len(), partial).awaiting(awaited).stalled(is_stalled);
        self.to_client.admits(context, held)
    }

    pub(super) fn replies_wait(&self) -> bool {
        self.to_client.is_waiting()
    }

    pub(super) fn recheck_at(&self) -> Option<Instant> {
        self.to_brokers.recheck_at().into_iter().chain(self.to_client.recheck_at()).min()
    }

    /// The reason to close a client that has kept others waiting for `limit`.
    pub(super) fn check_deadline(&mut self, limit: Duration) -> Option<String> {
        (self.to_brokers.has_overstayed(limit, false) || self.to_client.has_overstayed(limit, false)).then(|| {
            let usage = self.to_client.tenant().describe();
            format!("a message has held up others for {limit:?}: {usage}; raise the broker's memory limit")
        })
    }
}
