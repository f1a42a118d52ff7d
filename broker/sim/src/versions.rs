//! Checks of the cluster version. Together they ensure that no build meets data that it cannot read.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_election::{Contact, Decision, Lease, Register, View, decide};
use understudy_node::{JournalCommand, Writer};
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{Epoch, Frame, Index};

#[derive(Debug, Default)]
pub(crate) struct Versions {
    replicas: BTreeMap<usize, Replica>,
    /// The next version has no records yet, so all that a primary writes at that version count as such: from this index on.
    raised: BTreeMap<Epoch, (Index, ClusterVersion)>,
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
            JournalCommand::Append(writer, frames) => {
                if let (Writer::Primary(epoch), Some(first)) = (writer, frames.first())
                    && *stored > ClusterVersion::NEWEST
                {
                    self.raised.entry(*epoch).or_insert((first.position.index, *stored));
                }
                let since = |frame: &Frame| {
                    let raised = self.raised.get(&frame.position.epoch).filter(|it| it.0 <= frame.position.index);
                    raised.map(|(_, version)| *version).or(frame.since())
                };
                if let Some(since) = frames.iter().filter_map(since).find(|since| since > stored) {
                    return Err(format!("machine {machine} writes a frame of version {since} to a store at {stored}"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// # Errors
    /// If the Lease's version has decreased, or a primary has raised it to one that a replica has never supported.
    pub(crate) fn check_lease(&self, before: Option<&Lease>, lease: &Lease, is_migration: bool) -> Result<(), String> {
        let version = lease.cluster_version();
        if let Some(before) = before.map(Lease::cluster_version).filter(|before| *before > version) {
            return Err(format!("the cluster version in the Lease is lowered from {before} to {version}"));
        }
        match self.replicas.iter().find(|(_, replica)| replica.ever_supported < version && !is_migration) {
            Some((machine, _)) => Err(format!("the Lease has version {version} before machine {machine} supports it")),
            None => Ok(()),
        }
    }
}

/// # Errors
/// If the decision is an election that raises the version beyond the build of a replica that answers.
pub(crate) fn checked_decision(now: Duration, view: &View) -> Result<Decision, String> {
    let decision: Decision = decide(now, view);
    let Decision::Elect { lease, .. } = &decision else { return Ok(decision) };
    let before: Option<&Lease> = match &view.register {
        Register::Held(observed) => Some(&observed.lease),
        Register::Absent { last, .. } | Register::Blank { last, .. } => last.as_ref(),
        Register::Unread => None,
    };
    let reachable = view.replicas.values().filter(|it| it.contact == Contact::Reachable);
    let (mut reports, version) = (reachable.flat_map(|it| &it.report), lease.cluster_version());
    let mut recorded = reports.clone().map(|it| it.cluster_version).chain(before.map(Lease::cluster_version));
    match reports.find(|it| it.knows.newest < version).filter(|_| recorded.all(|it| it < version)) {
        Some(report) => Err(format!("an election raises the version to {version}, which {} lacks", report.identity)),
        None => Ok(decision),
    }
}
