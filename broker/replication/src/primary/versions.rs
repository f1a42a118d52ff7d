//! The cluster version on the primary: when it may be raised, and how backups learn of a raise.

use std::time::Duration;

use understudy_record::ReplicaName;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::{ClusterVersion, VersionRange};

use super::{Primary, PrimaryOutput, StreamId};
use crate::message::PrimaryMessage;

impl Primary {
    /// Records and messages may use only the formats of this version and earlier ones.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.version
    }

    /// A higher version that may be written to the Lease now. This replica must support it, and each of `replicas` and
    /// every member that commits wait for must be connected and support it.
    pub fn next_version(&self, replicas: &[ReplicaName]) -> Option<ClusterVersion> {
        let members = self.commit.counted().map(|member| &member.name);
        let mut known = self.config.knows;
        for name in replicas.iter().chain(members).filter(|name| **name != self.config.me.name) {
            let follower = self.followers.values().find(|follower| follower.identity.name == *name)?;
            known = VersionRange { newest: known.newest.min(follower.knows.newest), ..known };
        }
        if is_broken(Variant::RaiseVersionEarly) {
            known = self.config.knows;
        }
        Some(known.newest).filter(|newest| *newest > self.version)
    }

    /// The Lease now holds `version`. Every stream is told before the first record of that version. A stream whose
    /// build does not support it, such as one that connected after [`Self::next_version`], is closed.
    pub fn handle_version(&mut self, now: Duration, version: ClusterVersion, out: &mut Vec<PrimaryOutput>) {
        if version <= self.version {
            return;
        }
        self.version = version;
        let streams: Vec<(StreamId, VersionRange)> = self
            .followers
            .iter()
            .chain(self.observers.streams())
            .map(|(stream, follower)| (*stream, follower.knows))
            .collect();
        for (stream, knows) in streams {
            match knows.check(version) {
                Ok(()) => out.push(PrimaryOutput::Send(stream, PrimaryMessage::Version(version))),
                Err(why) => self.close(now, stream, &format!("its build {why}"), out),
            }
        }
        self.handle_timeout(now, out);
    }
}
