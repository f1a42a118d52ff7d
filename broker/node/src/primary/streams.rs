//! The primary's open streams to its backups, and the alarms that each backup has reported.

use std::collections::BTreeMap;

use tokio::sync::mpsc;
use understudy_record::{Alarms, Identity};
use understudy_replication::{Primary, PrimaryMessage, StreamId};

use crate::context::Context;

#[derive(Default)]
pub(super) struct Streams(BTreeMap<StreamId, Stream>);

struct Stream {
    backup: Identity,
    /// Dropping it ends the stream.
    sender: mpsc::UnboundedSender<PrimaryMessage>,
    alarms: Alarms,
}

impl Streams {
    pub(super) fn open(&mut self, id: StreamId, backup: Identity, sender: mpsc::UnboundedSender<PrimaryMessage>) {
        self.0.insert(id, Stream { backup, sender, alarms: Alarms::default() });
    }

    /// Returns whether the stream was open.
    pub(super) fn close(&mut self, id: StreamId) -> bool {
        self.0.remove(&id).is_some()
    }

    pub(super) fn backup(&self, id: StreamId) -> Option<&Identity> {
        self.0.get(&id).map(|stream| &stream.backup)
    }

    pub(super) fn send(&self, id: StreamId, message: PrimaryMessage) {
        if let Some(stream) = self.0.get(&id) {
            _ = stream.sender.send(message);
        }
    }

    pub(super) fn set_alarms(&mut self, id: StreamId, alarms: Alarms) {
        let Some(stream) = self.0.get_mut(&id) else { return };
        stream.alarms = alarms;
        let texts = alarms.describe(stream.backup.name.as_str());
        if texts.is_empty() {
            tracing::info!("the alarms of backup {} have cleared", stream.backup.name);
        } else {
            tracing::warn!("a backup's alarm: {}", texts.join("; "));
        }
    }

    /// The alarms of this replica and of the connected members of the in-sync set, as texts and as values.
    pub(super) fn member_alarms(&self, replication: &Primary, cx: &Context) -> (Vec<String>, Vec<Alarms>) {
        let is_member =
            |it: &Identity| *it == cx.me || replication.in_force().contains(&it.member(cx.config.replicated_only));
        let backups = self.0.values().map(|stream| (&stream.backup, stream.alarms));
        let (mut texts, mut all) = (Vec::new(), Vec::new());
        for (replica, alarms) in std::iter::once((&cx.me, cx.alarms)).chain(backups) {
            if alarms.any() && is_member(replica) {
                texts.extend(alarms.describe(replica.name.as_str()));
                all.push(alarms);
            }
        }
        (texts, all)
    }
}
