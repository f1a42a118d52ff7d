//! A delivery whose payload stays in the broker's log. The caller reads it piece by piece while it is being sent, so a message
//! that waits for credit or for the session window delays nothing else.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use understudy_protocol::Delivery;
use understudy_record::Body;

use crate::message::Wrapping;
use crate::message::body_scan::BodyScan;

/// Stands for a payload that the caller reads on demand. Clones are equal.
#[derive(Clone, Debug)]
pub struct StoredBody {
    size: Arc<usize>,
}

pub(super) struct Download {
    body: StoredBody,
    /// Where the next piece starts.
    offset: usize,
    /// What has not been passed on yet.
    wrapping: Wrapping,
    /// Set until it is known whether the payload is the encoded body that it claims to be, with the wrapping if it is not. A
    /// body of one section needs only its first piece for that.
    check: Option<(BodyScan, Wrapping)>,
}

impl StoredBody {
    /// `size` must not be 0.
    pub fn new(size: usize) -> Self {
        Self { size: Arc::new(size) }
    }

    /// Whether there is another clone. The translator drops its own when the delivery has been sent or released.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.size) > 1
    }
}

impl PartialEq for StoredBody {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.size, &other.size)
    }
}

impl Download {
    /// Also returns the start of the message, which includes its header. A delivery must have a frame once it has its ID.
    pub(super) fn begin(delivery: &Delivery, is_from_stream: bool, body: StoredBody) -> (Self, Bytes) {
        let [mut wrapping, mut plain] =
            [true, false].map(|is_encoded| Wrapping::of_stored(delivery, is_from_stream, *body.size, is_encoded));
        let common: usize = wrapping.head.iter().zip(&plain.head).take_while(|(one, other)| one == other).count();
        let start: Bytes = wrapping.head.split_to(common);
        plain.head.advance(common);
        let check = (plain != wrapping).then(|| (BodyScan::default(), plain));
        (Self { body, offset: 0, wrapping, check }, start)
    }

    /// The size of the message after its start, before any piece has been added.
    pub(super) fn bytes(&self) -> usize {
        self.wrapping.head.len() + *self.body.size + self.wrapping.footer.len()
    }

    pub(super) fn wanted(&self) -> (&StoredBody, usize) {
        (&self.body, self.offset)
    }

    /// Takes the wanted piece, and appends what can be sent. Returns whether the message is complete.
    pub(super) fn add(&mut self, piece: &Body, message: &mut VecDeque<Bytes>) -> bool {
        let (size, is_first): (usize, bool) = (*self.body.size, self.offset == 0);
        self.offset += piece.len();
        if let Some((mut scan, plain)) = self.check.take() {
            piece.pieces().for_each(|bytes| scan.feed(bytes, |_| ()));
            if !scan.is_over() && scan.announced_bytes() < size && self.offset < size {
                self.check = Some((scan, plain));
                return false;
            }
            if scan.announced_bytes() != size {
                self.wrapping = plain;
            }
            if !is_first {
                self.offset = 0;
                return false;
            }
        }
        let is_complete: bool = self.offset >= size;
        let (head, footer) = (std::mem::take(&mut self.wrapping.head), is_complete.then_some(&self.wrapping.footer));
        message.extend([&head].into_iter().chain(piece.pieces()).chain(footer).filter(|it| !it.is_empty()).cloned());
        is_complete
    }
}
