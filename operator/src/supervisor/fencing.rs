//! Fencing: tells brokers when an administrator has fenced or unfenced them. A primary is fenced only after a
//! switchover. If no replica can take over, it keeps serving and an event reports that.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_proto as wire;
use understudy_record::ReplicaName;

use super::context::Context;
use super::observe::Observer;
use super::observe::peer::Command;
use super::observe::peers::Peers;
use super::switchover::leaving;

/// A broker restarts to apply the change. If it has not done so after this time, the request is repeated.
const REPEAT_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Fencing {
    sent_at: BTreeMap<ReplicaName, Duration>,
    /// The `FenceRefused` event has been published.
    is_refused: bool,
}

impl Fencing {
    pub(crate) fn step(&mut self, cx: &Context, observer: &Observer, peers: &Peers) {
        let now = cx.now();
        let mut primary_waits = false;
        for (name, replica) in observer.state().replicas() {
            let fenced = cx.cluster().orders.fenced.contains(name.as_str());
            if replica.live_status(now).is_none_or(|status| status.fenced == fenced) {
                continue;
            }
            if fenced && observer.holder() == Some(name) {
                primary_waits = true;
                continue;
            }
            let is_sent = self.sent_at.get(name).is_some_and(|at| now < *at + REPEAT_AFTER);
            if !is_sent && peers.send(name, Command::Fence(wire::FenceRequest { fenced })) {
                self.sent_at.insert(name.clone(), now);
                let (reason, note) = match fenced {
                    true => ("Fenced", format!("fencing {name}: it leaves the in-sync set and cannot be elected")),
                    false => ("Unfenced", format!("unfencing {name}: it can rejoin the in-sync set")),
                };
                cx.events.normal(reason, "Fence", note);
            }
        }
        let leaving = leaving(cx, observer);
        let is_refused = primary_waits && cx.replicas().all(|name| leaving.contains_key(&name));
        if is_refused && !self.is_refused {
            let note = "cannot fence the primary, because no other replica can take over: it keeps serving until you \
                add or unfence a replica, or uncordon a node";
            cx.events.warning("FenceRefused", "Fence", note.into());
        }
        self.is_refused = is_refused;
    }
}
