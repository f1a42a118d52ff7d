//! The identity of a link.

use std::fmt;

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

impl fmt::Display for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let federated = if matches!(self.kind, LinkKind::Exchange | LinkKind::Queue) { "federated " } else { "" };
        write!(f, "{federated}{} '{}' in vhost '{}'", self.kind.name(), self.name, self.vhost)?;
        let from = if self.kind == LinkKind::Fragment { "from set" } else { "upstream" };
        self.upstream.iter().try_for_each(|(upstream, _)| write!(f, " ({from} '{upstream}')"))
    }
}
