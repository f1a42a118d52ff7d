//! Versions of the defaults that would cut off a running application if an upgrade applied them.

use std::fmt;

/// On a BrokerCluster or BrokerGroup: selects a [`DefaultsVersion`]. The operator records the version in effect under the same
/// key on objects that it owns.
pub const DEFAULTS_ANNOTATION: &str = "understudy.dev/defaults";

/// On the pods of brokers and gateways: the query parameter `key` with which a scrape includes the names of virtual hosts.
pub const METRICS_KEY_LABEL: &str = "understudy.dev/metrics-key";

/// Named after the release that introduced it. A cluster keeps the version that it was created with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DefaultsVersion {
    /// Also stands for all earlier releases, which recorded no version.
    #[default]
    V0_3,
    /// Respects other NetworkPolicies, suspends users that no resource manages, requires different nodes, offers TLS, and
    /// keeps names out of anonymous scrapes.
    V0_4,
}

impl DefaultsVersion {
    /// The version of new clusters.
    pub const CURRENT: Self = Self::V0_4;

    pub fn parse(text: &str) -> Option<Self> {
        [Self::V0_3, Self::V0_4].into_iter().find(|version| version.as_str() == text)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::V0_3 => "0.3",
            Self::V0_4 => "0.4",
        }
    }
}

impl fmt::Display for DefaultsVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
