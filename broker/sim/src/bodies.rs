//! Message bodies that can be verified without remembering them.
//!
//! A body is a series of chunks: the parts of a large message, then the chunk in the publish itself. Each chunk holds the
//! message's ID, the attempt, its own number and its own length, then filler. Parts are small here; the core accepts any size.

use understudy_record::Body;

use crate::ledger::MessageId;

const HEADER_BYTES: usize = 12;

/// What a whole body says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Label {
    pub(crate) id: MessageId,
    /// 0 for a message that is sent only once.
    pub(crate) attempt: u8,
}

impl Label {
    /// Chunk `number` of the body, with `filler` bytes after its header.
    pub(crate) fn chunk(self, number: u8, filler: u16) -> Body {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + usize::from(filler));
        bytes.extend_from_slice(&self.id.to_le_bytes());
        bytes.extend_from_slice(&[self.attempt, number]);
        bytes.extend_from_slice(&filler.to_le_bytes());
        bytes.resize(HEADER_BYTES + usize::from(filler), self.id.to_le_bytes()[0] ^ number);
        Body::new(bytes.into())
    }

    /// Reads the label from any chunk.
    pub(crate) fn of(chunk: &Body) -> Option<Self> {
        header(&chunk.to_contiguous()).map(|(label, _)| label)
    }

    /// # Errors
    /// If the chunks are not exactly those of one message, in order.
    pub(crate) fn verify(parts: &[Body], last: &Body) -> Result<Self, String> {
        let label = Self::of(last).ok_or("a delivered body has no label")?;
        for (number, chunk) in (0..=u8::MAX).zip(parts.iter().chain([last])) {
            let bytes = chunk.to_contiguous();
            let expected = header(&bytes).map(|(_, filler)| label.chunk(number, filler).to_contiguous());
            if expected != Some(bytes) {
                let (id, chunks) = (label.id, parts.len() + 1);
                return Err(format!(
                    "message {id} did not arrive whole: chunk {number} of {chunks} is not the one sent"
                ));
            }
        }
        Ok(label)
    }
}

/// The label and the length of the filler.
fn header(chunk: &[u8]) -> Option<(Label, u16)> {
    let (id, rest) = chunk.split_first_chunk()?;
    let [attempt, _, low, high] = *rest.first_chunk()?;
    Some((Label { id: MessageId::from_le_bytes(*id), attempt }, u16::from_le_bytes([low, high])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_chunks_of_one_message_in_order_are_whole() {
        let (label, other) = (Label { id: 7, attempt: 1 }, Label { id: 8, attempt: 1 });
        let [first, second, last] = [0, 1, 2].map(|number| label.chunk(number, 20));
        assert_eq!(Label::verify(&[first.clone(), second.clone()], &last), Ok(label));
        let cut = Body::new(second.to_contiguous().slice(..25));
        let wrong = [
            vec![],
            vec![first.clone()],
            vec![second, first.clone()],
            vec![first.clone(), other.chunk(1, 20)],
            vec![first, cut],
        ];
        for parts in wrong {
            assert!(Label::verify(&parts, &last).is_err(), "{parts:?}");
        }
    }
}
