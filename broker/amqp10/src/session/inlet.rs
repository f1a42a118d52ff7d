//! The receiving end of a link: grants credit, and assembles messages from transfers.

use bytes::{Bytes, BytesMut};
use fe2o3_amqp_types::definitions::LinkError;
use fe2o3_amqp_types::messaging::DeliveryState;
use fe2o3_amqp_types::performatives::{Flow, Transfer};

use super::upload::{Rest, Upload};
use super::window::LinkFlow;
use crate::error::{Error, error, invalid, unsupported};
use crate::limits::{MAX_FRAME_BYTES, MAX_METADATA_BYTES};
use crate::message::sections::{Framing, without_misplaced_body};

/// The credit that a sender gets whenever it has used half of it. At a round trip of 2 ms it allows 500,000 messages a second.
const CREDIT: u32 = 2048;

pub(super) struct Inlet {
    flow: LinkFlow,
    max_message_bytes: u64,
    partial: Option<(Incoming, Content)>,
    owes_echo: bool,
    /// Credit has been withdrawn, which the client may have used already.
    tolerates_excess: bool,
}

/// What has arrived of a message.
#[derive(Default)]
struct Content {
    size: usize,
    /// Empty once there is an upload.
    whole: BytesMut,
    upload: Option<Box<Upload>>,
    considered_bytes: usize,
    /// The size up to the end of the first body section, once that has been looked for.
    announced_bytes: Option<usize>,
}

#[derive(Clone, Default)]
pub(crate) struct Incoming {
    /// The delivery ID. `None` if the client has settled it, and expects no outcome.
    pub(super) id: Option<u32>,
    pub(super) transaction: Option<Vec<u8>>,
    pub(super) message: Bytes,
    /// Set if `message` is the skeleton of an upload.
    pub(super) rest: Option<Box<Rest>>,
}

impl Inlet {
    pub(super) fn new(handle: u32, delivery_count: u32, max_message_bytes: u64) -> Self {
        Self {
            flow: LinkFlow { handle, delivery_count, credit: 0, drain: false },
            max_message_bytes,
            partial: None,
            owes_echo: false,
            tolerates_excess: false,
        }
    }

    pub(super) fn max_message_bytes(&self) -> u64 {
        self.max_message_bytes
    }

    pub(super) fn held_bytes(&self) -> usize {
        let Some((incoming, content)) = &self.partial else { return 0 };
        content.held_bytes() + incoming.transaction.as_ref().map_or(0, Vec::len)
    }

    /// The transaction of the message that is arriving.
    pub(super) fn transaction(&self) -> Option<&[u8]> {
        self.partial.as_ref()?.0.transaction.as_deref()
    }

    pub(super) fn handle_flow(&mut self, flow: &Flow) {
        self.owes_echo |= flow.echo;
    }

    /// Returns the message with its last transfer. An error ends the link.
    pub(super) fn handle_transfer(&mut self, transfer: Transfer, payload: Bytes) -> Result<Option<Incoming>, Error> {
        let (first_id, size) = self.partial.as_ref().map_or((None, 0), |(incoming, it)| (incoming.id, it.size));
        if first_id.zip(transfer.delivery_id).is_some_and(|(first, this)| first != this) {
            return Err(invalid("a delivery has begun before the previous one was complete"));
        }
        if (size + payload.len()) as u64 > self.max_message_bytes {
            let text = format!("the message exceeds the link's max-message-size of {} bytes", self.max_message_bytes);
            return Err(error(LinkError::MessageSizeExceeded, text));
        }
        let (mut incoming, content) = match self.partial.take() {
            Some((incoming, content)) => (incoming, Some(content)),
            None => (self.begin_delivery(&transfer)?, None),
        };
        if transfer.aborted {
            return Ok(None);
        }
        incoming.id.take_if(|_| transfer.settled == Some(true));
        if let Some(DeliveryState::TransactionalState(state)) = transfer.state {
            incoming.transaction = Some(state.txn_id.into_vec());
        }
        if size == 0 && !transfer.more {
            return Ok(Some(Incoming { message: without_misplaced_body(payload), ..incoming }));
        }
        let mut content: Content = content.unwrap_or_default();
        content.size += payload.len();
        match &mut content.upload {
            Some(upload) => upload.add(&payload),
            None => content.append(&payload, self.max_message_bytes),
        }
        if transfer.more {
            self.partial = Some((incoming, content));
            return Ok(None);
        }
        Ok(Some(match content.upload.map(|upload| upload.finish()) {
            Some((message, rest)) => Incoming { message, rest: Some(Box::new(rest)), ..incoming },
            None => Incoming { message: content.whole.freeze(), ..incoming },
        }))
    }

    /// The arriving message as an upload, if it is large. It is examined again only once its size has doubled.
    pub(super) fn consider_upload(&mut self, whole_bytes: usize) -> Option<Upload> {
        let (incoming, content) = self.partial.as_mut()?;
        if incoming.transaction.is_some() || content.whole.len() <= 2 * content.considered_bytes {
            return None;
        }
        content.considered_bytes = content.whole.len();
        Upload::begin(&content.whole, whole_bytes)
    }

    pub(super) fn reconsider_upload(&mut self) {
        self.partial.iter_mut().for_each(|(_, content)| content.considered_bytes = 0);
    }

    /// Takes the result of [`Self::consider_upload`].
    pub(super) fn continue_as(&mut self, upload: Upload) {
        if let Some((_, content)) = &mut self.partial {
            (content.whole, content.upload) = (BytesMut::new(), Some(Box::new(upload)));
        }
    }

    pub(super) fn upload(&mut self) -> Option<&mut Upload> {
        self.partial.as_mut()?.1.upload.as_deref_mut()
    }

    pub(super) fn withdraw_credit(&mut self) {
        if std::mem::take(&mut self.flow.credit) > 0 {
            (self.owes_echo, self.tolerates_excess) = (true, true);
        }
    }

    pub(super) fn poll_flow(&mut self, has_room: bool) -> Option<LinkFlow> {
        let grants = has_room && self.flow.credit <= CREDIT / 2;
        if grants {
            // This covers whatever the client has sent with withdrawn credit.
            (self.flow.credit, self.tolerates_excess) = (CREDIT, false);
        }
        (std::mem::take(&mut self.owes_echo) || grants).then_some(self.flow)
    }

    fn begin_delivery(&mut self, transfer: &Transfer) -> Result<Incoming, Error> {
        let id = transfer.delivery_id.ok_or_else(|| invalid("a delivery's first transfer needs a delivery-id"))?;
        if transfer.resume || transfer.message_format.is_some_and(|format| format != 0) {
            return Err(unsupported("resumed deliveries and message formats other than 0"));
        }
        let credit: Option<u32> = self.flow.credit.checked_sub(1).or(self.tolerates_excess.then_some(0));
        self.flow.credit = credit.ok_or_else(|| error(LinkError::TransferLimitExceeded, "the link has no credit"))?;
        self.flow.delivery_count = self.flow.delivery_count.wrapping_add(1);
        Ok(Incoming { id: Some(id), ..Incoming::default() })
    }
}

impl Content {
    /// Grows a large message to its announced size in one step, because doubling would need its memory twice for each copy. It
    /// counts for that size at least one frame earlier, so that the caller can stop reading if there is no room.
    fn append(&mut self, payload: &[u8], max_bytes: u64) {
        if self.whole.len() >= 2 * MAX_FRAME_BYTES as usize {
            self.whole.reserve(self.announced_bytes.unwrap_or(0).saturating_sub(self.whole.len()));
        }
        self.whole.extend_from_slice(payload);
        if self.announced_bytes.is_none() && self.whole.len() > MAX_METADATA_BYTES {
            let end: usize =
                Framing::find_body(&self.whole).map_or(0, |(at, body)| at + body.bytes + body.content_bytes);
            self.announced_bytes = Some(if end as u64 <= max_bytes { end } else { 0 });
        }
    }

    fn held_bytes(&self) -> usize {
        self.upload.as_ref().map_or(self.whole.len().max(self.announced_bytes.unwrap_or(0)), |it| it.held_bytes())
    }
}
