//! Cuts the body of a large incoming message into parts. The other sections are kept as a *skeleton*: the same message with an
//! empty body, which is checked and converted like any other.

use bytes::{Bytes, BytesMut};
use understudy_record::Body;

use crate::codec::code::{DESCRIBED, NULL};
use crate::limits::PART_BYTES;
use crate::message::body_scan::BodyScan;
use crate::message::sections::{DATA, Framing, Sections};

/// The format code of a section's numeric descriptor.
const SMALL_ULONG: u8 = 0x53;

pub(super) struct Upload {
    /// Without the footer.
    skeleton: Bytes,
    /// Of the first section, if that is a data section. It is in no part.
    framing: Bytes,
    scan: BodyScan,
    full_parts: Vec<Bytes>,
    next_part: BytesMut,
}

/// What a complete message has besides its skeleton and the parts that were taken.
#[derive(Clone)]
pub(super) struct Rest {
    /// Empty unless the body is a single data section.
    framing: Bytes,
    pub(super) body: Body,
}

impl Upload {
    /// `None` unless the start of the message shows that its payload exceeds `whole_bytes`.
    pub(super) fn begin(message: &[u8], whole_bytes: usize) -> Option<Self> {
        let (start, first) = Framing::find_body(message)?;
        let ((metadata, body), mut trial) = (message.split_at(start), BodyScan::default());
        trial.feed(body, |_| ());
        if trial.announced_bytes() <= first.bytes.saturating_add(whole_bytes) {
            return None;
        }
        let (framing, content) = body.split_at(if first.number == DATA { first.bytes } else { 0 });
        let mut upload = Self {
            skeleton: [metadata, &[DESCRIBED, SMALL_ULONG, first.number, NULL]].concat().into(),
            framing: Bytes::copy_from_slice(framing),
            scan: BodyScan::default(),
            full_parts: Vec::new(),
            next_part: BytesMut::new(),
        };
        upload.scan.feed(framing, |_| ());
        upload.add(content);
        Some(upload)
    }

    pub(super) fn skeleton(&self) -> &Bytes {
        &self.skeleton
    }

    pub(super) fn framing(&self) -> &Bytes {
        &self.framing
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.skeleton.len() + PART_BYTES
    }

    pub(super) fn add(&mut self, payload: &[u8]) {
        self.scan.feed(payload, |mut bytes| {
            while !bytes.is_empty() {
                if self.next_part.len() == PART_BYTES {
                    self.full_parts.push(std::mem::take(&mut self.next_part).freeze());
                }
                let room: usize = PART_BYTES - self.next_part.len();
                let (now, later) = bytes.split_at(room.min(bytes.len()));
                self.next_part.reserve(room);
                self.next_part.extend_from_slice(now);
                bytes = later;
            }
        });
    }

    pub(super) fn take_parts(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.full_parts)
    }

    /// Returns the whole skeleton, which is malformed if the body was.
    pub(super) fn finish(self) -> (Bytes, Rest) {
        let skeleton: Vec<u8> = [&self.skeleton, self.scan.footer().unwrap_or(&[DESCRIBED])].concat();
        let mut body = Body::default();
        self.full_parts.into_iter().chain([self.next_part.freeze()]).for_each(|piece| body.push(piece));
        let framing: Bytes = if self.scan.sections() == 1 { self.framing } else { Bytes::new() };
        (skeleton.into(), Rest { framing, body })
    }
}

impl Rest {
    /// Gives the skeleton's sections the kind of body that the message had.
    pub(super) fn describe<'a>(&'a self, sections: &mut Sections<'a>) {
        if !self.framing.is_empty() {
            (sections.data, sections.encoded.body) = (Some(&[][..]), &self.framing[..]);
        }
    }
}
