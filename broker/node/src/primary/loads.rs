//! Reads evicted messages and parts of large messages back from the log, outside the core thread.

use understudy_core::{Core, Load, Outputs, PartLoad};
use understudy_record::{Body, Index, Message, QueueId};
use understudy_replication::{LogReadError, Primary};

use crate::NodeIo;
use crate::context::Failure;

pub(super) type LoadedMessages = Result<Vec<(Index, Option<Message>)>, LogReadError>;
pub(super) type LoadedPart = Result<Option<Body>, LogReadError>;

/// Loads of messages that the local journal has not written yet. The core bounds their number.
#[derive(Default)]
pub(super) struct Loads(Vec<Load>);

impl Loads {
    /// Starts the loads whose records are written. With `durability: Replicated`, even a committed record may not be.
    pub(super) fn request(&mut self, out: &mut Outputs, replication: &Primary, io: &mut dyn NodeIo) {
        self.0.append(&mut out.loads);
        let (epoch, written) = (replication.epoch(), replication.own_durable());
        for load in self.0.extract_if(.., |load| load.indexes.last().is_none_or(|last| *last <= written)) {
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
