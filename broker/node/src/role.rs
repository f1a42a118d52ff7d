//! The roles of a replica, and the view of the log that they have in common.

use understudy_record::version::ClusterVersion;
use understudy_record::{Epoch, Index};
use understudy_replication::{Backup, History};

use crate::primary::PrimaryRole;
use crate::restart::Restart;
use crate::upstream::Upstream;

pub(crate) enum Role {
    /// The process is taking the place of one that stopped gracefully.
    Restarting(Box<Restart>),
    /// The journal is being read again, or this build cannot read what the primary sends. Incoming events are dropped.
    Recovering,
    Backup(Box<Backup>, Upstream),
    Primary(Box<PrimaryRole>),
}

/// The extent of this replica's log.
pub(crate) struct LogView<'a> {
    pub(crate) history: &'a History,
    pub(crate) first: Index,
    pub(crate) durable: Index,
    /// On a backup this includes its snapshot's position, which may be ahead of the commit.
    pub(crate) committed: Index,
    pub(crate) known_committed: Index,
    pub(crate) cluster_version: ClusterVersion,
}

impl Role {
    pub(crate) fn epoch(&self) -> Epoch {
        match self {
            Self::Primary(role) => role.replication().epoch(),
            Self::Backup(backup, _) => backup.known_epoch(),
            Self::Restarting(_) | Self::Recovering => Epoch(0),
        }
    }

    pub(crate) fn log(&self) -> Option<LogView<'_>> {
        match self {
            Self::Primary(role) => {
                let primary = role.replication();
                Some(LogView {
                    history: primary.history(),
                    first: primary.log_first(),
                    durable: primary.own_durable(),
                    committed: primary.committed(),
                    known_committed: primary.committed(),
                    cluster_version: primary.cluster_version(),
                })
            }
            Self::Backup(backup, _) => Some(LogView {
                history: backup.history(),
                first: backup.first(),
                durable: backup.durable(),
                committed: backup.committed(),
                known_committed: backup.known_committed(),
                cluster_version: backup.cluster_version(),
            }),
            Self::Restarting(_) | Self::Recovering => None,
        }
    }

    /// `None` for any other epoch: the log may have been truncated or replaced since that term ended.
    pub(crate) fn primary_of(&mut self, epoch: Epoch) -> Option<&mut PrimaryRole> {
        match self {
            Self::Primary(role) if role.replication().epoch() == epoch => Some(role),
            _ => None,
        }
    }
}
