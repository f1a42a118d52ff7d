//! A core that applies the committed records one by one, and never a snapshot. It shows the streams wherever the log could be
//! cut, and the replicas must agree with it however they got their state.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use understudy_core::Core;
use understudy_record::version::ClusterVersion;
use understudy_record::{Frame, Position, QueueId, ShortStr, VhostRole};

use super::ledger::Ledger;
use super::{MAX_AGE, MAX_BYTES, Stream};
use crate::network::Place;
use crate::report::Situation;
use crate::world::World;

pub(crate) struct Reference {
    vhost: ShortStr,
    core: Core,
    /// The records of all primaries that it has not applied.
    waiting: BTreeMap<Position, (Frame, Origin)>,
    /// The offsets that primaries have had since the last check.
    written: Vec<(Stream, Range<u64>)>,
    /// After the last record.
    states: [Option<StreamState>; 3],
}

/// When a record was made.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    time: Duration,
    /// By its primary's clock.
    wall_ms: u64,
}

impl Origin {
    pub(super) fn time(self) -> Duration {
        self.time
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StreamState {
    offsets: Range<u64>,
    blocks: u64,
    bytes: u64,
    /// The named reader's next offset.
    stored: u64,
}

impl StreamState {
    /// `None` if the core does not serve the stream.
    fn of(core: &Core, vhost: &ShortStr, stream: Stream) -> Option<Self> {
        let id = served(core, vhost, stream)?;
        let figures = core.stream_figures(id)?;
        let (_, blocks, bytes) = core.backlogs().into_iter().find(|(queue, ..)| *queue == id)?;
        let stored = core.stored_offsets(id).first().map_or(0, |(_, offset)| *offset);
        Some(Self { offsets: figures.first_offset..figures.next_offset, blocks, bytes, stored })
    }

    pub(super) fn offsets(&self) -> &Range<u64> {
        &self.offsets
    }

    /// Without the two bytes of property flags that each block has. Joining chunks saves those.
    fn content_bytes(&self) -> u64 {
        self.bytes - 2 * self.blocks
    }

    pub(super) fn stored(&self) -> u64 {
        self.stored
    }

    /// A move's source continues packing and retention after its last batch, so the target may have to repeat them.
    pub(super) fn undo_after_copy(&mut self, copy: &Self) {
        self.offsets.start = self.offsets.start.min(copy.offsets.start);
        (self.blocks, self.bytes) = (copy.blocks, copy.bytes);
    }

    /// Checks the change that one record or move has made. `arrivals` has the origin of each offset.
    pub(super) fn check_follows(
        &self,
        before: &Self,
        stream: Stream,
        origin: Origin,
        arrivals: &[Origin],
    ) -> Result<(), String> {
        let Range { start, end } = self.offsets;
        let is_due = || match stream {
            Stream::Unlimited => false,
            Stream::BySize => self.bytes >= MAX_BYTES.into(),
            Stream::ByAge => arrivals[before.offsets.start as usize..start as usize]
                .iter()
                .all(|arrival| arrival.wall_ms + MAX_AGE.as_millis() as u64 <= origin.wall_ms),
        };
        let fault = if start < before.offsets.start || end < before.offsets.end || self.stored < before.stored {
            "an offset has decreased"
        } else if start > before.offsets.start && !is_due() {
            "retention has removed messages early"
        } else if self.offsets == before.offsets
            && (self.content_bytes() < before.content_bytes() || self.blocks > before.blocks)
        {
            "packing has lost or duplicated messages"
        } else {
            return Ok(());
        };
        Err(format!("{fault} in {stream:?}: {before:?} became {self:?}"))
    }

    pub(super) fn awaits_retention(&self, stream: Stream) -> bool {
        match stream {
            Stream::Unlimited => false,
            // No block is larger than the limit.
            Stream::BySize => self.bytes > (2 * MAX_BYTES).into(),
            Stream::ByAge => !self.offsets.is_empty(),
        }
    }
}

fn served(core: &Core, vhost: &ShortStr, stream: Stream) -> Option<QueueId> {
    let serves = core.placement(vhost).is_none_or(|it| matches!(it.role, VhostRole::Owned | VhostRole::Sending { .. }));
    core.find_queue(vhost, &stream.queue()).filter(|_| serves)
}

impl Reference {
    pub(crate) fn new(vhost: &'static str) -> Self {
        let mut core = Core::new(0);
        core.set_cluster_version(ClusterVersion::NEWEST.0);
        Self {
            vhost: ShortStr::from_static(vhost),
            core,
            waiting: BTreeMap::new(),
            written: Vec::new(),
            states: Default::default(),
        }
    }

    /// A primary has taken a turn. Its readers see a removal even before its record is written.
    pub(crate) fn note_turn(&mut self, core: &Core) {
        for stream in Stream::ALL {
            let figures = served(core, &self.vhost, stream).and_then(|id| core.stream_figures(id));
            self.written.extend(figures.map(|it| (stream, it.first_offset..it.next_offset)));
        }
    }

    fn states(&self, core: &Core) -> [Option<StreamState>; 3] {
        Stream::ALL.map(|stream| StreamState::of(core, &self.vhost, stream))
    }
}

impl World {
    /// The primary at `place` has made these records.
    pub(crate) fn note_stream_records(&mut self, place: Place, frames: &[Frame]) {
        let (machine, time) = (&self.machines[place.machine], self.schedule.now);
        let Some(reference) = &mut self.stream_reference else { return };
        let origin = Origin { time, wall_ms: machine.wall_ms(time) };
        reference.waiting.extend(frames.iter().map(|frame| (frame.position, (frame.clone(), origin))));
    }

    pub(super) fn check_streams(&mut self, ledger: &mut Ledger) -> Result<(), String> {
        let Some(reference) = &mut self.stream_reference else { return Ok(()) };
        reference.written.drain(..).for_each(|(stream, offsets)| ledger.note_written(stream, &offsets));
        while let Some(position) = self.witness.committed_at(reference.core.last_index().next()) {
            let (frame, origin) =
                reference.waiting.remove(&position).ok_or("no primary has made a committed record")?;
            let record = frame.decode_record().map_err(|error| error.to_string())?;
            reference.core.apply(position.index, &record).map_err(|error| format!("record {position}: {error}"))?;
            let states = reference.states(&reference.core);
            let before = std::mem::replace(&mut reference.states, states);
            for ((stream, before), state) in Stream::ALL.into_iter().zip(before).zip(&reference.states) {
                let Some(state) = state.as_ref().filter(|state| Some(*state) != before.as_ref()) else { continue };
                if before.is_none() {
                    ledger.note_activated(stream, state);
                }
                ledger.note_committed(stream, state, origin).map_err(|why| format!("record {position}: {why}"))?;
                let is_emptied = state.offsets.is_empty() && state.offsets.end > 0;
                self.counts.situations.note(match before {
                    None if is_emptied => Situation::EmptyStreamMoved,
                    Some(it) if it.offsets.start < state.offsets.start => Situation::StreamTrimmed,
                    Some(it) if it.blocks > state.blocks => Situation::ChunkPacked,
                    _ => continue,
                });
            }
        }
        for process in self.machines.iter().filter_map(|machine| machine.process.as_ref()) {
            let core = process.node.core();
            // A snapshot can lack blocks that its last records remove, so the whole log must be applied.
            let status = process.shared.status.borrow();
            let is_committed = status.committed >= core.last_index() && status.last.index == core.last_index();
            if !is_committed || !core.base_complete() || core.last_index() != reference.core.last_index() {
                continue;
            }
            let (found, expected) = (reference.states(core), &reference.states);
            if found != *expected {
                return Err(format!("{} has the streams {found:?}, but its log gives {expected:?}", process.identity));
            }
        }
        Ok(())
    }
}
