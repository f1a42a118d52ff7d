//! Follows the body sections of a message that is seen in pieces. It accepts what [`Sections`](super::sections::Sections)
//! accepts, and keeps only the bytes after the body.

use super::sections::{Framing, MAX_SECTIONS, VALUE};
use crate::limits::MAX_METADATA_BYTES;

/// Far more than a section and its value need for their descriptors.
const MAX_FRAMING_BYTES: usize = 1024;

#[derive(Default)]
pub(crate) struct BodyScan {
    /// The kind of the sections so far, and their count.
    number: Option<u8>,
    sections: usize,
    announced_bytes: usize,
    /// The bytes that the current section lacks.
    missing_bytes: usize,
    /// The bytes after the last body section. They are cut off once they are too many for a footer.
    tail: Vec<u8>,
    is_over: bool,
}

impl BodyScan {
    /// Passes the bytes that belong to the body to `body`, in order.
    pub(crate) fn feed(&mut self, mut input: &[u8], mut body: impl FnMut(&[u8])) {
        while !self.is_over {
            let (content, rest) = input.split_at(self.missing_bytes.min(input.len()));
            self.missing_bytes -= content.len();
            body(content);
            let [next, rest @ ..] = rest else { return };
            self.tail.push(*next);
            input = rest;
            match Framing::read(&self.tail) {
                Some(framing) if self.continues_with(framing) => {
                    (self.number, self.missing_bytes) = (Some(framing.number), framing.content_bytes);
                    self.sections += 1;
                    self.announced_bytes += framing.bytes + framing.content_bytes;
                    body(&self.tail);
                    self.tail.clear();
                }
                other => self.is_over = other.is_some() || self.tail.len() >= MAX_FRAMING_BYTES,
            }
        }
        self.tail.extend(input.iter().take(MAX_METADATA_BYTES + 1 - self.tail.len()));
    }

    /// The size of the sections that have begun.
    pub(crate) fn announced_bytes(&self) -> usize {
        self.announced_bytes
    }

    pub(crate) fn sections(&self) -> usize {
        self.sections
    }

    /// Whether something other than a body section has begun.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    /// What follows the body. `None` if its last section is incomplete, or if that is a body section which cannot follow.
    pub(crate) fn footer(&self) -> Option<&[u8]> {
        (self.missing_bytes == 0 && !Framing::read(&self.tail).is_some_and(Framing::is_body)).then_some(&self.tail)
    }

    fn continues_with(&self, next: Framing) -> bool {
        let follows = |last: u8| last == next.number && last != VALUE;
        next.is_body() && self.number.is_none_or(follows) && self.sections < MAX_SECTIONS
    }
}

#[cfg(test)]
mod tests {
    use super::super::sections::Sections;
    use super::*;

    #[test]
    fn it_finds_the_same_body_as_the_parser_of_whole_messages() {
        let pieces: [&[u8]; 11] = [
            b"",
            b"\0\x53\x75\xa0\x02ab",
            b"\0\xa3\x10amqp:data:binary\xb0\0\0\0\x01c",
            b"\0\x53\x75\x40",
            b"\0\x53\x75\xa1\x01t",
            b"\0\x53\x76\x45",
            b"\0\x53\x76\xc0\x02\x01\x41",
            b"\0\x53\x77\0\xa3\x01d\xa1\x02hi",
            b"\0\x53\x77\x70\0\0\0\x07",
            b"\0\x53\x73\x45",
            b"\0\x53\x78\xc1\x01\0",
        ];
        for whole in pieces.iter().flat_map(|first| pieces.map(|second| [first, second].concat())) {
            for (input, step) in (1..=whole.len()).flat_map(|end| [1, 3, 100].map(|step| (&whole[..end], step))) {
                let (mut scan, mut body) = (BodyScan::default(), Vec::new());
                input.chunks(step).for_each(|piece| scan.feed(piece, |bytes| body.extend_from_slice(bytes)));
                let is_all_body = Sections::parse(input).is_ok_and(|it| it.encoded.body == input);
                assert_eq!(scan.announced_bytes() == input.len(), is_all_body, "{}", input.escape_ascii());
                assert_eq!([body, scan.tail].concat(), input);
            }
        }
    }
}
