//! Reads one set's streams from its reference core after every committed record, and compares its replicas with them.

use std::ops::Range;

use understudy_core::Core;
use understudy_record::ShortStr;

use super::ledger::Ledger;
use super::{MAX_AGE, MAX_BYTES, Stream};
use crate::extra::{Origin, has_committed_state, served_queue};
use crate::report::Situation;
use crate::world::World;

pub(crate) struct StreamWatch {
    vhost: ShortStr,
    /// The offsets that primaries have had since the last check.
    written: Vec<(Stream, Range<u64>)>,
    /// After the last record.
    states: [Option<StreamState>; 3],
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
        let id = served_queue(core, vhost, &stream.queue())?;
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
                .all(|arrival| arrival.wall_ms() + MAX_AGE.as_millis() as u64 <= origin.wall_ms()),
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

impl StreamWatch {
    pub(crate) fn new(vhost: &'static str) -> Self {
        Self { vhost: ShortStr::from_static(vhost), written: Vec::new(), states: Default::default() }
    }

    /// A primary has taken a turn. Its readers see a removal even before its record is written.
    pub(crate) fn note_turn(&mut self, core: &Core) {
        for stream in Stream::ALL {
            let figures = served_queue(core, &self.vhost, &stream.queue()).and_then(|id| core.stream_figures(id));
            self.written.extend(figures.map(|it| (stream, it.first_offset..it.next_offset)));
        }
    }

    fn states(&self, core: &Core) -> [Option<StreamState>; 3] {
        Stream::ALL.map(|stream| StreamState::of(core, &self.vhost, stream))
    }
}

impl World {
    pub(super) fn check_streams(&mut self, ledger: &mut Ledger) -> Result<(), String> {
        let (Some(reference), Some(watch)) = (&mut self.reference, &mut self.stream_watch) else { return Ok(()) };
        watch.written.drain(..).for_each(|(stream, offsets)| ledger.note_written(stream, &offsets));
        while let Some((position, _, origin)) = reference.advance(&self.witness)? {
            let states = watch.states(reference.core());
            let before = std::mem::replace(&mut watch.states, states);
            for ((stream, before), state) in Stream::ALL.into_iter().zip(before).zip(&watch.states) {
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
            let is_applied = process.shared.status.borrow().last.index == core.last_index();
            if !is_applied || !has_committed_state(process) || core.last_index() != reference.core().last_index() {
                continue;
            }
            let (found, expected) = (watch.states(core), &watch.states);
            if found != *expected {
                return Err(format!("{} has the streams {found:?}, but its log gives {expected:?}", process.identity));
            }
        }
        Ok(())
    }
}
