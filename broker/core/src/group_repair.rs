//! The commands with which a set of a group recovers from a loss of data (rule 12).

use understudy_record::{LogId, ParameterSpec, ShortStr};

use crate::admin_command::AdminCommand;
use crate::transfer::Assignment;

/// Marks the [`AdminCommand::SetParameter`] that carries a repair. No parameter of this component is stored.
const COMPONENT: &str = "understudy.group-repair";

/// Converts into an [`AdminCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupRepair {
    /// Closes all connections, and refuses clients and moves until [`Self::Resume`]. This is not logged, so each new primary
    /// must be suspended again.
    Suspend,
    Resume,
    /// Like [`AdminCommand::Assign`], but whatever generation and role the virtual host has. Its contents are kept, except for
    /// the copy of an unfinished move that cannot be served.
    Place {
        vhost: ShortStr,
        generation: u64,
        to: Assignment,
    },
    /// Deletes the contents of a virtual host that this set neither serves nor sends.
    Discard {
        vhost: ShortStr,
    },
    /// Deletes an exchange with its bindings, if it exists, so that the catalog's of the same name can take its place.
    DeleteExchange {
        vhost: ShortStr,
        name: ShortStr,
    },
}

impl From<GroupRepair> for AdminCommand {
    fn from(repair: GroupRepair) -> Self {
        let none = ShortStr::default;
        let (kind, vhost, set, generation) = match repair {
            GroupRepair::Suspend => ("suspend", none(), none(), 0),
            GroupRepair::Resume => ("resume", none(), none(), 0),
            GroupRepair::Discard { vhost } => ("discard", vhost, none(), 0),
            GroupRepair::DeleteExchange { vhost, name } => ("delete-exchange", vhost, name, 0),
            GroupRepair::Place { vhost, generation, to } => match to {
                Assignment::Here => ("here", vhost, none(), generation),
                Assignment::Set(set) => ("set", vhost, set, generation),
                Assignment::Spread => ("spread", vhost, none(), generation),
                Assignment::Draining(set) => ("draining", vhost, set, generation),
                Assignment::Deleting => ("deleting", vhost, none(), generation),
            },
        };
        let (component, owner) = (ShortStr::from_static(COMPONENT), LogId(generation.into()));
        let parameter = ParameterSpec { component, name: set, value: kind.to_owned(), owner, origin: LogId(0) };
        Self::SetParameter { vhost, parameter }
    }
}

impl GroupRepair {
    /// The repair that the command carries, if any.
    pub fn of(command: &AdminCommand) -> Option<Self> {
        let AdminCommand::SetParameter { vhost, parameter } = command else { return None };
        if parameter.component.as_bytes() != COMPONENT.as_bytes() {
            return None;
        }
        let (vhost, set) = (vhost.clone(), parameter.name.clone());
        let to = match parameter.value.as_str() {
            "suspend" => return Some(Self::Suspend),
            "resume" => return Some(Self::Resume),
            "discard" => return Some(Self::Discard { vhost }),
            "delete-exchange" => return Some(Self::DeleteExchange { vhost, name: set }),
            "here" => Assignment::Here,
            "set" => Assignment::Set(set),
            "spread" => Assignment::Spread,
            "draining" => Assignment::Draining(set),
            "deleting" => Assignment::Deleting,
            _ => return None,
        };
        Some(Self::Place { vhost, generation: parameter.owner.0.try_into().ok()?, to })
    }
}
