//! The parts of large messages that have arrived ahead of the publish that will claim them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use understudy_protocol::Properties;
use understudy_protocol::envelope::ENCODED_BODY;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Body, PartRef, Record};

use crate::bounds::MAX_UNCLAIMED_BYTES_PER_CONNECTION;
use crate::effect::Outputs;
use crate::error::{self, Failure};
use crate::primary::connections::connection::Channel;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::table::Connections;
use crate::state::State;
use crate::state::parts::part_bytes;

#[derive(Debug, Default)]
pub(crate) struct Uploads(BTreeMap<Origin, Upload>);

#[derive(Debug, Default)]
struct Upload {
    parts: Vec<PartRef>,
    /// The first part is the framing of an AMQP 1.0 data section.
    has_framing: bool,
}

impl Uploads {
    /// See [`Command::PublishBegin`](crate::Command::PublishBegin).
    pub(crate) fn begin(
        &mut self,
        origin: Origin,
        framing: Body,
        connections: &Connections,
        state: &mut State,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        if !origin.connection.rules().abandons_uploads {
            return Ok(());
        }
        state.write_discard(self.take(origin).as_ref(), out);
        if !framing.is_empty() {
            self.add(origin, framing, connections, state, out)?;
            self.0.entry(origin).or_default().has_framing = true;
        }
        Ok(())
    }

    /// Takes the parts for the publish that has these properties.
    #[inline]
    pub(crate) fn finish(
        &mut self,
        origin: Origin,
        properties: &Bytes,
        state: &mut State,
        out: &mut Outputs,
    ) -> Option<Arc<[PartRef]>> {
        if self.0.is_empty() {
            return None;
        }
        let has_framing: bool = self.0.get(&origin).is_some_and(|upload| upload.has_framing);
        let parts: Arc<[PartRef]> = self.take(origin)?;
        let kind = || Properties::from_raw(properties.clone()).decode().kind.unwrap_or_default();
        if !has_framing || kind().as_bytes() == ENCODED_BODY.as_bytes() {
            return Some(parts);
        }
        let (framing, content) = parts.split_at(1);
        state.write_discard(Some(&framing.into()), out);
        (!content.is_empty()).then(|| content.into())
    }

    /// Writes a part, unless the connection's other unclaimed parts have reached their limit.
    pub(crate) fn add(
        &mut self,
        origin: Origin,
        body: Body,
        connections: &Connections,
        state: &mut State,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        let others = self.0.range(Origin::all_of(origin.connection)).filter(|(other, _)| **other != origin);
        let unfinished: u64 = others.map(|(_, upload)| part_bytes(&upload.parts)).sum();
        let channels =
            connections.get(origin.connection).into_iter().flat_map(|connection| connection.channels.values());
        let uncommitted: u64 =
            channels.map(Box::as_ref).filter_map(Channel::transaction).map(|transaction| transaction.part_bytes).sum();
        if unfinished + uncommitted >= MAX_UNCLAIMED_BYTES_PER_CONNECTION {
            return Err(error::too_many_unclaimed_parts(MAX_UNCLAIMED_BYTES_PER_CONNECTION));
        }
        let bytes = u32::try_from(body.len()).expect("a part is far below 4 GiB");
        let index = state.write(Record::Part { body }, out);
        self.0.entry(origin).or_default().parts.push(PartRef { index, bytes });
        Ok(())
    }

    /// The parts that came on this channel since its last message.
    pub(crate) fn take(&mut self, mut origin: Origin) -> Option<Arc<[PartRef]>> {
        if is_broken(Variant::MixUploads) {
            origin = *self.0.range(Origin::all_of(origin.connection)).next()?.0;
        }
        self.0.remove(&origin).map(|upload| upload.parts.into())
    }

    /// The size of those parts.
    pub(crate) fn bytes(&self, origin: Origin) -> u64 {
        self.0.get(&origin).map_or(0, |upload| part_bytes(&upload.parts))
    }

    /// Each channel that has parts which no queue holds yet, with their size. Those of an open transaction count too.
    pub(crate) fn unfinished(&self, connections: &Connections) -> impl Iterator<Item = (u64, Origin)> {
        let channels = connections.iter().filter(|(_, it)| !it.failed).flat_map(|(connection, it)| {
            it.channels().iter().map(move |(&channel, it)| (Origin { connection, channel }, it))
        });
        let sizes =
            channels.map(|(origin, it)| (self.bytes(origin) + it.transaction().map_or(0, |it| it.part_bytes), origin));
        sizes.filter(|(bytes, _)| *bytes > 0)
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &PartRef> {
        self.0.values().flat_map(|upload| &upload.parts)
    }
}
