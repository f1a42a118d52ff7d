//! What the broker reports about its shovels, federation links and bridges.

use std::fmt;
use std::time::SystemTime;

use understudy_link::LinkSpec;
use understudy_record::ShortStr;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId {
    pub vhost: ShortStr,
    pub kind: LinkKind,
    /// Of the shovel, or of the local exchange or queue.
    pub name: ShortStr,
    /// The upstream, and the name of the exchange or queue there. `None` for a shovel.
    pub upstream: Option<(ShortStr, ShortStr)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkKind {
    Shovel,
    Exchange,
    Queue,
    /// Implements a binding to or from a proxy.
    Bridge,
    /// Pulls from the fragment of a queue in another set, which is its upstream.
    Fragment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    Starting,
    Running,
    /// It has a problem, and keeps trying.
    Failing,
    /// It does nothing until an administrator acts.
    Stopped,
}

#[derive(Clone, Debug)]
pub struct LinkReport {
    pub id: LinkId,
    pub state: LinkState,
    pub problem: Option<String>,
    /// Since `since`, when this primary started the link.
    pub forwarded: u64,
    pub unacknowledged: usize,
    /// URIs without credentials.
    pub source: Vec<String>,
    pub destination: Vec<String>,
    pub since: SystemTime,
    pub spec: Option<LinkSpec>,
}

impl LinkKind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Shovel => "shovel",
            Self::Exchange => "exchange",
            Self::Queue => "queue",
            Self::Bridge => "bridge",
            Self::Fragment => "fragment",
        }
    }
}

impl LinkState {
    pub const ALL: [Self; 4] = [Self::Starting, Self::Running, Self::Failing, Self::Stopped];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Failing => "failing",
            Self::Stopped => "stopped",
        }
    }
}

impl fmt::Display for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let federated = if matches!(self.kind, LinkKind::Exchange | LinkKind::Queue) { "federated " } else { "" };
        write!(f, "{federated}{} '{}' in vhost '{}'", self.kind.name(), self.name, self.vhost)?;
        let from = if self.kind == LinkKind::Fragment { "from set" } else { "upstream" };
        self.upstream.iter().try_for_each(|(upstream, _)| write!(f, " ({from} '{upstream}')"))
    }
}
