//! Checks of the cluster version. Together they ensure that no build meets data that it cannot read.

use std::collections::BTreeMap;

use understudy_election::Lease;
use understudy_node::JournalCommand;
use understudy_record::version::{ClusterVersion, VersionRange};

#[derive(Debug, Default)]
pub(crate) struct Versions {
    replicas: BTreeMap<usize, Replica>,
}

#[derive(Debug, Default)]
struct Replica {
    build: VersionRange,
    /// The newest version that any of its builds has supported. A rollback can overtake a raise that is already on its way.
    ever_supported: ClusterVersion,
    /// The version in its store, once the journal has carried out all orders so far.
    stored: ClusterVersion,
}

impl Versions {
    pub(crate) fn note_start(&mut self, machine: usize, build: VersionRange, stored: ClusterVersion) {
        let replica = self.replicas.entry(machine).or_default();
        *replica = Replica { build, ever_supported: replica.ever_supported.max(build.newest), stored };
    }

    /// # Errors
    /// If the store would get a version that the build does not support, or a frame that is newer than the stored version. An
    /// older build relies on the stored version to refuse the store.
    pub(crate) fn check_order(&mut self, machine: usize, order: &JournalCommand) -> Result<(), String> {
        let Replica { build, stored, .. } = self.replicas.entry(machine).or_default();
        match order {
            JournalCommand::PersistVersion(version) if !build.contains(*version) => {
                return Err(format!("machine {machine} stores cluster version {version}, and supports only {build}"));
            }
            JournalCommand::PersistVersion(version) => *stored = (*stored).max(*version),
            JournalCommand::Append(_, frames) => {
                if let Some(since) = frames.iter().filter_map(|frame| frame.since()).find(|since| since > stored) {
                    return Err(format!("machine {machine} writes a frame of version {since} to a store at {stored}"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// # Errors
    /// If the Lease's version has decreased, or is one that a replica has never supported.
    pub(crate) fn check_lease(&self, before: Option<&Lease>, lease: &Lease) -> Result<(), String> {
        let version = lease.cluster_version();
        if let Some(before) = before.map(Lease::cluster_version).filter(|before| *before > version) {
            return Err(format!("the cluster version in the Lease is lowered from {before} to {version}"));
        }
        match self.replicas.iter().find(|(_, replica)| replica.ever_supported < version) {
            Some((machine, _)) => Err(format!("the Lease has version {version} before machine {machine} supports it")),
            None => Ok(()),
        }
    }
}
