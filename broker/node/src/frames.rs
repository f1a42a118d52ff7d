//! Allocation for new frames, and the version checks on frames that are sent or received.

use bytes::BytesMut;
use understudy_record::Frame;
use understudy_record::version::ClusterVersion;
use understudy_replication::PrimaryMessage;

use crate::UpstreamEvent;

/// The arena for the small parts of frames grows by this much at a time.
pub(crate) const ARENA_BYTES: usize = 256 << 10;
const ARENA_RESERVE_BYTES: usize = 1 << 10;

/// Makes room for the next frame, so that many frames share one allocation.
pub(crate) fn reserve_arena(arena: &mut BytesMut) {
    if arena.capacity() < ARENA_RESERVE_BYTES {
        arena.reserve(ARENA_BYTES);
    }
}

/// Panics on a frame that another replica, or this replica's next build, might be unable to read.
pub(crate) fn check_writable(frames: &[Frame], version: ClusterVersion) {
    for frame in frames {
        let since = frame.since();
        assert!(
            since.is_some_and(|since| since <= version),
            "{:?} {} is of version {since:?}, the cluster is at {version:?}",
            frame.kind,
            frame.position
        );
    }
}

/// Describes the first frame that this build cannot read. It must reach neither the journal nor the state.
pub(crate) fn unknown_kind(event: &UpstreamEvent) -> Option<String> {
    let frames = match event {
        UpstreamEvent::Message(PrimaryMessage::Records(records)) => &records.frames,
        UpstreamEvent::Message(PrimaryMessage::Base(base)) => &base.frames,
        UpstreamEvent::Backlog(backlog, _) => &backlog.frames,
        _ => return None,
    };
    let unknown = frames.iter().find(|frame| frame.since().is_none())?;
    let position = unknown.position;
    Some(format!("the primary sends a record at {position} of a kind that this build does not know: upgrade it"))
}

#[cfg(test)]
mod tests {
    use understudy_record::{Epoch, FRAME_HEADER_BYTES, Index, Position, Record, Rope};
    use understudy_replication::Records;

    use super::*;

    fn frame() -> Frame {
        let record = Record::Discard { parts: vec![Index(3)] };
        Frame::record(Position::new(Epoch(2), Index(7)), Index(0), &record, &mut BytesMut::new())
    }

    /// The frame with an unknown tag, as a newer primary would send it.
    fn of_unknown_kind(frame: &Frame) -> Frame {
        let mut bytes = frame.pieces().fold(Vec::new(), |all, piece| [&all[..], piece].concat());
        bytes[FRAME_HEADER_BYTES] = 254;
        let checksum = crc32c::crc32c(&bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        let mut rope = Rope::default();
        rope.push(bytes.into());
        Frame::take(&mut rope).unwrap().unwrap()
    }

    fn records(frames: Vec<Frame>) -> UpstreamEvent {
        UpstreamEvent::Message(PrimaryMessage::Records(Records { epoch: Epoch(2), committed: Index(0), frames }))
    }

    #[test]
    fn a_record_of_an_unknown_kind_is_seen_before_anything_is_done_with_it() {
        assert_eq!(unknown_kind(&records(vec![frame()])), None);
        let error = unknown_kind(&records(vec![frame(), of_unknown_kind(&frame())]));
        let expected = "the primary sends a record at 2:7 of a kind that this build does not know: upgrade it";
        assert_eq!(error.as_deref(), Some(expected));
    }

    #[test]
    fn what_the_cluster_knows_may_be_written() {
        check_writable(&[frame()], ClusterVersion::FIRST);
    }

    #[test]
    #[should_panic(expected = "the cluster is at ClusterVersion(1)")]
    fn what_it_does_not_know_is_never_written() {
        check_writable(&[of_unknown_kind(&frame())], ClusterVersion::FIRST);
    }
}
