//! The values that the core and its group exchange about a spread virtual host (rules 14 and 15).

use bytes::Bytes;
use understudy_record::QueueSpec;

use crate::admin_command::AdminCommand;
use crate::arguments::{self, AUTO_DELETE, EXPIRES, OWNER};
use crate::command::Command;
use crate::spread_object::SpreadObject;

/// What the group must do before a client's command goes to the core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpreadStep {
    /// Add an object to every set.
    Add(AdminCommand),
    /// The same for an object that is deleted automatically or has a generated name.
    AddTemporary(AdminCommand),
    /// Keep the first set from deleting a temporary object because of what this set has reported so far. With `is_review`, the
    /// object is deleted first if it has ended, so that a declaration creates a new one.
    Claim { object: SpreadObject, is_review: bool },
    /// Ask every set about an auto-delete queue. It has not ended if one has a consumer, or none has ever had one. Otherwise continue
    /// as for a claim with a review. Some clients declare such a queue before every publish, and this is much cheaper.
    Probe(SpreadObject),
    /// Remove an object from every set. With `if_unused`, no set may have a consumer of the queue.
    Remove { object: SpreadObject, if_unused: bool },
    /// Purge the other sets' fragments of a queue.
    Purge(SpreadObject),
}

/// How a temporary queue ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLifetime {
    pub is_exclusive: bool,
    pub auto_delete: bool,
    /// It has the argument `x-expires`.
    pub expires: bool,
}

/// One set's use of a temporary queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FragmentUse {
    /// It has the queue's owner, a consumer, a consumer that may return, or pending dead letters.
    Busy,
    /// The last consumer of an auto-delete queue has left this set.
    Abandoned,
    /// It has used the queue within `x-expires`.
    Recent,
}

/// What another set can ask about a fragment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FragmentCounts {
    pub ready: u64,
    /// Without the links of other sets.
    pub consumers: u64,
    /// It is an auto-delete queue that has never had a consumer in this set.
    pub is_unconsumed: bool,
}

impl QueueLifetime {
    /// `None` for a queue that is not deleted automatically.
    pub fn of(auto_delete: bool, arguments: &Bytes) -> Option<Self> {
        let table = arguments::decode(arguments).unwrap_or_default();
        let (is_exclusive, expires) = (table.contains(OWNER), table.contains(EXPIRES));
        let auto_delete = auto_delete || table.contains(AUTO_DELETE);
        (is_exclusive || auto_delete || expires).then_some(Self { is_exclusive, auto_delete, expires })
    }

    /// A stored queue as it was declared. Fragments store the flags `exclusive` and `auto_delete` as arguments.
    pub fn as_declared(mut spec: QueueSpec) -> QueueSpec {
        let mut table = arguments::decode(&spec.arguments).unwrap_or_default();
        let [exclusive, auto_delete] = [OWNER, AUTO_DELETE].map(|name| table.remove(name).is_some());
        if exclusive || auto_delete {
            spec.arguments = arguments::encode(&table);
        }
        QueueSpec { exclusive: spec.exclusive || exclusive, auto_delete: spec.auto_delete || auto_delete, ..spec }
    }
}

impl AdminCommand {
    /// Whether this declares a queue or an exchange that is deleted automatically.
    pub fn declares_temporary(&self) -> bool {
        match self {
            Self::DeclareQueue { auto_delete, arguments, .. } => QueueLifetime::of(*auto_delete, arguments).is_some(),
            Self::DeclareExchange { auto_delete, .. } => *auto_delete,
            _ => false,
        }
    }
}

impl Command {
    /// Whether a client's command in a spread virtual host may need a [`SpreadStep`].
    pub fn concerns_group(&self) -> bool {
        self.changes_topology()
            || matches!(self, Self::QueuePurge { .. } | Self::BasicConsume { .. } | Self::BasicGet { .. })
    }

    /// Whether it declares, binds, unbinds or deletes.
    pub fn changes_topology(&self) -> bool {
        matches!(
            self,
            Self::QueueDeclare { passive: false, .. }
                | Self::QueueBind { .. }
                | Self::QueueUnbind { .. }
                | Self::QueueDelete { .. }
                | Self::ExchangeDeclare { passive: false, .. }
                | Self::ExchangeBind { .. }
                | Self::ExchangeUnbind { .. }
                | Self::ExchangeDelete { .. }
        )
    }
}

impl SpreadObject {
    /// The object that a command declares.
    pub fn declared_by(command: &AdminCommand) -> Option<Self> {
        Some(match command.clone() {
            AdminCommand::DeclareQueue { vhost, name, .. } => Self::Queue { vhost, name },
            AdminCommand::DeclareExchange { vhost, name, .. } => Self::Exchange { vhost, name },
            AdminCommand::Bind(binding) => Self::Binding(binding),
            _ => return None,
        })
    }
}
