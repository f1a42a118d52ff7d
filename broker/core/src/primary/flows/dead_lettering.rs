//! Writes pending dead letters. A message and its letter change places in one transaction, so neither a failover nor a restart
//! leaves both or neither. Delayed messages are released in the same way, as the letters of an internal queue.

use std::collections::BTreeSet;

use understudy_record::{Body, DeathReason as Reason, Index, QueueId, Record, Rejection};

use crate::balance::Departure;
use crate::bounds::{
    DEAD_LETTER_RETRY_INTERVAL, DEAD_LETTERS_PER_TURN, MAX_DEAD_LETTERS_PER_STEP, MAX_UNCOMMITTED_DEAD_LETTERS_BYTES,
};
use crate::context::DiskLevel;
use crate::effect::{Outputs, PartLoad};
use crate::primary::Primary;
use crate::primary::features::dead_letters::PendingLetters;
use crate::primary::features::router::{Obstacle, Router, Routing};
use crate::primary::records::Settling;
use crate::queue::entry::message_bytes;
use crate::queue::image::REJECTIONS_PER_PIECE;
use crate::routing::batch::{RoutedMessage, RoutingBatch};

/// The entries of this many messages take about as much memory as their empty queue.
const NEARLY_EMPTY: usize = 64;

/// The next action for a queue's first pending message.
enum Next {
    /// It was routed, with this many `CC` and `BCC` keys.
    Routed(Routing, usize),
    /// It has left its queue in another way.
    Gone,
    /// It has to be read from the log.
    Stored,
    /// Its parts have to be copied.
    Large,
}

/// What a letter may wait for.
#[derive(Clone, Copy)]
enum Patience {
    None,
    ForDisk { and_memory: bool },
}

/// The messages of one turn that leave their queue, and the letters that replace them.
#[derive(Default)]
struct Replacement {
    gone: Vec<(Index, Departure)>,
    letters: Vec<RoutedMessage>,
    bytes: u64,
    /// Messages whose letters cannot be forwarded now.
    blocked: Vec<(Index, Reason, Obstacle)>,
}

impl Primary {
    pub(crate) fn handle_part_loaded(&mut self, load: PartLoad, body: Body, out: &mut Outputs) {
        if self.dead_letters.wants_part(load) {
            self.dead_letters.note_copied(load, self.state.write(Record::Part { body }, out));
        } else if self.moves.wants_part(load) {
            let index = self.state.write(Record::Part { body }, out);
            self.dead_letters.note_written(index, load.part.bytes.into());
            self.moves.note_copied(load, index);
        }
    }

    pub(crate) fn note_unreadable_part(&mut self, load: PartLoad) {
        if self.dead_letters.wants_part(load) {
            self.loads.note_unreadable(load.queue, load.part.index, &self.cx);
            self.dead_letters.wake(load.queue);
        }
        self.moves.note_unreadable_part(load);
    }

    /// Does one step's share. Returns whether more could be written at once.
    pub(super) fn write_dead_letters(&mut self, out: &mut Outputs) -> bool {
        let more_retries = self.retries.start_due(&self.state, &mut self.dead_letters, self.cx.time.steady);
        let (mut work, mut waiting) = (MAX_DEAD_LETTERS_PER_STEP, BTreeSet::new());
        while work > 0
            && let Some(id) = self.dead_letters.pop_runnable()
        {
            let is_full = self.state.queue(id).is_some_and(|queue| self.shares.is_full(queue.vhost, &self.cx));
            work -= self
                .write_turn(id, DEAD_LETTERS_PER_TURN.min(work), Patience::ForDisk { and_memory: is_full }, out)
                .clamp(1, work);
            self.note_growth();
            waiting.extend((self.dead_letters.is_postponed(id) || self.loads.will_retry(id)).then_some(id));
        }
        if !waiting.is_empty() {
            self.write_rejections(&waiting, out);
        }
        let finished = self.dead_letters.finish_rejections();
        if !finished.is_empty() {
            finished.into_iter().for_each(|origin| self.release_replies(origin, out));
            self.closes.resume(|origin| self.dead_letters.gate_of(origin, &self.state));
        }
        more_retries || self.dead_letters.has_runnable()
    }

    /// Logs the rejections whose letters wait for room or for a repair. A session would otherwise get no report of its progress,
    /// and stop before the acknowledgements that make the room.
    fn write_rejections(&mut self, queues: &BTreeSet<QueueId>, out: &mut Outputs) {
        let mut rejections: Vec<Rejection> = self.dead_letters.release_rejections(queues);
        rejections.retain(|it| self.state.queue(it.queue).is_some_and(|queue| queue.needs_rejection(it.message)));
        for rejections in rejections.chunks(REJECTIONS_PER_PIECE) {
            self.write_transaction(Vec::new(), Vec::new(), rejections.to_vec(), Vec::new(), out);
        }
    }

    /// Gives a queue that is about to be deleted one turn at once, which writes the letters that are small and in memory.
    pub(in crate::primary) fn write_last_letters(&mut self, id: QueueId, out: &mut Outputs) {
        let done = self.write_turn(id, DEAD_LETTERS_PER_TURN, Patience::None, out);
        self.state.work().add(done);
    }

    /// Returns how much of `share` it used.
    fn write_turn(&mut self, id: QueueId, share: usize, patience: Patience, out: &mut Outputs) -> usize {
        let Some(mut pending) = self.dead_letters.take(id) else { return 0 };
        let (done, continues) = self.write_letters(id, &mut pending, share, patience, out);
        let first = pending.first();
        if first.is_some() {
            self.dead_letters.put_back(id, pending);
        } else if let Some(queue) = self.state.queue(id) {
            if self.expiries.is_watching(id) {
                self.expiries.watch(queue);
            }
            self.unused.resume(queue, &self.dead_letters, &self.cx);
            self.delete_drained_exchange(id, out);
        }
        if continues {
            self.dead_letters.wake(id);
            return done;
        }
        if let Some((index, _)) = first.filter(|(index, _)| *index > self.cx.committed) {
            self.loads.wait_for_commit(id, index);
        }
        self.load(id, out);
        done
    }

    /// Returns the work done, which is at least one per message, and whether more could be done at once.
    fn write_letters(
        &mut self,
        id: QueueId,
        pending: &mut PendingLetters,
        share: usize,
        patience: Patience,
        out: &mut Outputs,
    ) -> (usize, bool) {
        let (mut turn, mut done) = (Replacement::default(), 0);
        let batch = RoutingBatch::at(self.cx.time.wall_ms);
        let continues = loop {
            let Some((index, reason)) = pending.first() else { break false };
            if done >= share || self.dead_letters.is_throttled() || turn.bytes >= MAX_UNCOMMITTED_DEAD_LETTERS_BYTES {
                break true;
            }
            let work_before = self.state.work().units();
            if let Patience::ForDisk { and_memory } = patience
                && (self.letter_needs_disk(id, pending, turn.bytes)
                    || self.letter_adds_backlog(id, pending, and_memory))
            {
                done += self.state.work().units() - work_before;
                self.dead_letters.postpone(id);
                break false;
            }
            match self.route_first(id, index, reason, pending, &batch) {
                Next::Routed(Ok(routed), more_keys) => {
                    done += more_keys.max(self.state.work().units() - work_before) + routed.len().saturating_sub(1);
                    turn.bytes += routed.iter().map(weight).sum::<u64>();
                    let departure = self.state.queue(id).map(|queue| Router::departure(queue, reason, &routed, &batch));
                    turn.gone.extend(departure.map(|departure| (index, departure)));
                    turn.letters.extend(routed);
                }
                Next::Routed(Err(obstacle), more_keys) => {
                    done += more_keys.max(self.state.work().units() - work_before);
                    turn.blocked.push((index, reason, obstacle));
                }
                Next::Gone => {}
                Next::Stored => break false,
                // A large message is written by itself, in the next turn if this one has letters.
                Next::Large => break !turn.gone.is_empty() || self.write_large_letter(id, pending, out).is_some(),
            }
            done += 1;
            self.state.write_discard(pending.pop_first().as_ref(), out);
        };
        self.write_replacement(id, turn, &batch, out);
        (done, continues)
    }

    /// Whether the first letter would add to a backlog in a critical disk alarm or, if memory is short, replace its message's entry
    /// with several. If its targets are nearly empty it does not count, because the letters that fill a virtual host or keep a
    /// segment could otherwise never drain.
    fn letter_adds_backlog(&self, id: QueueId, pending: &PendingLetters, lacks_memory: bool) -> bool {
        let lacks_disk: bool = self.cx.disk_level == DiskLevel::Critical && !pending.is_copying();
        if !lacks_disk && !lacks_memory {
            return false;
        }
        let route = || {
            let (queue, (index, reason), router) = (self.state.queue(id)?, pending.first()?, self.router());
            let entry = queue.entry(index).filter(|_| router.route_without_exchange(queue, index, reason).is_none())?;
            let letter = router.letter_at(queue, index, pending.message(index, entry)?, reason);
            // A batch of its own, so that no exchange remembers the key of a letter that is not written.
            router.route_letter(queue, index, letter, &RoutingBatch::at(self.cx.time.wall_ms)).ok()
        };
        let targets: Vec<QueueId> = route().into_iter().flatten().flat_map(|routed| routed.targets).collect();
        let has_backlog = |id: &QueueId| self.state.queue(*id).is_some_and(|queue| queue.len() >= NEARLY_EMPTY);
        (lacks_disk || targets.len() > 1) && targets.iter().any(has_backlog)
    }

    fn route_first(
        &self,
        id: QueueId,
        index: Index,
        reason: Reason,
        pending: &PendingLetters,
        batch: &RoutingBatch,
    ) -> Next {
        let Some(queue) = self.state.queue(id) else { return Next::Gone };
        let (Some(entry), router) = (queue.entry(index), self.router()) else { return Next::Gone };
        if let Some(routing) = router.route_without_exchange(queue, index, reason) {
            return Next::Routed(routing, 0);
        }
        let Some(message) = pending.message(index, entry) else { return Next::Stored };
        if entry.is_large() {
            // Its parts can be read from the log only after the commit.
            return if index > self.cx.committed { Next::Stored } else { Next::Large };
        }
        if queue.keys.is_some() {
            batch.leave(id, index);
        }
        let letter = router.letter_at(queue, index, message, reason);
        let more_keys = letter.more_keys.len();
        Next::Routed(router.route_letter(queue, index, letter, batch), more_keys)
    }

    /// Writes the letter of the first pending message, which is large. `None` while its parts are being copied.
    fn write_large_letter(&mut self, id: QueueId, pending: &mut PendingLetters, out: &mut Outputs) -> Option<()> {
        let (queue, (index, reason)) = (self.state.queue(id)?, pending.first()?);
        let parts = self.state.parts().of(index)?.clone();
        let mut letter = self.router().letter_at(queue, index, pending.message(index, queue.entry(index)?)?, reason);
        // Routed at its full size, so that nothing is copied for a target that has no room for all of it.
        letter.message.parts = Some(parts.clone());
        let batch = RoutingBatch::at(self.cx.time.wall_ms);
        batch.leave(id, index);
        let routing = self.router().route_letter(queue, index, letter, &batch);
        let departure = Router::departure(queue, reason, routing.as_deref().unwrap_or_default(), &batch);
        let is_wanted = routing.as_ref().is_ok_and(|routed| !routed.is_empty());
        if is_wanted && !pending.copy_parts(id, parts, out) {
            return None;
        }
        let copied = pending.pop_first();
        self.state.write_discard(copied.as_ref().filter(|_| !is_wanted), out);
        let turn = match routing {
            Ok(mut letters) => {
                letters.iter_mut().for_each(|letter| letter.message.parts = copied.clone());
                let bytes = letters.iter().map(|letter| letter.message.body.len() as u64).sum();
                Replacement { gone: vec![(index, departure)], letters, bytes, blocked: Vec::new() }
            }
            Err(obstacle) => Replacement { blocked: vec![(index, reason, obstacle)], ..Replacement::default() },
        };
        self.write_replacement(id, turn, &batch, out);
        Some(())
    }

    fn write_replacement(&mut self, id: QueueId, turn: Replacement, batch: &RoutingBatch, out: &mut Outputs) {
        let Replacement { gone, letters, bytes, blocked } = turn;
        self.state.write_seen(batch.orphans(), true, out);
        self.warnings.report_dropped(batch, &self.state, &self.cx);
        if !gone.is_empty() {
            self.retries.forget(id, gone.iter().map(|(index, _)| *index));
            let settling: Settling = Settling { removed: gone, ..Settling::new(id) };
            self.report_losses(&settling);
            if letters.is_empty() {
                self.state.write_removed(id, &settling.removed, out);
            } else {
                self.write_transaction(letters, vec![settling], Vec::new(), Vec::new(), out);
            }
            self.dead_letters.note_written(self.state.last_index(), bytes);
        }
        self.retain_letters(id, blocked, out);
    }

    /// Notes the time and warns, if some of the messages leave without reaching the queue that their rules meant.
    pub(in crate::primary) fn report_losses(&mut self, settling: &Settling) {
        if settling.removed.iter().any(|(_, departure)| departure.is_loss()) {
            self.state.queue_mut(settling.queue).into_iter().for_each(|queue| queue.note_loss(self.cx.time.wall_ms));
            self.warnings.report_lost(settling.queue, &self.state, &self.cx);
        }
    }

    /// Keeps the dead letters that cannot be forwarded now, and schedules their retry.
    fn retain_letters(&mut self, id: QueueId, blocked: Vec<(Index, Reason, Obstacle)>, out: &mut Outputs) {
        let (Some(queue), Some(&(.., obstacle))) = (self.state.queue(id), blocked.last()) else { return };
        let new = blocked.iter().copied().filter(|(index, ..)| queue.retained.reason(*index).is_none());
        let messages: Vec<_> = new.map(|(index, reason, _)| (index, reason)).collect();
        if !messages.is_empty() {
            self.state.write(Record::Retain { queue: id, messages }, out);
        }
        let obstacles = blocked.into_iter().map(|(index, _, obstacle)| (index, obstacle));
        self.retries.schedule(id, obstacles, self.cx.time.steady + DEAD_LETTER_RETRY_INTERVAL);
        self.warnings.report_retained(id, obstacle, &self.state, &self.cx);
    }
}

/// What a letter counts for until it is committed. Each queue after the first counts as 256 bytes, which bounds the work that one
/// commit gives the backups.
fn weight(letter: &RoutedMessage) -> u64 {
    u64::from(message_bytes(&letter.message)) + 256 * letter.targets.len().saturating_sub(1) as u64
}
