//! [`Scenario::Moves`](crate::Scenario): an administrator moves and redrives messages while primaries fail.
//!
//! Messages are published to [`HOME`], expire there and are dead-lettered to [`DEAD`]. Only moves take them out of [`DEAD`] and
//! [`SPARE`], and nothing consumes them. After each move, the selected messages must have left the source or been reported as
//! skipped, and all others must still be there. At the end, every confirmed message must be in exactly one queue, with its whole
//! body. The standard clients run too, on their own queues.

mod client;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::Rng;
use rand::seq::IndexedRandom;
use tokio::sync::oneshot::{self, error::TryRecvError};
use understudy_core::{
    Account, BrowsedMessage, Core, DEFAULT_VHOST, MAX_BROWSED_MESSAGES, MessageState, MoveCursor, MoveOutcome,
    MoveRefusal, MoveRequest, MoveSelection, MoveTarget,
};
use understudy_node::{ControlEvent, Event, read_messages, read_part};
use understudy_record::{Epoch, Frame, Index, QueueId, Record, ShortStr};

use self::client::Client;
use crate::bodies::Label;
use crate::ledger::MessageId;
use crate::machine::Process;
use crate::network::Place;
use crate::report::Situation;
use crate::world::{ForProcess, Happening, World};

const HOME: &str = "moves.home";
const DEAD: &str = "moves.dead";
/// It has a length limit, so that some moves meet a full queue.
const SPARE: &str = "moves.spare";
const QUEUES: [&str; 3] = [DEAD, SPARE, HOME];

/// The share of batches that the primary dies in the middle of sending: a few in a run.
const TORN_SHARE: f64 = 0.03;

#[derive(Default)]
pub(crate) struct Mover {
    client: Client,
    current: Option<Move>,
    phase: Phase,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Working,
    /// The current move is completed, and nothing new begins.
    Finishing,
    /// The messages are counted, and the queues are being deleted.
    Deleting,
}

struct Move {
    source: &'static str,
    queue: QueueId,
    target: MoveTarget,
    state: State,
    /// The primary that fixed the selection.
    selected_on: Place,
    /// From the Lease at that time.
    continuous_since: Epoch,
    /// The end of the log at that time. No later message may move.
    last_index: Index,
    /// Selected, and not reported as skipped.
    must_leave: BTreeSet<Index>,
    must_stay: BTreeSet<Index>,
}

enum State {
    /// The cursor is `None` in the first request.
    Asked {
        at: Place,
        cursor: Option<MoveCursor>,
        reply: oneshot::Receiver<Result<MoveOutcome, String>>,
    },
    Next(MoveCursor),
    Complete,
}

impl World {
    pub(crate) fn mover_step(&mut self) -> Result<(), String> {
        let pause = Duration::from_micros(self.rng.random_range(500..8_000));
        self.schedule.after(pause, Happening::Mover);
        self.mover.client.read_confirms()?;
        let Some(place) = self.responsive_primary() else { return Ok(()) };
        if self.rng.random_bool(0.05)
            && let Some(process) = self.process_at(place).filter(|process| !process.node.has_work())
        {
            process.node.core().assert_consistent();
        }
        match self.mover.phase {
            Phase::Deleting => return self.delete_mover_queues(place),
            Phase::Working if self.rng.random_bool(0.1) => return self.act_as_mover_client(place),
            Phase::Working | Phase::Finishing => {}
        }
        match self.mover.current.take() {
            Some(current) => self.continue_move(place, current),
            None if self.mover.phase == Phase::Working => self.begin_move(place),
            None => Ok(()),
        }
    }

    /// The primary has written `record` as part of `frames`.
    pub(crate) fn check_move_record(&mut self, place: Place, frames: &[Frame], record: &Record) -> Result<(), String> {
        let Some(current) = &self.mover.current else { return Ok(()) };
        let moved = match record {
            Record::Transaction { settled, .. } => {
                settled.iter().find(|it| it.queue == current.queue).map(|it| &it.dequeued)
            }
            Record::Dequeue { queue, messages } => (*queue == current.queue).then_some(messages),
            _ => None,
        };
        // A former primary may still work on a request of an earlier move. It cannot commit it.
        let is_asked = matches!(current.state, State::Asked { at, .. } if at == place);
        let Some(moved) = moved.filter(|_| is_asked) else { return Ok(()) };
        if let Some(index) = moved.iter().find(|it| **it > current.last_index || current.must_stay.contains(it)) {
            return Err(format!("message {index} of {} was moved, but not selected", current.source));
        }
        let may_kill = !self.is_calm && !self.plan.faults.is_empty() && self.may_end(place.machine);
        if may_kill && self.rng.random_bool(TORN_SHARE) {
            self.last_to_send = frames.choose(&mut self.rng).map(|frame| frame.position.index);
            self.counts.situations.note(Situation::TornMove);
        }
        Ok(())
    }

    pub(crate) fn finish_moves(&mut self) {
        self.mover.phase = Phase::Finishing;
    }

    /// No move is in progress, and the primary's whole log is committed and can be read.
    pub(crate) fn are_moves_finished(&self) -> bool {
        let is_quiet = |process: &Process| {
            let core = process.node.core();
            core.confirmable() == core.last_index() && process.reader.last().index == core.last_index()
        };
        let process = self.responsive_primary().and_then(|place| self.machines[place.machine].process.as_ref());
        self.mover.current.is_none() && process.is_some_and(is_quiet)
    }

    /// Call it when [`Self::are_moves_finished`]. The queues are deleted afterwards.
    pub(crate) fn count_moved_messages(&mut self) -> Result<(), String> {
        self.mover.phase = Phase::Deleting;
        let process = self.responsive_primary().and_then(|place| self.process_at(place)).ok_or("no primary")?;
        let mut places: BTreeMap<MessageId, &str> = BTreeMap::new();
        for queue in QUEUES {
            for message in browse(process.node.core(), queue).unwrap_or_default() {
                let id = read_whole(process, message)?;
                if let Some(other) = places.insert(id, queue) {
                    return Err(format!("moved message {id} exists twice: in {other} and in {queue}"));
                }
            }
        }
        let lost = self.mover.client.confirmed().find(|id| !places.contains_key(id));
        lost.map_or(Ok(()), |id| Err(format!("moved message {id} was confirmed and is in no queue")))
    }

    /// The Lease's holder, if it has the role and handles an event at once.
    fn responsive_primary(&self) -> Option<Place> {
        let place = self.primary()?;
        let machine = &self.machines[place];
        let process = machine.process.as_ref()?;
        let is_responsive = !machine.is_frozen(self.schedule.now) && machine.deferred.is_empty();
        is_responsive.then_some(Place { machine: place, process: process.key })
    }

    fn continuous_since(&self) -> Option<Epoch> {
        self.api.lease().map(|lease| lease.continuity().since)
    }

    /// The committed messages of a queue, and the end of the log.
    fn listing(&mut self, place: Place, queue: &'static str) -> Option<(Vec<(Index, MessageState)>, Index)> {
        let core = self.process_at(place)?.node.core();
        Some((browse(core, queue)?.iter().map(|it| (it.index, it.state)).collect(), core.last_index()))
    }

    fn begin_move(&mut self, place: Place) -> Result<(), String> {
        let (source, other) = if self.rng.random_bool(0.7) { (DEAD, SPARE) } else { (SPARE, DEAD) };
        let (Some(before), Some(continuous_since)) = (self.listing(place, source), self.continuous_since()) else {
            return Ok(());
        };
        let stats = self.process_at(place).map(|process| process.node.core().queue_stats()).unwrap_or_default();
        let Some(queue) = stats.iter().find(|it| it.name.as_bytes() == source.as_bytes()) else { return Ok(()) };
        if before.0.is_empty() {
            return Ok(());
        }
        let ready = before.0.iter().filter(|(_, state)| *state == MessageState::Ready).map(|(index, _)| *index);
        let (selection, must_leave): (_, BTreeSet<_>) = match self.rng.random_range(0..3) {
            0 => (MoveSelection::All, ready.collect()),
            1 => {
                let count = self.rng.random_range(1..20);
                (MoveSelection::Oldest(count as u64), ready.take(count).collect())
            }
            _ => {
                let ids: Vec<_> = before.0.choose_multiple(&mut self.rng, 8).map(|(index, _)| *index).collect();
                (MoveSelection::Ids(ids.clone()), ready.filter(|index| ids.contains(index)).collect())
            }
        };
        let target = match self.rng.random_bool(0.4) {
            true => MoveTarget::Redrive,
            false => MoveTarget::Queue(ShortStr::from_static(other)),
        };
        let current = Move {
            source,
            queue: queue.id,
            target,
            state: State::Complete,
            selected_on: place,
            continuous_since,
            last_index: before.1,
            must_stay: before.0.iter().map(|(index, _)| *index).filter(|index| !must_leave.contains(index)).collect(),
            must_leave,
        };
        self.ask_to_move(place, current, selection)?;
        // The expectations hold only if the selection saw what was listed.
        if self.listing(place, source) != Some(before) {
            self.mover.current = None;
        }
        Ok(())
    }

    fn ask_to_move(&mut self, at: Place, mut current: Move, selection: MoveSelection) -> Result<(), String> {
        self.tell(|_| format!("move from {} to {:?} on {at:?}: {selection:?}", current.source, current.target));
        let cursor = if let MoveSelection::Cursor(cursor) = &selection { Some(cursor.clone()) } else { None };
        let request = MoveRequest {
            user: String::new(),
            account: Account::Elsewhere,
            vhost: ShortStr::from_static(DEFAULT_VHOST),
            source: ShortStr::from_static(current.source),
            target: current.target.clone(),
            selection,
        };
        let (sender, reply) = oneshot::channel();
        current.state = State::Asked { at, cursor, reply };
        self.mover.current = Some(current);
        self.deliver(at, ForProcess::Event(Box::new(Event::Control(ControlEvent::Move(Box::new(request), sender)))))
    }

    fn continue_move(&mut self, place: Place, mut current: Move) -> Result<(), String> {
        let (at, cursor, answer) = match &mut current.state {
            State::Complete => return self.check_complete(place, current),
            State::Next(cursor) => {
                let cursor = cursor.to_string().parse().map_err(|error| format!("cursor {cursor}: {error}"))?;
                return self.ask_to_move(place, current, MoveSelection::Cursor(cursor));
            }
            State::Asked { at, cursor, reply } => (*at, cursor.clone(), reply.try_recv()),
        };
        match answer {
            Err(TryRecvError::Empty) if at == place => {}
            // A reply can also be lost on its way, so that a batch that has taken effect is repeated.
            Ok(Ok(Ok(report))) if cursor.is_none() || self.rng.random_bool(0.9) => {
                self.tell(|_| format!("move: {report:?}"));
                for (index, _) in &report.skipped {
                    self.counts.situations.note(Situation::MoveSkipped);
                    current.must_leave.remove(index);
                    current.must_stay.insert(*index);
                }
                if report.moved > 0 && at != current.selected_on {
                    self.counts.situations.note(Situation::MoveContinued);
                }
                current.state = report.cursor.map_or(State::Complete, State::Next);
            }
            Ok(Ok(Err(MoveRefusal::Invalid(_)))) if self.continuous_since() != Some(current.continuous_since) => {
                return Ok(());
            }
            // The queues are declared together, but a failover can keep only some of the records.
            Ok(Ok(Err(MoveRefusal::NotFound(_)))) if cursor.is_none() => return Ok(()),
            Ok(Ok(Err(refusal))) => return Err(format!("a move from {} was refused: {refusal}", current.source)),
            Ok(Ok(Ok(_)) | Err(_)) | Err(_) => {
                let Some(cursor) = cursor else { return Ok(()) };
                self.counts.situations.note(Situation::MoveRepeated);
                current.state = State::Next(cursor);
            }
        }
        self.mover.current = Some(current);
        Ok(())
    }

    fn check_complete(&mut self, place: Place, current: Move) -> Result<(), String> {
        let core = self.process_at(place).map(|process| process.node.core());
        let Some(core) = core.filter(|core| browse(core, current.source).is_some()) else {
            self.mover.current = Some(current);
            return Ok(());
        };
        let Move { source, queue, must_leave, must_stay, .. } = current;
        if let Some(index) = must_leave.iter().find(|index| core.holds(queue, **index)) {
            return Err(format!("message {index} is still in {source} after a move that did not skip it"));
        }
        if let Some(index) = must_stay.iter().find(|index| !core.holds(queue, **index)) {
            return Err(format!("message {index} has left {source}, although it was skipped or not selected"));
        }
        self.counts.situations.note(Situation::MoveCompleted);
        Ok(())
    }
}

/// `None` if the core is not the primary's or has no such queue. The client publishes less than one page.
fn browse(core: &Core, queue: &'static str) -> Option<Vec<BrowsedMessage>> {
    let (vhost, queue) = (ShortStr::from_static(DEFAULT_VHOST), ShortStr::from_static(queue));
    Some(core.browse(&vhost, &queue, Index(0), MAX_BROWSED_MESSAGES)?.messages)
}

/// Reads a browsed message as the management API does, and verifies its body.
fn read_whole(process: &mut Process, mut browsed: BrowsedMessage) -> Result<MessageId, String> {
    let index = browsed.index;
    let unreadable = || format!("message {index} was browsed, but cannot be read from the log");
    if browsed.message.is_none() {
        let read = read_messages(&mut process.reader, &[index]).ok().and_then(|mut read| read.pop()?.1);
        browsed.fill(read.ok_or_else(unreadable)?);
    }
    let message = browsed.message.ok_or_else(unreadable)?;
    let parts = message.parts.as_deref().unwrap_or_default().iter();
    let parts: Option<Vec<_>> = parts.map(|part| read_part(&mut process.reader, part.index).ok()?).collect();
    Ok(Label::verify(&parts.ok_or_else(unreadable)?, &message.body)?.id)
}
