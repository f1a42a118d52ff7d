//! The primary's open streams to its backups and observers, with the alarms and the filter of each.

use std::collections::BTreeMap;

use tokio::sync::mpsc;
use understudy_core::{Core, QueueFilter};
use understudy_record::{Alarms, Identity, RecordError};
use understudy_replication::{Primary, PrimaryMessage, StreamId};

use super::chosen_queues::ChosenQueues;
use crate::context::Context;

#[derive(Default)]
pub(super) struct Streams(BTreeMap<StreamId, Stream>);

struct Stream {
    backup: Identity,
    /// Dropping it ends the stream.
    sender: mpsc::UnboundedSender<PrimaryMessage>,
    alarms: Alarms,
    /// Set for a standby of chosen queues.
    chosen: Option<ChosenQueues>,
}

impl Streams {
    pub(super) fn open(&mut self, id: StreamId, backup: Identity, sender: mpsc::UnboundedSender<PrimaryMessage>) {
        self.0.insert(id, Stream { backup, sender, alarms: Alarms::default(), chosen: None });
    }

    /// Call it before anything is sent.
    pub(super) fn set_filter(&mut self, id: StreamId, filter: Option<QueueFilter>) {
        if let Some(stream) = self.0.get_mut(&id) {
            stream.chosen = filter.map(ChosenQueues::new);
        }
    }

    pub(super) fn chosen(&mut self, id: StreamId) -> Option<&mut ChosenQueues> {
        self.0.get_mut(&id)?.chosen.as_mut()
    }

    /// Returns whether the stream was open.
    pub(super) fn close(&mut self, id: StreamId) -> bool {
        self.0.remove(&id).is_some()
    }

    pub(super) fn backup(&self, id: StreamId) -> Option<&Identity> {
        self.0.get(&id).map(|stream| &stream.backup)
    }

    /// # Errors
    /// If the stream has a filter and a record cannot be decoded. Nothing is sent then.
    pub(super) fn send(&mut self, id: StreamId, mut message: PrimaryMessage, core: &Core) -> Result<(), RecordError> {
        let Some(stream) = self.0.get_mut(&id) else { return Ok(()) };
        if let (Some(chosen), PrimaryMessage::Records(records)) = (&mut stream.chosen, &mut message) {
            chosen.filter_records(&mut records.frames, core)?;
        }
        _ = stream.sender.send(message);
        Ok(())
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
        if !cx.alarms.any() && !self.0.values().any(|stream| stream.alarms.any()) {
            return Default::default();
        }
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
