//! Raises the version of a cluster whose Lease or stores are older than any of its replicas' builds can serve.
//!
//! The election writes the higher version, so the Lease and the primary's store have it before the first record. No version is
//! raised while an older build answers: that cluster continues without the newer replicas, and can still go back.

use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::ClusterVersion;

use crate::view::View;

impl View {
    /// The cluster version of the next term, given the highest one that the Lease or a store has recorded.
    pub(crate) fn version_after(&self, recorded: ClusterVersion) -> ClusterVersion {
        let oldest = self.current_reports().map(|report| report.knows.oldest);
        let needed: Option<ClusterVersion> =
            if is_broken(Variant::MigrateBesideOlderBuild) { oldest.max() } else { oldest.min() };
        recorded.max(needed.unwrap_or_default())
    }
}
