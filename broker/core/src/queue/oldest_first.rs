//! Visits the messages of several queues in the order of the log.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use understudy_record::Index;

/// A message with all its queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SharedMessage {
    pub(crate) index: Index,
    pub(crate) bytes: u32,
    pub(crate) queues: usize,
}

/// Each source yields the ascending indexes and the sizes of one queue's messages.
pub(crate) fn oldest_first<I: Iterator<Item = (Index, u32)>>(
    mut sources: Vec<I>,
) -> impl Iterator<Item = SharedMessage> {
    let first = |(at, source): (usize, &mut I)| Some(Reverse((source.next()?, at)));
    let mut heads: BinaryHeap<Reverse<((Index, u32), usize)>> =
        sources.iter_mut().enumerate().filter_map(first).collect();
    std::iter::from_fn(move || {
        let Reverse(((index, _), _)) = *heads.peek()?;
        let mut message = SharedMessage { index, bytes: 0, queues: 0 };
        while let Some(mut head) = heads.peek_mut().filter(|head| head.0.0.0 == index) {
            let Reverse(((_, bytes), at)) = *head;
            (message.bytes, message.queues) = (message.bytes.max(bytes), message.queues + 1);
            match sources[at].next() {
                Some(next) => *head = Reverse((next, at)),
                None => _ = PeekMut::pop(head),
            }
        }
        Some(message)
    })
}
