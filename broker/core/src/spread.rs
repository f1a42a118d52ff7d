//! The values that the core and its group exchange about a spread virtual host (rules 14 and 15).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use understudy_record::{QueueSpec, ShortStr};

use crate::admin_command::AdminCommand;
use crate::arguments::{self, AUTO_DELETE, EXPIRES, OWNER};
use crate::command::Command;
use crate::definitions::BindingDefinition;

/// What the group must do before a client's command goes to the core.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SpreadStep {
    /// Add an object to every set.
    Add(AdminCommand),
    /// The same for an object that is deleted automatically or has a generated name. Release 0.1.1 cannot have those.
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

/// A queue, an exchange or a binding of a spread virtual host.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SpreadObject {
    Queue { vhost: ShortStr, name: ShortStr },
    Exchange { vhost: ShortStr, name: ShortStr },
    Binding(BindingDefinition),
}

/// How a temporary queue ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueLifetime {
    pub is_exclusive: bool,
    pub auto_delete: bool,
    /// It has the argument `x-expires`.
    pub expires: bool,
}

/// One set's use of a temporary queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
#[non_exhaustive]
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

    pub fn vhost(&self) -> &ShortStr {
        match self {
            Self::Queue { vhost, .. } | Self::Exchange { vhost, .. } => vhost,
            Self::Binding(binding) => &binding.vhost,
        }
    }

    /// Identifies the object in ASCII. Sets store and exchange this text, so its format must not change.
    pub fn key(&self) -> String {
        let (kind, parts): (_, Vec<&[u8]>) = match self {
            Self::Queue { name, .. } => ("queue", vec![name.as_bytes()]),
            Self::Exchange { name, .. } => ("exchange", vec![name.as_bytes()]),
            Self::Binding(it) => (
                if it.to_queue { "queue-binding" } else { "exchange-binding" },
                vec![it.source.as_bytes(), it.destination.as_bytes(), it.routing_key.as_bytes(), &it.arguments[..]],
            ),
        };
        let parts = [self.vhost().as_bytes()].into_iter().chain(parts);
        parts.fold(kind.to_owned(), |key, part| key + "." + &URL_SAFE_NO_PAD.encode(part))
    }

    /// The inverse of [`Self::key`].
    pub fn from_key(key: &str) -> Option<Self> {
        let (kind, parts) = key.split_once('.')?;
        let mut parts = parts.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).ok().map(Bytes::from));
        let mut name = || ShortStr::new(parts.next()??);
        let vhost = name()?;
        Some(match kind {
            "queue" => Self::Queue { vhost, name: name()? },
            "exchange" => Self::Exchange { vhost, name: name()? },
            "queue-binding" | "exchange-binding" => {
                let (source, destination, routing_key) = (name()?, name()?, name()?);
                let (to_queue, arguments) = (kind == "queue-binding", parts.next()??);
                Self::Binding(BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments })
            }
            _ => return None,
        })
    }
}
