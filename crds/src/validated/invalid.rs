//! What can be wrong with a spec: field, cause, cure.

use std::time::Duration;

use super::{MAX_CATCH_UPS, MAX_NAME_BYTES, MAX_REPLICAS, MIN_MEMORY_WATERMARK, MIN_REPLICAS};
use crate::amount::{Amount, AmountError};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCluster {
    #[error(
        "metadata.name {name:?} cannot be used in Service and pod names: use at most {MAX_NAME_BYTES} lowercase letters, \
         digits and '-', starting with a letter and not ending with '-'"
    )]
    Name { name: String },
    #[error("the object has no {0}: read it from the API server")]
    NotStored(&'static str),
    #[error("spec.replicas is {0}: choose {MIN_REPLICAS} to {MAX_REPLICAS}")]
    Replicas(i32),
    #[error("spec.minInSync is {min_in_sync}, but spec.replicas is {replicas}: choose 1 to {replicas}")]
    MinInSync { min_in_sync: i32, replicas: u8 },
    #[error("{field}: {source}")]
    Amount { field: String, source: AmountError },
    #[error("{0} is zero: set a positive quantity")]
    Zero(String),
    #[error(
        "spec.storage.freeWatermark is {watermark}, more than half of spec.storage.size ({size}): lower the watermark \
         or raise the size"
    )]
    FreeWatermark { watermark: Amount, size: Amount },
    #[error("spec.memory.watermarkPercent is {0}: choose {MIN_MEMORY_WATERMARK} to 100")]
    MemoryWatermark(i32),
    #[error(
        "spec.memory.budget is {budget}, which would keep publishers blocked: choose less than {percent}% \
         (spec.memory.watermarkPercent) of the memory limit ({limit})"
    )]
    MemoryBudget { budget: Amount, percent: u8, limit: Amount },
    #[error(
        "spec.resources: the {resource} request ({request}) exceeds its limit ({limit}): lower the request or raise \
         the limit"
    )]
    RequestAboveLimit { resource: String, request: Amount, limit: Amount },
    #[error("{field} {text:?} is not a duration: use an integer followed by ms, s or m, such as 500ms")]
    Time { field: &'static str, text: String },
    #[error("{field} {text:?} is not a time of day: use HH:MM in UTC, such as 02:30")]
    TimeOfDay { field: &'static str, text: String },
    #[error("{field} is {text}: choose between {least:?} and {most:?}")]
    TimeRange { field: &'static str, text: String, least: Duration, most: Duration },
    #[error(
        "spec.failover.backupTimeout is longer than spec.failover.leaseDuration: lower backupTimeout or raise \
         leaseDuration"
    )]
    BackupTimeoutAboveLease,
    #[error("spec.replication.maxCatchUps is {0}: choose 1 to {MAX_CATCH_UPS}")]
    MaxCatchUps(i32),
    #[error(
        "spec.replication.catchUpBandwidth is {bandwidth}, but brokers need 1Mi per concurrent catch-up to start and \
         maxCatchUps is {catch_ups}: set at least {catch_ups}Mi, or remove the limit"
    )]
    CatchUpBandwidth { bandwidth: Amount, catch_ups: u8 },
    #[error("{field} is {value}: choose {least} to {most}")]
    Range { field: &'static str, value: String, least: u64, most: u64 },
    #[error(
        "spec.clients.plaintext is Refuse, which requires spec.clients.tls: configure TLS or set plaintext to Serve"
    )]
    NoListener,
    #[error("spec.clients.tls has both secretName and issuer: remove one")]
    TwoCertificates,
    #[error(
        "spec.clients.tls.clientCertificates is Required, which needs a CA: set clientAuthority, or set \
         clientCertificates to Optional"
    )]
    NoClientAuthority,
    #[error("spec.clients.tls.dnsNames: {0:?} is not a valid DNS name: use letters, digits, '-' and '.'")]
    HostName(String),
    #[error("spec.service.{field} applies only to {types} Services: change spec.service.type or remove the field")]
    ServiceField { field: &'static str, types: &'static str },
    #[error("spec.service.amqpPort and amqpsPort are both {0}: choose different ports")]
    SamePort(u16),
    #[error("{field} does not match the Kubernetes Pod schema: {why}")]
    Shape { field: &'static str, why: String },
    #[error("spec.podTemplate.{0} is reserved for the operator: remove it")]
    Reserved(String),
    /// An error in the gateways' `resources`, `service` or `podTemplate`.
    #[error("{0}")]
    GatewayField(String),
    #[error(
        "spec.gateway cannot be used when spec.clients.tls.clientCertificates is Required, because a gateway cannot \
         present a client's certificate to the brokers: set clientCertificates to Optional or remove spec.gateway"
    )]
    GatewayClientCertificates,
    #[error(
        "spec.gateway requires the SASL mechanism PLAIN, with which gateways log in to the brokers: add it to \
         spec.clients.saslMechanisms or remove spec.gateway"
    )]
    GatewayMechanisms,
    #[error("spec.gateway.brokerServerName: {0:?} is not a valid DNS name: use letters, digits, '-' and '.'")]
    GatewayServerName(String),
    #[error(
        "spec.management.enabled is true, but spec.clients allows no passwords without TLS: configure \
         spec.clients.tls or remove spec.management.enabled"
    )]
    ManagementNeedsTls,
    #[error(
        "spec.service uses the management port {0} for AMQP: choose another amqpPort or amqpsPort, or remove \
         spec.management.addToService"
    )]
    ManagementPortTaken(u16),
    #[error("{field}: {value:?} is not valid: {remedy}")]
    Value { field: String, value: String, remedy: String },
    /// Does not quote the value, which may be large or contain a password.
    #[error("{field} is not valid: {remedy}")]
    Field { field: &'static str, remedy: &'static str },
    #[error("spec.clients.tokens names no issuer: set serviceAccounts or oidc, or remove spec.clients.tokens")]
    NoTokenIssuer,
    #[error(
        "spec.clients.tokens requires the SASL mechanism PLAIN: add it to spec.clients.saslMechanisms or remove \
         spec.clients.tokens"
    )]
    TokenMechanisms,
    #[error("{0} is empty: list the networks of the load balancers, or remove proxyProtocol")]
    NoProxyNetworks(String),
    #[error(
        "spec.service.ipFamilies can have two entries only if they differ and ipFamilyPolicy is PreferDualStack or \
         RequireDualStack"
    )]
    IpFamilies,
    /// An error in `spec.anyService`.
    #[error("{0}")]
    AnyServiceField(String),
    /// An error in the pod template of a backup or restore Job.
    #[error("{0}")]
    JobField(String),
}

impl InvalidCluster {
    pub(super) fn value(field: &str, value: &str, remedy: &str) -> Self {
        Self::Value { field: field.to_owned(), value: value.chars().take(80).collect(), remedy: remedy.to_owned() }
    }
}
