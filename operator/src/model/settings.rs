//! Broker settings that can change without a pod restart.

use std::time::Duration;

use understudy_crds::ValidatedCluster;
use understudy_proto as wire;

/// The broker's default, used if the spec sets none.
const DEFAULT_CONSUMER_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The settings that a broker should report.
pub(crate) fn wanted(cluster: &ValidatedCluster) -> wire::Settings {
    let timeout = cluster.clients.consumer_timeout.unwrap_or(DEFAULT_CONSUMER_TIMEOUT);
    wire::Settings {
        replicas: cluster.replicas.into(),
        min_in_sync: cluster.min_in_sync.into(),
        consumer_timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
    }
}

/// Describes the settings that differ. `None` if none do, or if the broker reports none because it is inactive or too
/// old.
pub(crate) fn difference(reported: Option<&wire::Settings>, wanted: &wire::Settings) -> Option<String> {
    let reported = reported?;
    let pairs = [
        ("replicas", u64::from(reported.replicas), u64::from(wanted.replicas)),
        ("minInSync", reported.min_in_sync.into(), wanted.min_in_sync.into()),
        ("consumerTimeout (ms)", reported.consumer_timeout_ms, wanted.consumer_timeout_ms),
    ];
    let differ = pairs.iter().filter(|(_, is, should)| is != should);
    let texts: Vec<String> = differ.map(|(name, is, should)| format!("{name} {is} instead of {should}")).collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differing_settings_are_described_and_unreported_ones_are_ignored() {
        let wanted = wire::Settings { replicas: 3, min_in_sync: 2, consumer_timeout_ms: 1000 };
        assert_eq!(difference(None, &wanted), None);
        assert_eq!(difference(Some(&wanted), &wanted), None);
        let reported = wire::Settings { replicas: 5, min_in_sync: 1, ..wanted };
        let text = difference(Some(&reported), &wanted);
        assert_eq!(text.as_deref(), Some("replicas 5 instead of 3, minInSync 1 instead of 2"));
    }
}
