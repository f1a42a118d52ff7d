//! Pausing a queue. A pause is stored as an internal parameter named after the queue's ID, so a later queue with the same
//! name does not inherit it.

use understudy_record::{Admin, Index, LogId, ParameterSpec, QueueId, Record, ShortStr, VhostId};

use crate::admin_command::AdminCommand;

/// Marks the command of [`AdminCommand::pause_queue`]. No parameter of this component is stored.
const COMMAND: &str = "understudy.pause-queue";
const STORED: &str = "understudy.paused-queue";

/// The stored state of one queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueuePause {
    pub(crate) queue: QueueId,
    pub(crate) is_paused: bool,
}

impl AdminCommand {
    /// Stops or resumes the deliveries of a queue, or of this set's fragment of it.
    pub fn pause_queue(vhost: ShortStr, queue: ShortStr, pauses: bool) -> Self {
        Self::SetParameter { vhost, parameter: flag(COMMAND, queue, pauses) }
    }

    /// The arguments of [`Self::pause_queue`], if that has made the command.
    pub fn as_queue_pause(&self) -> Option<(&ShortStr, &ShortStr, bool)> {
        let Self::SetParameter { vhost, parameter: ParameterSpec { component, name, value, .. } } = self else {
            return None;
        };
        (component.as_bytes() == COMMAND.as_bytes()).then_some((vhost, name, !value.is_empty()))
    }
}

impl QueuePause {
    pub(crate) fn of(parameter: &ParameterSpec) -> Option<Self> {
        let name: &ShortStr = (parameter.component.as_bytes() == STORED.as_bytes()).then_some(&parameter.name)?;
        Some(Self { queue: QueueId(Index(name.to_text().parse().ok()?)), is_paused: !parameter.value.is_empty() })
    }

    pub(crate) fn record(self) -> Record {
        let name = ShortStr::try_from(self.queue.0.0.to_string().as_str()).expect("an index has at most 20 digits");
        Record::Admin(Admin::Parameter { vhost: VhostId::DEFAULT, parameter: flag(STORED, name, self.is_paused) })
    }
}

fn flag(component: &'static str, name: ShortStr, is_set: bool) -> ParameterSpec {
    let value: String = if is_set { "true".to_owned() } else { String::new() };
    ParameterSpec { component: ShortStr::from_static(component), name, value, owner: LogId(0), origin: LogId(0) }
}
