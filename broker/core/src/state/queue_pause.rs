//! Pausing a queue. A pause is stored as an internal parameter named after the queue's ID, so a later queue with the same
//! name does not inherit it.

use understudy_record::{Admin, Index, LogId, ParameterSpec, QueueId, Record, ShortStr, VhostId};

const STORED: &str = "understudy.paused-queue";

/// The stored state of one queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueuePause {
    pub(crate) queue: QueueId,
    pub(crate) is_paused: bool,
}

impl QueuePause {
    pub(crate) fn of(parameter: &ParameterSpec) -> Option<Self> {
        let name: &ShortStr = (parameter.component.as_bytes() == STORED.as_bytes()).then_some(&parameter.name)?;
        Some(Self { queue: QueueId(Index(name.to_text().parse().ok()?)), is_paused: !parameter.value.is_empty() })
    }

    pub(crate) fn record(self) -> Record {
        let name = ShortStr::try_from(self.queue.0.0.to_string().as_str()).expect("an index has at most 20 digits");
        let value: String = if self.is_paused { "true".to_owned() } else { String::new() };
        let (component, owner, origin) = (ShortStr::from_static(STORED), LogId(0), LogId(0));
        let parameter = ParameterSpec { component, name, value, owner, origin };
        Record::Admin(Admin::Parameter { vhost: VhostId::DEFAULT, parameter })
    }
}
