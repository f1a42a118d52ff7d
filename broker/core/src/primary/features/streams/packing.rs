//! Packs the committed messages of streams into chunks, so that memory and checkpoints do not grow with their number.
//!
//! One transaction adds a chunk and removes the blocks that it joins. A block of a quarter of a chunk or more is not worth
//! copying. It stays as it is, and ends the chunk before it.

use std::collections::BTreeSet;

use hashbrown::HashMap;
use understudy_record::stream::{StreamBlock, StreamChange, StreamRecord, pack_chunk};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Message, QueueId, Record, SessionChange, Settled, Stamp};

use super::gathering::{Gathering, RunBlock};
use crate::balance::Departure;
use crate::collections::timers::Timers;
use crate::context::Context;
use crate::effect::Outputs;
use crate::primary::features::loads::Loads;
use crate::queue::Queue;
use crate::state::State;

/// Bounds the work for a chunk of very small messages.
pub(super) const CHUNK_MESSAGES: usize = 4096;

/// Packing waits while this many finished blocks are not committed and written.
const MAX_FINISHED: usize = 64;

/// Copying this many bytes counts as visiting one message.
const BYTES_PER_UNIT: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Packing {
    /// Packing continues after the last finished chunk up to this record.
    inherited_up_to: Index,
    /// Each stream continues once this record is committed.
    gates: Timers<QueueId, Index>,
    runs: HashMap<QueueId, Run>,
    /// Blocks that are in their final form, and still in memory.
    finished: BTreeSet<(Index, QueueId)>,
    gathering: Gathering,
}

/// The offsets `from..to`, which will be the next chunk.
#[derive(Clone, Copy, Debug, Default)]
struct Run {
    from: u64,
    to: u64,
    blocks: usize,
    bytes: u64,
}

/// A block that has no index yet.
pub(crate) struct NewBlock {
    pub(crate) queue: QueueId,
    pub(crate) block: StreamBlock,
    pub(crate) message: Message,
}

impl Run {
    fn at(offset: u64) -> Self {
        Self { from: offset, to: offset, blocks: 0, bytes: 0 }
    }
}

impl Packing {
    pub(crate) fn new(inherited_up_to: Index) -> Self {
        Self { inherited_up_to, ..Self::default() }
    }

    pub(crate) fn watch(&mut self, id: QueueId, gate: Index) {
        if self.gates.get(id).is_none() {
            self.gates.set(id, Some(gate));
        }
    }

    pub(crate) fn is_due(&self, cx: &Context) -> bool {
        self.gates.is_due(cx.committed) && self.finished.len() < MAX_FINISHED && !cx.in_switchover
    }

    pub(crate) fn pop_due(&mut self, cx: &Context) -> Option<QueueId> {
        self.is_due(cx).then(|| self.gates.pop_due(cx.committed))?
    }

    /// Writes the stream's next chunk if it is complete and in memory, or has its blocks read. Adds to `work`.
    pub(crate) fn pack(
        &mut self,
        id: QueueId,
        state: &mut State,
        loads: &Loads,
        work: &mut usize,
        cx: &Context,
        out: &mut Outputs,
    ) {
        let queue = state.queue(id).filter(|queue| !queue.is_held() && !self.gathering.delays(id));
        let Some((queue, blocks)) = queue.and_then(|it| Some((it, self.complete_run(it, work, cx)?))) else { return };
        *work += blocks.len();
        let content = |index: Index| loads.blocks().get(queue, index).or_else(|| self.gathering.get(index));
        let messages: Option<Vec<(StreamBlock, &Message)>> =
            blocks.iter().map(|block| Some((*block, &**content(block.index)?))).collect();
        match (messages, blocks.last()) {
            (Some(messages), Some(last)) => {
                let chunk = pack_chunk(&messages);
                *work += chunk.body.len() / BYTES_PER_UNIT;
                self.note_finished(id, write_chunk(id, &blocks, chunk, state, out));
                self.runs.insert(id, Run::at(last.end()));
                self.watch(id, last.index);
            }
            // The retry of an unreadable block wakes its stream.
            _ if blocks.iter().any(|block| loads.is_unreadable(id, block.index)) => {}
            _ => {
                let describe =
                    |it: &StreamBlock| Some((it.index, queue.entry(it.index)?.bytes(), content(it.index).cloned()));
                let run: Vec<RunBlock> = blocks.iter().filter_map(describe).collect();
                self.gathering.join(id, run);
            }
        }
    }

    /// Continues the reading of blocks. `is_busy`: more streams are about to be packed.
    pub(crate) fn gather(&mut self, is_busy: bool, out: &mut Outputs) {
        if !self.gates.is_due(Index(0)) {
            self.gathering.advance().into_iter().for_each(|id| self.gates.set(id, Some(Index(0))));
        }
        out.loads.extend(self.gathering.next_load(is_busy));
    }

    /// Takes the answer to a load for [`GATHERED`](super::gathering::GATHERED). Returns the blocks that it lacks, each with its
    /// stream.
    pub(crate) fn receive(&mut self, messages: Vec<(Index, Message)>, out: &mut Outputs) -> Vec<(Index, QueueId)> {
        let lacking: Vec<(Index, QueueId)> = self.gathering.receive(messages);
        self.gathering.take_members().into_iter().for_each(|id| self.gates.set(id, Some(Index(0))));
        out.loads.extend(self.gathering.next_load(true));
        lacking
    }

    /// The estimated memory of the blocks that are read for packing.
    pub(crate) fn gathered_bytes(&self) -> u64 {
        self.gathering.bytes()
    }

    pub(crate) fn note_finished(&mut self, id: QueueId, index: Index) {
        self.finished.insert((index, id));
    }

    pub(crate) fn pop_finished(&mut self, up_to: Index) -> Option<(Index, QueueId)> {
        self.finished.first().filter(|(index, _)| *index <= up_to)?;
        self.finished.pop_first()
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.gates.set(id, None);
        self.runs.remove(&id);
    }

    /// Extends the stream's run. Returns its blocks, of which there are at least two, if they make a chunk.
    fn complete_run(&mut self, queue: &Queue, work: &mut usize, cx: &Context) -> Option<Vec<StreamBlock>> {
        let (id, stream, chunk_bytes) = (queue.id, queue.stream()?, queue.rules.stream.as_ref()?.chunk_bytes);
        let small_size = |block: &StreamBlock| {
            let entry =
                queue.entry(block.index).filter(|it| !it.is_large() && is_worth_packing(it.bytes(), chunk_bytes));
            entry.map(|entry| u64::from(entry.bytes()))
        };
        let inherited = || stream.blocks_from(0).rev().filter(|block| block.index <= self.inherited_up_to);
        let after_chunks = || inherited().find(|it| it.is_chunk() && small_size(it).is_none()).map_or(0, |it| it.end());
        let run = self.runs.entry(id).or_insert_with(|| Run::at(after_chunks()));
        if run.from < stream.first_offset() {
            *run = Run::at(stream.first_offset());
        }
        let mut upcoming = stream.blocks_from(run.to).enumerate();
        while run.blocks < 2 || run.bytes < chunk_bytes && run.to - run.from < CHUNK_MESSAGES as u64 {
            let (visited, block) = upcoming.next()?;
            if block.index > cx.committed || visited > CHUNK_MESSAGES {
                self.gates.set(id, Some(block.index));
                return None;
            }
            *work += 1;
            match small_size(&block).filter(|_| block.offset == run.to) {
                Some(bytes) => (run.to, run.blocks, run.bytes) = (block.end(), run.blocks + 1, run.bytes + bytes),
                None if run.blocks >= 2 => break,
                None => {
                    let single = stream.blocks_from(run.from).take_while(|it| it.offset <= block.offset);
                    self.finished.extend(single.map(|it| (it.index, id)));
                    *run = Run::at(block.end());
                }
            }
        }
        Some(stream.blocks_from(run.from).take_while(|block| block.offset < run.to).collect())
    }
}

/// Returns the chunk's index.
fn write_chunk(queue: QueueId, blocks: &[StreamBlock], chunk: Message, state: &mut State, out: &mut Outputs) -> Index {
    let mut dequeued: Vec<_> = blocks.iter().map(|block| block.index).collect();
    if is_broken(Variant::SplitPacking) {
        state.write_dequeue(queue, std::mem::take(&mut dequeued), Departure::Retention, out);
    }
    let (first, last) = (blocks[0], blocks[blocks.len() - 1]);
    let count = (last.end() - first.offset).try_into().expect("a run is limited");
    let block =
        NewBlock { queue, block: StreamBlock::new(Index(0), first.offset, count, last.time_ms), message: chunk };
    state.queue_mut(queue).and_then(Queue::stream_mut).into_iter().for_each(|stream| stream.note_packed(last.end()));
    write_blocks(vec![block], None, vec![Settled { queue, dequeued, requeued: Vec::new() }], state, out)
}

pub(super) fn is_worth_packing(bytes: u32, chunk_bytes: u64) -> bool {
    u64::from(bytes) < chunk_bytes / 4
}

/// Writes one transaction. Returns the index of the first block, which the others follow directly.
pub(crate) fn write_blocks(
    mut blocks: Vec<NewBlock>,
    stamp: Option<Stamp>,
    settled: Vec<Settled>,
    state: &mut State,
    out: &mut Outputs,
) -> Index {
    let staged: u32 = blocks.len().try_into().expect("a batch is limited");
    let first = Index(state.last_index().next().0 + u64::from(staged) + u64::from(stamp.is_some()));
    for (NewBlock { queue, block, .. }, index) in blocks.iter_mut().zip(first.0..) {
        block.index = Index(index);
        state.write(Record::Stream(StreamRecord::staged(*queue, StreamChange::Blocks(vec![*block]))), out);
    }
    stamp.into_iter().for_each(|stamp| _ = state.write(Record::Session(SessionChange::Stamp(stamp)), out));
    for NewBlock { queue, block, message } in blocks {
        assert_eq!(state.write_message(vec![queue], message, true, out), block.index, "no other stamp is armed");
    }
    state.write(Record::Transaction { staged, settled }, out);
    first
}
