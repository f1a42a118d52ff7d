//! The contract between the operator, which publishes a sidecar gateway's settings, and the pods that read them.

/// Selects a pod for injection. Its value is a *target*: `NAME.NAMESPACE` of a BrokerCluster or BrokerGroup.
pub const LABEL: &str = "understudy.dev/gateway";
/// Follows the target in the name of the Secret.
pub const SECRET_SUFFIX: &str = "-sidecar";
/// Where the Secret is mounted, for its key `ca.crt`.
pub const MOUNT_PATH: &str = "/etc/understudy/broker-ca";
/// The gateway's flags that the Secret can set, each with the environment variable that is its key. The first is required.
pub const SETTINGS: [(&str, &str); 7] = [
    ("brokers", "UNDERSTUDY_GATEWAY_BROKERS"),
    ("set", "UNDERSTUDY_GATEWAY_SETS"),
    ("set-address", "UNDERSTUDY_GATEWAY_SET_ADDRESS"),
    ("broker-ca", "UNDERSTUDY_GATEWAY_BROKER_CA"),
    ("broker-server-name", "UNDERSTUDY_GATEWAY_BROKER_SERVER_NAME"),
    ("session-timeout-ms", "UNDERSTUDY_GATEWAY_SESSION_TIMEOUT_MS"),
    ("resume-timeout-ms", "UNDERSTUDY_GATEWAY_RESUME_TIMEOUT_MS"),
];
