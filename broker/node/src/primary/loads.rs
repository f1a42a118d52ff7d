//! Reads evicted messages and parts of large messages back from the log, outside the core thread.

use std::collections::VecDeque;
use std::time::Duration;

use understudy_core::{Core, Load, Outputs, PartLoad};
use understudy_record::{Body, Index, Message, QueueId};
use understudy_replication::{LogReadError, Primary};

use crate::NodeIo;
use crate::context::Failure;

pub(super) type LoadedMessages = Result<Vec<(Index, Option<Message>)>, LogReadError>;
pub(super) type LoadedPart = Result<Option<Body>, LogReadError>;

const RETRY: Duration = Duration::from_secs(1);

/// The loads that cannot start yet. The core bounds their number.
#[derive(Default)]
pub(super) struct Loads {
    /// The local journal has not written their messages.
    unwritten: Vec<Load>,
    /// No replica has supplied these parts. Each has the time of its next attempt.
    unreadable: VecDeque<(Duration, PartLoad)>,
}

impl Loads {
    pub(super) fn postpone(&mut self, load: PartLoad, now: Duration) {
        self.unreadable.push_back((now + RETRY, load));
    }

    pub(super) fn retry_due(&mut self, now: Duration, core: &Core, out: &mut Outputs) {
        while let Some((_, load)) = self.unreadable.pop_front_if(|(at, _)| *at <= now) {
            out.part_loads.extend(core.wants_part(load).then_some(load));
        }
    }

    /// Starts the loads whose records are written. With `durability: Replicated`, even a committed record may not be.
    pub(super) fn request(&mut self, out: &mut Outputs, replication: &Primary, io: &mut dyn NodeIo) {
        self.unwritten.append(&mut out.loads);
        let (epoch, written) = (replication.epoch(), replication.own_durable());
        for load in self.unwritten.extract_if(.., |load| load.indexes.last().is_none_or(|last| *last <= written)) {
            io.load(epoch, load);
        }
        // A client can reject a message before its parts are written. The other requests stay for a later step.
        for load in out.part_loads.extract_if(.., |load| load.part.index <= written) {
            io.load_part(epoch, load);
        }
    }
}

/// A message that a queue holds and the log lacks is damage that no checksum detects.
pub(super) fn handle_messages(
    queue: QueueId,
    read: LoadedMessages,
    core: &mut Core,
    out: &mut Outputs,
) -> Result<(), Failure> {
    let messages = read.map_err(unreadable)?;
    if let Some((index, _)) = messages.iter().find(|(index, message)| message.is_none() && core.holds(queue, *index)) {
        return Err(missing(&format!("message {index} of queue {queue}")));
    }
    let found = messages.into_iter().filter_map(|(index, message)| Some((index, message?))).collect();
    core.handle_loaded(queue, found, out);
    Ok(())
}

pub(super) fn handle_part(load: PartLoad, read: LoadedPart, core: &mut Core, out: &mut Outputs) -> Result<(), Failure> {
    match read.map_err(unreadable)? {
        Some(body) => core.handle_part_loaded(load, body, out),
        None if core.wants_part(load) => return Err(missing(&format!("part {} of a message", load.part.index))),
        None => {} // removed with its message
    }
    Ok(())
}

fn unreadable(error: LogReadError) -> Failure {
    Failure::DamagedLog(format!("messages cannot be read back: {error}"))
}

fn missing(what: &str) -> Failure {
    Failure::DamagedLog(format!("{what} is not in the log: the log is damaged"))
}
