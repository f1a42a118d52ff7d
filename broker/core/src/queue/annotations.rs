//! The headers that AMQP 1.0 consumers add to queued messages with a `modified` outcome. A stored message cannot change, so they
//! are merged into each delivery and into the dead letter.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use understudy_protocol::extension::ANNOTATED_HEADER;
use understudy_protocol::{FieldTable, FieldValue, Properties};
use understudy_record::{Index, Message, Record, ShortStr};

use crate::arguments;
use crate::memory::TREE_ENTRY_BYTES;
use crate::queue::Queue;
use crate::routing::bcc_storage;

/// Of one message.
pub(crate) const MAX_MESSAGE_BYTES: usize = 16 << 10;

/// Of one queue, with their entries. A snapshot reads them all in one step.
pub(crate) const MAX_QUEUE_BYTES: u64 = 16 << 20;

/// The merged properties must fit into one frame, together with a later dead-letter history.
const MAX_PROPERTY_BYTES: usize = 120 << 10;

/// The broker acts on these headers, or writes them itself.
const RESERVED_PREFIXES: [&str; 5] =
    ["x-understudy-", "x-death", "x-first-death-", "x-last-death-", "x-delivery-count"];

#[derive(Debug, Default)]
pub(crate) struct Annotations {
    by_message: BTreeMap<Index, Entry>,
    bytes: u64,
}

#[derive(Debug)]
struct Entry {
    headers: Bytes,
    /// Otherwise only this primary knows it.
    is_logged: bool,
}

impl Entry {
    fn bytes(&self) -> u64 {
        TREE_ENTRY_BYTES + self.headers.len() as u64
    }
}

impl Queue {
    pub(crate) fn annotation_bytes(&self) -> u64 {
        self.annotations.as_ref().map_or(0, |it| it.bytes)
    }

    #[inline]
    pub(crate) fn annotations_of(&self, index: Index) -> Option<&Bytes> {
        Some(&self.annotations.as_ref()?.by_message.get(&index)?.headers)
    }

    /// The message's annotations after adding these.
    pub(crate) fn merge_annotations(&self, index: Index, added: &FieldTable) -> Bytes {
        let mut table: FieldTable = self.annotations_of(index).and_then(arguments::decode).unwrap_or_default();
        let is_allowed = |name: &ShortStr| {
            let name: &[u8] = name.as_bytes();
            name.is_ascii()
                && name.starts_with(b"x-")
                && !RESERVED_PREFIXES.iter().any(|it| name.starts_with(it.as_bytes()))
        };
        added.iter().filter(|(name, _)| is_allowed(name)).for_each(|(name, it)| table.insert(name.clone(), it.clone()));
        arguments::encode(&table)
    }

    pub(crate) fn set_annotations(&mut self, index: Index, headers: &Bytes, is_logged: bool) {
        self.forget_annotations(index);
        let (all, entry) =
            (self.annotations.get_or_insert_default(), Entry { headers: Bytes::copy_from_slice(headers), is_logged });
        all.bytes += entry.bytes();
        all.by_message.insert(index, entry);
    }

    #[inline]
    pub(super) fn forget_annotations(&mut self, index: Index) {
        let Some(all) = &mut self.annotations else { return };
        all.bytes -= all.by_message.remove(&index).map_or(0, |entry| entry.bytes());
        self.annotations.take_if(|all| all.by_message.is_empty());
    }

    pub(super) fn forget_annotations_if(&mut self, is_gone: impl Fn(&Self, Index) -> bool) {
        let annotated = self.annotations.iter().flat_map(|all| all.by_message.keys().copied());
        let gone: Vec<Index> = annotated.filter(|index| is_gone(self, *index)).collect();
        gone.into_iter().for_each(|index| self.forget_annotations(index));
    }

    /// For a snapshot or a move.
    pub(crate) fn annotation_records(&self) -> impl Iterator<Item = Record> {
        let logged = self.annotations.iter().flat_map(|all| &all.by_message).filter(|(_, entry)| entry.is_logged);
        logged.map(|(index, it)| Record::Annotations { queue: self.id, message: *index, headers: it.headers.clone() })
    }

    /// The message at `index` as consumers see it.
    #[inline]
    pub(crate) fn annotated(&self, index: Index, message: Arc<Message>) -> Arc<Message> {
        match self.annotations {
            None => message,
            Some(_) => self.with_annotations(index, &message).map_or(message, Arc::new),
        }
    }

    /// `None` if it has none, or no room for them.
    pub(crate) fn with_annotations(&self, index: Index, message: &Message) -> Option<Message> {
        let added: FieldTable = arguments::decode(self.annotations_of(index)?)?;
        let mut properties = Properties::from_raw(message.properties.clone()).decode();
        let headers: &mut FieldTable = properties.headers.get_or_insert_default();
        // A dead letter has the list from its earlier queue.
        let earlier = headers.get(ANNOTATED_HEADER).and_then(FieldValue::as_array).unwrap_or_default();
        let earlier = earlier.iter().filter(|name| name.as_str().is_some_and(|name| !added.contains(name))).cloned();
        let names: Vec<FieldValue> = earlier.chain(added.iter().map(|(name, _)| name.clone().into())).collect();
        added.iter().for_each(|(name, value)| headers.insert(name.clone(), value.clone()));
        headers.insert(ShortStr::from_static(ANNOTATED_HEADER), names);
        let properties: Bytes =
            bcc_storage::attach(properties.encode().as_bytes(), &bcc_storage::read(&message.properties));
        (properties.len() <= MAX_PROPERTY_BYTES).then(|| Message { properties, ..message.clone() })
    }
}
