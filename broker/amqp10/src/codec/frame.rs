//! Splits the input into frames, and writes frames (AMQP 1.0, section 2.3).

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use fe2o3_amqp_types::definitions::ConnectionError;
use fe2o3_amqp_types::performatives::Performative;
use serde::Serialize;
use serde::de::DeserializeOwned;
use understudy_protocol::Output;

use super::code::{ARRAY, LIST, MAP, SYMBOL};
use super::frequent;
use super::value::Value;
use super::writer::Writer;
use crate::error::{Error, error, malformed};
use crate::limits::{MAX_DEPTH, MAX_FRAME_BYTES};

pub(crate) const SASL_HEADER: [u8; 8] = *b"AMQP\x03\x01\0\0";
pub(crate) const AMQP_HEADER: [u8; 8] = *b"AMQP\0\x01\0\0";

/// The lowest `max-frame-size` that the specification allows.
pub(crate) const MIN_FRAME_BYTES: u32 = 512;

const HEADER_BYTES: usize = 8;

/// An upper bound for the header and the performative that [`FrameWriter::transfer`] writes.
const TRANSFER_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layer {
    Amqp = 0,
    Sasl = 1,
}

pub(crate) struct Frame {
    pub(crate) channel: u16,
    /// Empty in a heartbeat.
    pub(crate) body: Bytes,
}

/// The fields of an outgoing transfer. The ID also serves as the delivery tag.
#[derive(Clone, Copy)]
pub(crate) struct TransferHead {
    pub(crate) handle: u32,
    pub(crate) id: u32,
    pub(crate) settled: bool,
}

pub(crate) struct FrameWriter {
    output: Output,
    scratch: Vec<u8>,
    max_frame_bytes: usize,
    has_overflowed: bool,
}

/// The bytes that `buffer` needs to complete its first frame.
pub(crate) fn missing(buffer: &[u8]) -> usize {
    let size = buffer.first_chunk().map_or(0, |size| u32::from_be_bytes(*size).min(MAX_FRAME_BYTES));
    (size as usize).saturating_sub(buffer.len())
}

/// `None` until the first frame is complete.
pub(crate) fn take(buffer: &mut BytesMut, layer: Layer) -> Result<Option<Frame>, Error> {
    let Some(&[a, b, c, d, offset, kind, high, low]) = buffer.first_chunk() else { return Ok(None) };
    let (size, offset) = (u32::from_be_bytes([a, b, c, d]) as usize, 4 * usize::from(offset));
    let problem = if size > MAX_FRAME_BYTES as usize {
        format!("a frame of {size} bytes exceeds the max-frame-size of {MAX_FRAME_BYTES}")
    } else if !(HEADER_BYTES..=size).contains(&offset) {
        format!("a frame of {size} bytes cannot have its body at offset {offset}")
    } else if kind != layer as u8 {
        format!("expected a frame of type {}, not {kind}", layer as u8)
    } else if buffer.len() < size {
        return Ok(None);
    } else {
        buffer.advance(offset);
        return Ok(Some(Frame {
            channel: u16::from_be_bytes([high, low]),
            body: buffer.split_to(size - offset).freeze(),
        }));
    };
    Err(error(ConnectionError::FramingError, problem))
}

/// Decodes the performative, and leaves the payload in `body`.
pub(crate) fn decode<T: DeserializeOwned>(body: &mut Bytes) -> Result<T, Error> {
    let value = Value::take(&mut &body[..]).filter(|value| value.is_valid());
    let value =
        value.ok_or_else(|| malformed(format!("a performative is malformed, or nested over {MAX_DEPTH} deep")))?;
    let mut plain = Vec::with_capacity(value.raw.len() + 32);
    simplify(value, false, &mut Writer::new(&mut plain));
    body.advance(value.raw.len());
    serde_amqp::from_slice(&plain).map_err(|cause| malformed(format!("invalid performative: {cause}")))
}

/// A faster [`decode`].
pub(crate) fn decode_performative(body: &mut Bytes) -> Result<Performative, Error> {
    let value = Value::take(&mut &body[..]).filter(|value| value.is_valid());
    let Some((size, performative)) = value.and_then(|it| Some((it.raw.len(), frequent::decode(it)?))) else {
        return decode(body);
    };
    body.advance(size);
    Ok(performative)
}

/// Replaces every array with null, unless it holds symbols. `serde_amqp` loses its place after others, such as an empty one,
/// and would then take unchecked bytes for sizes. No field that the server reads has such an array.
///
/// The keys of a performative's own maps must be symbols. Strings become symbols there, because Python's clients send them.
fn simplify(value: Value<'_>, is_in_map: bool, out: &mut Writer<'_>) {
    match (value.described(), value.kind()) {
        (Some((descriptor, inner)), _) => simplify(inner, is_in_map, out.describe_raw(descriptor.raw)),
        (_, kind @ (LIST | MAP)) => {
            let has_symbols: bool = kind == MAP && !is_in_map;
            out.compound(kind, |out| {
                for (place, item) in value.items().enumerate() {
                    match item.as_text().filter(|_| has_symbols && place % 2 == 0) {
                        Some(key) => _ = out.symbol(key),
                        None => simplify(item, is_in_map || kind == MAP, out),
                    }
                }
            });
        }
        (_, ARRAY) if value.items().next().is_some_and(|first| first.kind() == SYMBOL) => {
            out.text_array(SYMBOL, value.items().filter_map(Value::as_text));
        }
        (_, ARRAY) => _ = out.null(),
        _ => _ = out.raw(value.raw),
    }
}

impl FrameWriter {
    pub(crate) fn new() -> Self {
        Self {
            output: Output::default(),
            scratch: Vec::new(),
            max_frame_bytes: MAX_FRAME_BYTES as usize,
            has_overflowed: false,
        }
    }

    pub(crate) fn output(&mut self) -> &mut Output {
        &mut self.output
    }

    pub(crate) fn max_frame_bytes(&self) -> usize {
        self.max_frame_bytes
    }

    /// Applies the client's `max-frame-size`.
    pub(crate) fn limit_frames(&mut self, bytes: u32) {
        self.max_frame_bytes = bytes.clamp(MIN_FRAME_BYTES, MAX_FRAME_BYTES) as usize;
    }

    /// Whether a performative was too large for the client. It was dropped, as were all after it until this call.
    pub(crate) fn take_overflow(&mut self) -> bool {
        std::mem::take(&mut self.has_overflowed)
    }

    pub(crate) fn send(&mut self, channel: u16, performative: &impl Serialize) {
        self.send_in(Layer::Amqp, channel, performative);
    }

    pub(crate) fn send_in(&mut self, layer: Layer, channel: u16, performative: &impl Serialize) {
        match serde_amqp::to_vec(performative) {
            Ok(body) if HEADER_BYTES + body.len() <= self.max_frame_bytes && !self.has_overflowed => {
                self.header(layer, channel, body.len());
                self.output.push_raw(&body);
            }
            _ => self.has_overflowed = true,
        }
    }

    pub(crate) fn heartbeat(&mut self) {
        self.header(Layer::Amqp, 0, 0);
    }

    /// Writes one transfer frame with as much of `message` as fits, and removes that part. Returns its size.
    pub(crate) fn transfer(&mut self, channel: u16, head: TransferHead, message: &mut VecDeque<Bytes>) -> usize {
        self.transfer_start(channel, head, message, false)
    }

    /// With `continues`, the message has further pieces that are not in `message` yet.
    pub(crate) fn transfer_start(
        &mut self,
        channel: u16,
        head: TransferHead,
        message: &mut VecDeque<Bytes>,
        continues: bool,
    ) -> usize {
        let (room, mut size) = (self.max_frame_bytes - TRANSFER_BYTES, 0);
        let more = message.iter().any(|piece| {
            size += piece.len();
            size > room
        }) || continues;
        let size = size.min(room);
        self.scratch.clear();
        Writer::new(&mut self.scratch).describe(0x14).list(|list| {
            list.uint(head.handle).uint(head.id).binary(&head.id.to_be_bytes()).uint(0).bool(head.settled).bool(more);
        });
        self.header(Layer::Amqp, channel, self.scratch.len() + size);
        self.output.push_raw(&self.scratch);
        let mut left = size;
        while let Some(piece) = message.pop_front_if(|piece| piece.len() <= left) {
            left -= piece.len();
            self.output.push_shared(piece);
        }
        if let Some(piece) = message.front_mut() {
            self.output.push_shared(piece.split_to(left));
        }
        size
    }

    fn header(&mut self, layer: Layer, channel: u16, body_bytes: usize) {
        let ([a, b, c, d], [high, low]) = (((HEADER_BYTES + body_bytes) as u32).to_be_bytes(), channel.to_be_bytes());
        self.output.push_raw(&[a, b, c, d, 2, layer as u8, high, low]);
    }
}
