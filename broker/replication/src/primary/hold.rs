//! The reasons why confirms are held, as text for logs, metrics and status conditions.

use std::fmt;

use understudy_record::Member;

/// Why publishers get no confirms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    BelowMinInSync {
        have: usize,
        need: usize,
    },
    /// A member has not acknowledged. Commits wait for it until a Lease update removes it (rule 4).
    WaitingFor {
        member: Member,
        lost: bool,
    },
    /// The new primary has not yet replicated its log to every member.
    EpochStart,
    /// No Lease write of the new primary has succeeded yet (rule 7).
    LeaseNotWritten,
    /// A member keeps delaying commits and is still in the set.
    Slow {
        member: Member,
    },
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BelowMinInSync { have, need } => {
                write!(
                    f,
                    "only {have} of the {need} replicas required by minInSync are in sync: start the missing replicas"
                )
            }
            Self::WaitingFor { member, lost: true } => {
                write!(
                    f,
                    "{} is unreachable; waiting for the Lease update that removes it from the in-sync set",
                    member.name
                )
            }
            Self::WaitingFor { member, lost: false } => {
                write!(f, "waiting for {} to make records durable", member.name)
            }
            Self::LeaseNotWritten => {
                f.write_str("the new primary has not renewed the Lease yet; waiting for the API server")
            }
            Self::Slow { member } => write!(
                f,
                "{} is slow and delays confirms; it leaves the in-sync set when minInSync allows: check its disk, CPU and network",
                member.name
            ),
            Self::EpochStart => f.write_str("the new primary is replicating its log to the in-sync backups"),
        }
    }
}
