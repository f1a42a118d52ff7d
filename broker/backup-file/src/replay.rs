//! Reads a file to its end and applies every frame to a state, as a broker would.

use std::io::Read;

use understudy_core::{Core, Holding};
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{BasePiece, Epoch, Frame, FrameKind, Index, Position, Rope};

use crate::blocks::{Block, Reader};
use crate::{Error, Trailer};

/// What a valid file contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub trailer: Trailer,
    pub file_bytes: u64,
    pub vhosts: u64,
    pub queues: u64,
    /// A message in several queues counts once for each.
    pub messages: u64,
    /// Bodies and properties, each message once.
    pub message_bytes: u64,
}

/// A [`Summary`], and the cluster's place in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    pub summary: Summary,
    /// What the cluster has stored about its group, as JSON. `None` outside a group.
    pub group: Option<String>,
    pub vhosts: Vec<Holding>,
}

/// Checks every checksum, and that the contents form a complete state. It keeps the queues' entries in memory, but no bodies.
/// `progress` receives the number of bytes read.
///
/// # Errors
/// If the file cannot be restored, with the reason.
pub fn verify(input: impl Read, progress: &mut dyn FnMut(u64)) -> Result<Summary, Error> {
    inspect(input, progress).map(|contents| contents.summary)
}

/// Like [`verify`], with more detail.
///
/// # Errors
/// If the file cannot be restored, with the reason.
pub fn inspect(input: impl Read, progress: &mut dyn FnMut(u64)) -> Result<Contents, Error> {
    replay(input, progress, &mut |_| Ok(()))
}

/// `store` receives the frames that have passed the checks, in order.
pub(crate) fn replay(
    input: impl Read,
    progress: &mut dyn FnMut(u64),
    store: &mut dyn FnMut(&[Frame]) -> Result<(), Error>,
) -> Result<Contents, Error> {
    let mut reader = Reader::open(input)?;
    let (mut state, mut bytes) = (State { core: Core::new(0), last: None, floor: None }, Rope::default());
    let trailer = loop {
        match reader.next()? {
            Block::Frames(payload) => bytes.push(payload),
            Block::Trailer(trailer) => break trailer,
        }
        let mut frames = Vec::new();
        while let Some(frame) = Frame::take(&mut bytes).map_err(|error| reader.damaged(error))? {
            if frame.since().is_none() {
                return Err(Error::Newer(format!("a record of an unknown kind at {}", frame.position)));
            }
            state.apply(&frame).map_err(|reason| reader.damaged(reason))?;
            frames.push(frame);
        }
        store(&frames)?;
        progress(reader.position());
    };
    if !VersionRange::readable(ClusterVersion::NEWEST).contains(ClusterVersion(trailer.cluster_version)) {
        return Err(Error::Newer(format!("cluster version {}", trailer.cluster_version)));
    }
    let end = Position::new(Epoch(trailer.epoch), Index(trailer.index));
    if !bytes.is_empty() || state.last != Some(end) || state.floor.is_none_or(|floor| floor > end.index) {
        return Err(reader.damaged(format!("its contents do not form a complete state at {end}")));
    }
    state.core.update_stats();
    let stats = state.core.stats();
    let streams = state.core.queue_ids(None).into_iter().filter_map(|id| state.core.stream_figures(id));
    let in_streams = streams.map(|it| it.next_offset.saturating_sub(it.first_offset));
    let summary = Summary {
        trailer,
        file_bytes: reader.position(),
        vhosts: state.core.vhost_names().len() as u64,
        queues: stats.queues as u64,
        messages: in_streams.fold(stats.messages_ready as u64, u64::saturating_add),
        message_bytes: stats.message_bytes,
    };
    Ok(Contents { summary, group: state.core.group().map(str::to_owned), vhosts: state.core.holdings() })
}

struct State {
    core: Core,
    /// Set from the start of the snapshot.
    last: Option<Position>,
    /// Set from its end.
    floor: Option<Index>,
}

impl State {
    fn apply(&mut self, frame: &Frame) -> Result<(), Box<dyn std::error::Error>> {
        match frame.kind {
            FrameKind::Base => {
                let piece = frame.decode_base()?;
                match (&piece, self.last, self.floor) {
                    (BasePiece::Start { sync_point, .. }, None, _) => self.last = Some(*sync_point),
                    (BasePiece::Start { .. }, ..) | (_, None, _) | (.., Some(_)) => {
                        return Err("a piece of the snapshot is out of order".into());
                    }
                    (BasePiece::End { floor }, ..) => self.floor = Some(*floor),
                    _ => {}
                }
                self.core.apply_base(piece)?;
            }
            FrameKind::Record => {
                if self.last.replace(frame.position).is_none_or(|last| last.epoch > frame.position.epoch) {
                    return Err(format!("record {} is out of order", frame.position).into());
                }
                self.core.apply(frame.position.index, &frame.decode_record()?)?;
            }
        }
        self.core.free_deleted();
        self.core.take_difference().map_or(Ok(()), |divergence| Err(divergence.to_string().into()))
    }
}
