//! The asynchronous commands that have been sent and are not known to be committed, in the order of their sequence numbers.

use std::collections::VecDeque;

use bytes::Bytes;
use understudy_protocol::{ChannelId, DeliveryId, DeliveryTag, Method, Properties, Publish};

use crate::event::{argument_bytes, publish_bytes};

/// A longer body fills most of the read buffers that it keeps in memory.
const MAX_COPIED_BYTES: usize = 256 << 10;

/// A delivery that has to be claimed after a resume.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held {
    pub(crate) id: DeliveryId,
    /// The consumer's number on its channel. 0: `basic.get`.
    pub(crate) consumer: u32,
    pub(crate) no_ack: bool,
}

#[derive(Debug)]
pub(crate) enum Command {
    /// `confirm` is its number in confirm mode, until it is nacked.
    Publish {
        publish: Publish,
        confirm: Option<DeliveryTag>,
    },
    /// Repeated after every resume, because the primary writes settlements later than it handles them. Annotations and the
    /// start of an XA branch are kept in the same way, without deliveries.
    Settle {
        method: Method,
        deliveries: Vec<(DeliveryTag, Held)>,
    },
    SelectTransactions,
    /// Never repeated from here. Its entry only counts towards the limits.
    Other,
}

impl Command {
    /// Copies a publish out of its read buffer, which would otherwise stay in memory for as long as the command.
    pub(crate) fn detached(mut self) -> Self {
        if let Self::Publish { publish, .. } = &mut self
            && publish.body.len() <= MAX_COPIED_BYTES
        {
            (publish.exchange, publish.routing_key) = (publish.exchange.detached(), publish.routing_key.detached());
            publish.properties = Properties::from_raw(Bytes::copy_from_slice(publish.properties.as_bytes()));
            publish.body = Bytes::copy_from_slice(&publish.body.to_contiguous()).into();
        }
        self
    }

    /// Its memory in an open transaction.
    pub(crate) fn kept_bytes(&self) -> usize {
        match self {
            Self::Publish { publish, .. } => publish_bytes(publish),
            Self::Settle { method, .. } => argument_bytes(method),
            Self::SelectTransactions | Self::Other => 0,
        }
    }

    /// The deliveries that it settles.
    pub(crate) fn deliveries_mut(&mut self) -> impl Iterator<Item = &mut Held> {
        let settled = if let Self::Settle { deliveries, .. } = self { Some(deliveries) } else { None };
        settled.into_iter().flatten().map(|(_, held)| held)
    }
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) sequence: u64,
    pub(crate) channel: ChannelId,
    pub(crate) bytes: usize,
    pub(crate) command: Command,
}

#[derive(Debug, Default)]
pub(crate) struct InFlight {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl InFlight {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    pub(crate) fn commands_mut(&mut self) -> impl Iterator<Item = &mut Command> {
        self.entries.iter_mut().map(|entry| &mut entry.command)
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        self.bytes += entry.bytes;
        self.entries.push_back(entry);
    }

    pub(crate) fn command_mut(&mut self, sequence: u64) -> Option<&mut Command> {
        let place = self.entries.binary_search_by_key(&sequence, |entry| entry.sequence).ok()?;
        self.entries.get_mut(place).map(|entry| &mut entry.command)
    }

    /// Removes the oldest entry if its number is at most `sequence`.
    pub(crate) fn pop_up_to(&mut self, sequence: u64) -> Option<Entry> {
        self.entries.pop_front_if(|entry| entry.sequence <= sequence).inspect(|entry| self.bytes -= entry.bytes)
    }

    pub(crate) fn take_all(&mut self) -> VecDeque<Entry> {
        std::mem::take(self).entries
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&Entry) -> bool) {
        self.entries.retain(keep);
        self.bytes = self.entries.iter().map(|entry| entry.bytes).sum();
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.entries.shrink_to_fit();
    }
}
