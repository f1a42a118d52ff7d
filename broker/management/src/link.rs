//! What the broker reports about its shovels, federation links and bridges.

use std::time::SystemTime;

use understudy_link::LinkSpec;
pub use understudy_link::{LinkId, LinkKind};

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
