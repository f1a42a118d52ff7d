//! Message types, and the assembly of a message from its method, header and body frames on one channel. Bodies share
//! the read buffer. Only very small body frames are copied, because a reference to each would cost more.

use bytes::{Bytes, BytesMut};
use understudy_record::{Body, ShortStr};

use crate::frame::{Frame, FrameKind};
use crate::ids::{DeliveryTag, MethodId};
use crate::method::{basic, write_id};
use crate::properties::Properties;
use crate::reply::{ReplyCode, short_str_cut};
use crate::wire::{DecodeError, Field, Reader, Writer};

/// A message as a publisher sent it. Its fields share the read buffer, so use `ShortStr::detached` for long-lived
/// names. If the body arrived in parts, `body` is only the last part.
#[derive(Clone, Debug, PartialEq)]
pub struct Publish {
    pub exchange: ShortStr,
    pub routing_key: ShortStr,
    pub mandatory: bool,
    pub immediate: bool,
    pub properties: Properties,
    pub body: Body,
}

/// A message as a consumer received it.
#[derive(Clone, Debug, PartialEq)]
pub struct Delivery {
    pub consumer_tag: ShortStr,
    pub delivery_tag: DeliveryTag,
    pub redelivered: bool,
    pub exchange: ShortStr,
    pub routing_key: ShortStr,
    pub properties: Properties,
    pub body: Body,
}

/// A message that was returned to its publisher.
#[derive(Clone, Debug, PartialEq)]
pub struct Return {
    pub code: u16,
    pub text: ShortStr,
    pub exchange: ShortStr,
    pub routing_key: ShortStr,
    pub properties: Properties,
    pub body: Body,
}

/// A message received in answer to `basic.get`.
#[derive(Clone, Debug, PartialEq)]
pub struct GotMessage {
    pub delivery_tag: DeliveryTag,
    pub redelivered: bool,
    pub exchange: ShortStr,
    pub routing_key: ShortStr,
    pub message_count: u32,
    pub properties: Properties,
    pub body: Body,
}

/// A message to publish. `properties` are encoded, or empty if there are none.
#[derive(Clone, Copy, Debug)]
pub struct PublishRef<'a> {
    pub exchange: &'a [u8],
    pub routing_key: &'a [u8],
    pub mandatory: bool,
    pub properties: &'a [u8],
    pub body: &'a Body,
}

/// A message to deliver to a consumer.
#[derive(Clone, Copy, Debug)]
pub struct DeliverRef<'a> {
    pub consumer_tag: &'a ShortStr,
    pub delivery_tag: DeliveryTag,
    pub redelivered: bool,
    pub exchange: &'a ShortStr,
    pub routing_key: &'a ShortStr,
    pub properties: &'a [u8],
    pub body: &'a Body,
}

/// A message to return to its publisher. `text` is sent unchanged; RabbitMQ sends `NO_ROUTE`.
#[derive(Clone, Copy, Debug)]
pub struct ReturnRef<'a> {
    pub code: ReplyCode,
    pub text: &'a str,
    pub exchange: &'a ShortStr,
    pub routing_key: &'a ShortStr,
    pub properties: &'a [u8],
    pub body: &'a Body,
}

/// A message that answers `basic.get`.
#[derive(Clone, Copy, Debug)]
pub struct GetOkRef<'a> {
    pub delivery_tag: DeliveryTag,
    pub redelivered: bool,
    pub exchange: &'a ShortStr,
    pub routing_key: &'a ShortStr,
    pub message_count: u32,
    pub properties: &'a [u8],
    pub body: &'a Body,
}

/// Encodes the method that precedes a message's content, without building a `Method` first.
pub(crate) trait ContentHead {
    fn write_method(&self, writer: &mut Writer<'_>);
}

/// With the flag `immediate`.
impl ContentHead for (&PublishRef<'_>, bool) {
    #[inline]
    fn write_method(&self, writer: &mut Writer<'_>) {
        let (message, immediate) = self;
        write_id(writer, basic::Publish::ID);
        0u16.write(writer);
        writer.short_bytes(message.exchange);
        writer.short_bytes(message.routing_key);
        message.mandatory.write(writer);
        immediate.write(writer);
    }
}

impl ContentHead for DeliverRef<'_> {
    #[inline]
    fn write_method(&self, writer: &mut Writer<'_>) {
        write_id(writer, basic::Deliver::ID);
        writer.short_str(self.consumer_tag);
        self.delivery_tag.write(writer);
        self.redelivered.write(writer);
        writer.short_str(self.exchange);
        writer.short_str(self.routing_key);
    }
}

impl ContentHead for ReturnRef<'_> {
    fn write_method(&self, writer: &mut Writer<'_>) {
        write_id(writer, basic::Return::ID);
        self.code.number().write(writer);
        short_str_cut(self.text).write(writer);
        writer.short_str(self.exchange);
        writer.short_str(self.routing_key);
    }
}

impl ContentHead for GetOkRef<'_> {
    fn write_method(&self, writer: &mut Writer<'_>) {
        write_id(writer, basic::GetOk::ID);
        self.delivery_tag.write(writer);
        self.redelivered.write(writer);
        writer.short_str(self.exchange);
        writer.short_str(self.routing_key);
        self.message_count.write(writer);
    }
}

/// Body frames smaller than this are copied into one buffer. Otherwise a message sent one byte per frame would cost 40
/// bytes of bookkeeping per byte.
const GATHER_BYTES: usize = 1024;

/// A channel's progress in receiving a message.
#[derive(Debug, Default)]
pub(crate) enum Assembly<M> {
    #[default]
    Idle,
    /// The method has arrived, and the content header is next.
    Header(M),
    Body(Box<PartialContent<M>>),
}

#[derive(Debug)]
pub(crate) struct PartialContent<M> {
    head: M,
    properties: Properties,
    body: Body,
    /// Copies of the small frames that follow `body`.
    gathered: BytesMut,
    /// The bytes in `body` and `gathered`.
    held: usize,
    /// A part is emitted when `held` reaches this size, unless it ends the body.
    part_bytes: usize,
    /// The body size that the header announced.
    size: u64,
    /// The bytes of body still to come, at least 1.
    left: u64,
}

/// Limits on body sizes, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyLimits {
    pub(crate) max: u64,
    /// A longer body is emitted in parts of `part` bytes.
    pub(crate) whole: u64,
    pub(crate) part: usize,
}

impl BodyLimits {
    /// Accepts any size, and never splits a body.
    pub(crate) const NONE: Self = Self { max: u64::MAX, whole: u64::MAX, part: usize::MAX };
}

/// A complete message: its method, properties and body.
pub(crate) type Content<M> = (M, Properties, Body);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ContentError {
    #[error("{0}")]
    Unexpected(&'static str),
    #[error("content header for class {0}, only class 60 has content")]
    WrongClass(u16),
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    #[error("message size {size} is larger than configured max size {max}")]
    TooLarge { size: u64, max: u64 },
}

impl ContentError {
    pub(crate) fn reply_code(&self) -> ReplyCode {
        match self {
            Self::Unexpected(_) | Self::WrongClass(_) => ReplyCode::UnexpectedFrame,
            Self::Malformed(error) => error.reply_code(),
            Self::TooLarge { .. } => ReplyCode::PreconditionFailed,
        }
    }
}

impl<M> Assembly<M> {
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self, Self::Idle)
    }

    /// The bytes of body held for a partly received message.
    pub(crate) fn held_bytes(&self) -> usize {
        match self {
            Self::Idle | Self::Header(_) => 0,
            Self::Body(partial) => partial.held,
        }
    }

    /// Adds the bytes held, including the properties, and the bytes missing from the message or its current part.
    #[inline]
    pub(crate) fn add_incomplete_bytes(&self, (held, awaited): (usize, usize)) -> (usize, usize) {
        let Self::Body(partial) = self else { return (held, awaited) };
        let left = usize::try_from(partial.left).unwrap_or(usize::MAX).min(partial.part_bytes - partial.held);
        (held + partial.held + partial.properties.as_bytes().len(), awaited.saturating_add(left))
    }

    /// The bytes of properties and body that have arrived, including emitted parts.
    pub(crate) fn arrived_bytes(&self) -> u64 {
        let Self::Body(partial) = self else { return 0 };
        partial.properties.as_bytes().len() as u64 + (partial.size - partial.left)
    }

    pub(crate) fn discard_body(&mut self) {
        if let Self::Body(partial) = self {
            (partial.body, partial.gathered, partial.held) = Default::default();
        }
    }

    /// Whether some but not all of a body has arrived.
    pub(crate) fn has_partial_body(&self) -> bool {
        matches!(self, Self::Body(partial) if partial.left < partial.size)
    }

    /// Consumes a header or body frame, and returns the message once it is complete. Full parts of a long body go to
    /// `parts`, and the returned body is the remainder. After an error the assembly is idle.
    pub(crate) fn take(
        &mut self,
        bytes: &Bytes,
        frame: Frame,
        limits: &BodyLimits,
        parts: &mut Vec<Body>,
    ) -> Result<Option<Content<M>>, ContentError> {
        match (std::mem::take(self), frame.kind) {
            (Self::Header(head), FrameKind::Header) => {
                let (size, properties) = read_header(bytes, frame, limits.max)?;
                if size == 0 {
                    return Ok(Some((head, properties, Body::default())));
                }
                let part_bytes = if size > limits.whole { limits.part.max(1) } else { usize::MAX };
                *self = Self::Body(Box::new(PartialContent {
                    head,
                    properties,
                    body: Body::default(),
                    gathered: BytesMut::new(),
                    held: 0,
                    part_bytes,
                    size,
                    left: size,
                }));
                Ok(None)
            }
            (Self::Body(mut partial), FrameKind::Body) => {
                partial.add(bytes, frame, parts)?;
                if partial.left > 0 {
                    *self = Self::Body(partial);
                    return Ok(None);
                }
                partial.flush_gathered();
                Ok(Some((partial.head, partial.properties, partial.body)))
            }
            (Self::Idle, _) => Err(ContentError::Unexpected("expected method frame, got a content frame")),
            (Self::Header(_), _) => Err(ContentError::Unexpected("expected content header, got another frame")),
            (Self::Body(_), _) => Err(ContentError::Unexpected("expected content body, got another frame")),
        }
    }
}

impl<M> PartialContent<M> {
    fn add(&mut self, bytes: &Bytes, frame: Frame, parts: &mut Vec<Body>) -> Result<(), ContentError> {
        let left = self.left.checked_sub((frame.end - frame.start) as u64);
        self.left = left.ok_or(ContentError::Unexpected("more content body than its header announced"))?;
        let mut start = frame.start;
        while start < frame.end {
            let end = frame.end.min(start.saturating_add(self.part_bytes - self.held));
            let last = self.left == 0 && end == frame.end;
            self.put(bytes, start, end, last);
            if self.held == self.part_bytes && !last {
                self.flush_gathered();
                self.held = 0;
                parts.push(std::mem::take(&mut self.body));
            }
            start = end;
        }
        Ok(())
    }

    fn put(&mut self, bytes: &Bytes, start: usize, end: usize, last: bool) {
        let whole = last && self.held == 0;
        if end - start < GATHER_BYTES && !whole {
            self.gathered.extend_from_slice(bytes.get(start..end).unwrap_or_default());
        } else {
            self.flush_gathered();
            self.body.push(bytes.slice(start..end));
        }
        self.held += end - start;
    }

    fn flush_gathered(&mut self) {
        self.body.push(self.gathered.split().freeze());
    }
}

/// Decodes a content header into the body size and the properties.
#[inline]
pub(crate) fn read_header(bytes: &Bytes, frame: Frame, max_size: u64) -> Result<(u64, Properties), ContentError> {
    let mut reader = Reader::part(bytes, frame.start, frame.end);
    let id = MethodId::new(reader.u16()?, reader.u16()?); // class and weight; the weight is ignored
    if id.class != basic::Publish::ID.class {
        return Err(ContentError::WrongClass(id.class));
    }
    let size = reader.u64()?;
    let properties = Properties::parse(reader.slice(reader.remaining())?)?;
    if size > max_size {
        return Err(ContentError::TooLarge { size, max: max_size });
    }
    Ok((size, properties))
}

impl Assembly<basic::Publish> {
    /// Copies what has arrived, so that it refers to no read buffer.
    pub(crate) fn detach(&mut self) {
        let head = match self {
            Self::Idle => return,
            Self::Header(head) => head,
            Self::Body(partial) => {
                let pieces: Vec<&[u8]> = partial.body.pieces().map(|piece| &piece[..]).collect();
                partial.body = Body::new(pieces.concat().into());
                partial.properties = partial.properties.detached();
                &mut partial.head
            }
        };
        (head.exchange, head.routing_key) = (head.exchange.detached(), head.routing_key.detached());
    }

    /// The publish being assembled, without its body. `None` unless the body is emitted in parts.
    pub(crate) fn head_of_parts(&self) -> Option<Publish> {
        let Self::Body(partial) = self else { return None };
        let head = || Publish::from_content((partial.head.clone(), partial.properties.clone(), Body::default()));
        (partial.part_bytes != usize::MAX).then(head)
    }
}

impl Publish {
    pub(crate) fn from_content((head, properties, body): Content<basic::Publish>) -> Self {
        let basic::Publish { exchange, routing_key, mandatory, immediate } = head;
        Self { exchange, routing_key, mandatory, immediate, properties, body }
    }
}
