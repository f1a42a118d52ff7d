//! The runs in which the standby copies only some queues, and the state that it must then have.

use std::collections::BTreeSet;

use understudy_core::{Core, DEFAULT_VHOST, QueueFilter};
use understudy_record::{Frame, QueueId, Record, ShortStr};

/// Each separates the two work queues and the streams, which share messages, and the queues that dead-letter from their targets.
const PATTERNS: [&str; 2] = [
    "^(work-0|pile|dead|inbox|due|ring|once-in-queue|stream-by-.*|xa-plain)$",
    "^(?!(work-0|dead|inbox|ring|once-in-queue|stream-by-.*|xa-plain)$)",
];

/// Half of the runs have a filter.
pub(super) fn filter_of(seed: u64) -> Option<QueueFilter> {
    let pattern = PATTERNS.get((seed % 4) as usize)?;
    Some(QueueFilter::new(pattern, "").expect("the patterns are valid"))
}

/// Whether the filter may have rewritten the frame, so that it differs from the committed one.
pub(super) fn may_be_rewritten(frame: &Frame) -> bool {
    matches!(
        frame.decode_record(),
        Ok(Record::Publish { .. }
            | Record::Staged { .. }
            | Record::Discard { .. }
            | Record::Branch(_)
            | Record::Withheld
            | Record::TransactionWithRejections { .. })
    )
}

/// Both have applied the same records. The standby must have the primary's state, without the messages of other queues.
///
/// Only the queues `permanent` are never deleted. Any other may hold messages that were sent during a deletion that a failover undid.
pub(super) fn check_state(
    filter: &QueueFilter,
    permanent: &[&'static str],
    standby: &Core,
    primary: &Core,
) -> Result<(), String> {
    let queues = primary.queues().into_iter().map(|(queue, ..)| queue);
    let others: BTreeSet<QueueId> = queues.filter(|queue| primary.is_chosen(filter, *queue) == Some(false)).collect();
    let vhost = ShortStr::from_static(DEFAULT_VHOST);
    let permanent = permanent.iter().filter_map(|name| primary.find_queue(&vhost, &ShortStr::from_static(name)));
    let mut ignored = &others - &permanent.collect();
    // The text has a line even for a stream that has never had a message.
    ignored.extend(others.iter().filter(|id| {
        standby.stream_figures(**id).is_some_and(|it| it.next_offset == 0)
            && standby.queue_figures(**id).is_some_and(|it| it.bytes == 0)
    }));
    let (found, expected) = (standby.replicated_text_without(&ignored), primary.replicated_text_without(&others));
    if found == expected {
        return Ok(());
    }
    let difference = found.lines().zip(expected.lines()).find(|(found, expected)| found != expected);
    Err(format!("the standby does not have the state of its chosen queues; (found, expected): {difference:?}"))
}
