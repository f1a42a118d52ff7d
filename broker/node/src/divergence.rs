//! Faults in the data that this process has found: divergences, and damage in its own log. They outlast a change of role,
//! because the status counts them.
//!
//! A backup that diverges, or cannot apply a record, leaves the in-sync set at once, marks its store and exits. Its next process
//! does a full resync, however good its log looks. The primary's state is authoritative, so the primary only counts and logs.

use std::collections::BTreeMap;

use understudy_record::{Index, ReplicaName};

use crate::Inconsistency;

/// This replica's own divergence, and those that backups have reported while this process was the primary.
#[derive(Debug, Default)]
pub(crate) struct Divergences {
    /// Kept until a full resync completes.
    own: Option<Inconsistency>,
    own_count: u64,
    /// The state is unusable and the process is stopping.
    is_abandoned: bool,
    /// The record at which each backup diverged, until it has resynced.
    unresolved: BTreeMap<ReplicaName, Index>,
    backup_counts: BTreeMap<ReplicaName, u64>,
}

impl Divergences {
    pub(crate) fn own(&self) -> Option<&Inconsistency> {
        self.own.as_ref()
    }

    pub(crate) fn own_count(&self) -> u64 {
        self.own_count
    }

    pub(crate) fn backup_counts(&self) -> &BTreeMap<ReplicaName, u64> {
        &self.backup_counts
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    pub(crate) fn note_own(&mut self, divergence: Inconsistency) {
        // Each interrupted catch-up reads the log again and finds the same divergence.
        if self.own.as_ref().is_none_or(|own| own.at != divergence.at) {
            self.own_count += 1;
        }
        self.own = Some(divergence);
    }

    pub(crate) fn abandon_state(&mut self, divergence: Inconsistency) {
        self.note_own(divergence);
        self.is_abandoned = true;
    }

    pub(crate) fn resolve_own(&mut self) {
        self.own = None;
    }

    /// A backup repeats its report on every connection until it has resynced. `backups`: how many the cluster has.
    pub(crate) fn note_backup(&mut self, backup: &ReplicaName, at: Index, reason: &str, backups: usize) {
        if self.unresolved.insert(backup.clone(), at) == Some(at) {
            return;
        }
        *self.backup_counts.entry(backup.clone()).or_default() += 1;
        tracing::error!(%backup, %at, "a backup has diverged and needs a full resync: {reason}");
        if self.unresolved.len() >= backups {
            tracing::error!(
                "every backup has diverged, so this primary may be the faulty replica; it continues, because its state is \
                 authoritative. Check the contents of the queues and, if in doubt, switch over once a backup is in sync"
            );
        }
    }

    pub(crate) fn resolve_backup(&mut self, backup: &ReplicaName) {
        self.unresolved.remove(backup);
    }
}

/// Reads for backups that met damage in this replica's log, and for which no peer had a copy.
#[derive(Debug, Default)]
pub(crate) struct DamagedReads {
    count: u64,
    /// So that a backup's retries are not each logged.
    last_error: String,
}

impl DamagedReads {
    pub(crate) fn note(&mut self, error: &str) {
        self.count += 1;
        if self.last_error != error {
            tracing::error!("{error}");
            error.clone_into(&mut self.last_error);
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_divergence_counts_once_however_often_it_is_reported() {
        let mut divergences = Divergences::default();
        let [one, two] = ["a-1", "a-2"].map(ReplicaName::new);
        for (backup, at) in [(&one, 7), (&one, 7), (&two, 7), (&one, 9), (&one, 9)] {
            divergences.note_backup(backup, Index(at), "it differs", 2);
        }
        divergences.resolve_backup(&one);
        divergences.note_backup(&one, Index(9), "it differs again", 2);
        assert_eq!(divergences.backup_counts().clone(), BTreeMap::from([(one, 3), (two, 1)]));
    }
}
