//! The original bytes around a message's payload. `docs/storage-format.md` has the layout.

use bytes::Bytes;
use understudy_protocol::envelope::Summary;
use understudy_record::Body;
use understudy_selector::encoding::{ENVELOPE_FORMAT, split_envelope};

use super::sections::{DATA, Sections, is_data};
use crate::codec::code::{BINARY, DESCRIBED, WIDE};
use crate::codec::value::Value;
use crate::codec::writer::Writer;

pub(super) struct Envelope<'a> {
    /// The message without its body.
    pub(super) sections: Sections<'a>,
    /// The data section up to its content. Empty if the payload is the encoded body.
    pub(super) prefix: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// `None` if the conversion from AMQP 0-9-1 restores the message anyway.
    pub(super) fn encode(summary: Summary<'_>, sections: &Sections<'_>) -> Option<Bytes> {
        let encoded = sections.encoded;
        let prefix = sections.data.map_or(&[][..], |data| &encoded.body[..encoded.body.len() - data.len()]);
        let rest = [encoded.annotations, encoded.properties, encoded.footer];
        let is_shortest = |data: &[u8]| prefix.len() == if data.len() <= usize::from(u8::MAX) { 5 } else { 8 };
        let is_usual = |data| prefix.starts_with(&[DESCRIBED, 0x53]) && is_shortest(data);
        let summary = summary.encode();
        if summary.is_empty() && rest.iter().all(|part| part.is_empty()) && sections.data.is_none_or(is_usual) {
            return None;
        }
        Some([&summary[..], &[ENVELOPE_FORMAT, prefix.len() as u8], prefix, rest[0], rest[1], rest[2]].concat().into())
    }

    /// Any AMQP 0-9-1 client can set the header. So this is `None` unless the result is a well-formed message with the
    /// user ID that the broker has checked. The last two arguments describe the payload.
    pub(super) fn decode(
        encoded: &'a [u8],
        user_id: &[u8],
        size: usize,
        is_encoded: impl Fn() -> bool,
    ) -> Option<Self> {
        let (prefix, rest) = split_envelope(encoded)?;
        let sections = Sections::parse(rest).ok().filter(|it| it.encoded.body.is_empty() && it.user_id() == user_id)?;
        let fits = if prefix.is_empty() { is_encoded() } else { data_size(prefix)? == size };
        fits.then_some(Self { sections, prefix })
    }
}

/// Whether the payload consists only of body sections.
pub(super) fn is_encoded_body(payload: &Body) -> bool {
    Sections::parse(&payload.to_contiguous()).is_ok_and(|sections| sections.encoded.body.len() == payload.len())
}

pub(super) fn write_data_prefix(out: &mut Writer<'_>, size: usize) {
    out.describe(DATA).size(BINARY, size);
}

fn data_size(prefix: &[u8]) -> Option<usize> {
    let mut rest = prefix.strip_prefix(&[DESCRIBED])?;
    Value::take(&mut rest).filter(|descriptor| is_data(*descriptor))?;
    match *rest {
        [BINARY, size] => Some(size.into()),
        [code, a, b, c, d] if code == BINARY | WIDE => usize::try_from(u32::from_be_bytes([a, b, c, d])).ok(),
        _ => None,
    }
}
