//! The commands with which a set of a group recovers from a loss of data (rule 12).

use understudy_record::ShortStr;

use crate::transfer::Assignment;

/// Carried out by [`AdminCommand::RepairGroup`](crate::AdminCommand::RepairGroup).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupRepair {
    /// Closes all connections, and refuses clients and moves until [`Self::Resume`]. This is not logged, so each new primary
    /// must be suspended again.
    Suspend,
    Resume,
    /// Like [`AdminCommand::Assign`](crate::AdminCommand::Assign), but whatever generation and role the virtual host has.
    /// Its contents are kept, except for the copy of an unfinished move that cannot be served.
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
