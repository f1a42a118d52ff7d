//! The key horizon: the time up to which replicas drop the expired deduplication keys of queues.
//!
//! It is an internal parameter. The log's own time cannot serve, because a move logs false times to reproduce deadlines.

use understudy_record::{Admin, LogId, ParameterSpec, Record, ShortStr, VhostId};

const COMPONENT: &str = "understudy.key-horizon";
const NAME: &str = "queues";

/// Milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyHorizon(pub(crate) u64);

impl KeyHorizon {
    /// A replica below this cluster version would store the parameter and keep the keys.
    pub(crate) const SINCE: u32 = 6;

    /// Dropping this many keys takes about ten milliseconds. The number is part of the log format and must never change.
    pub(crate) const KEYS_PER_RECORD: usize = 1 << 14;

    pub(crate) fn of(parameter: &ParameterSpec) -> Option<Self> {
        (parameter.component.as_bytes() == COMPONENT.as_bytes()).then(|| parameter.value.parse().ok().map(Self))?
    }

    pub(crate) fn record(self) -> Record {
        let [component, name] = [COMPONENT, NAME].map(ShortStr::from_static);
        let parameter = ParameterSpec { component, name, value: self.0.to_string(), owner: LogId(0), origin: LogId(0) };
        Record::Admin(Admin::Parameter { vhost: VhostId::DEFAULT, parameter })
    }
}
