//! Implements the management API's [`Host`] trait for this process.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::TryStreamExt;
use http::StatusCode;
use rustix::process::{Resource, getrlimit};
use serde_json::Value;
use tonic::{Code, Request, Status};
use understudy_core::{Account, AdminCommand, DefinitionSelection};
use understudy_group::GroupStatus;
use understudy_management::{
    ApiError, Client, GroupChange, GroupOutcome, GroupResolution, Host, LinkId, LinkReport, Listener, NodeReport,
    ProcessFacts, Progress,
};
use understudy_net::tls::AmqpsMetrics;
use understudy_node::RoleStatus;
use understudy_proto as wire;
use understudy_proto::control_server::Control;
use understudy_proto::management_client::ManagementClient;
use understudy_record::{Epoch, ReplicaName};

use crate::admin::{Caller, LocalNode, definitions_to_wire};
use crate::auth::Authenticator;
use crate::config::{Config, LeasePlace};
use crate::control::ControlService;
use crate::links::Links;
use crate::metrics::Metrics;
use crate::peers::Dialer;

/// The timeout for another replica's report. A frozen replica delays the pages that show it by this long.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a report is cached, because fetching one costs a TLS handshake.
const REPORT_LIFETIME: Duration = Duration::from_secs(1);

type CachedReport = Arc<tokio::sync::Mutex<Option<(Instant, Option<Value>)>>>;

/// The parts of the process that the API uses.
pub(crate) struct Process {
    pub(crate) config: Arc<Config>,
    pub(crate) auth: Arc<Authenticator>,
    pub(crate) links: Arc<Links>,
    pub(crate) control: ControlService,
    pub(crate) dialer: Dialer,
    pub(crate) tls_metrics: Option<AmqpsMetrics>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) reports: Reports,
}

/// The latest report of each other replica.
#[derive(Default)]
pub(crate) struct Reports(Mutex<BTreeMap<ReplicaName, CachedReport>>);

impl Process {
    async fn cached_report(&self, name: &ReplicaName) -> Option<Value> {
        let cached =
            self.reports.0.lock().unwrap_or_else(PoisonError::into_inner).entry(name.clone()).or_default().clone();
        let mut cached = cached.lock().await;
        if cached.as_ref().is_none_or(|(at, _)| at.elapsed() >= REPORT_LIFETIME) {
            let report = tokio::time::timeout(REPORT_TIMEOUT, self.fetch_report(name)).await.ok().flatten();
            *cached = Some((Instant::now(), report));
        }
        cached.as_ref()?.1.clone()
    }

    async fn fetch_report(&self, name: &ReplicaName) -> Option<Value> {
        let channel = self.dialer.connect(name, &self.config.address_of(name)?).await.ok()?.channel;
        let report = ManagementClient::new(channel).describe(wire::DescribeRequest {}).await.ok()?;
        serde_json::from_str(&report.get_ref().json).ok()
    }

    fn listeners(&self) -> Vec<Listener> {
        let Config { clients, management, http_listen, grpc_listen, .. } = &*self.config;
        let all = [
            ("amqp", clients.amqp_listen),
            ("amqp/ssl", clients.tls.as_ref().map(|tls| tls.listen)),
            ("http", management.listen),
            ("https", management.tls_listen),
            ("http/prometheus", Some(*http_listen)),
            ("clustering", Some(*grpc_listen)),
        ];
        all.into_iter()
            .filter_map(|(protocol, address)| Some(Listener { protocol: protocol.to_owned(), address: address? }))
            .collect()
    }
}

#[tonic::async_trait]
impl Host for Process {
    async fn authenticate(&self, client: &Client, user: &str, password: &[u8]) -> Option<(String, Account)> {
        self.auth.verify_http(client, user, password).await
    }

    fn is_file_user(&self, user: &str) -> bool {
        self.auth.is_file_user(user)
    }

    fn people(&self) -> Vec<understudy_management::Person> {
        self.auth.people()
    }

    async fn administer(
        &self,
        user: &str,
        client: Option<SocketAddr>,
        changes: Vec<wire::AdminChange>,
    ) -> Result<Vec<wire::AdminOutcome>, ApiError> {
        self.control.group.administer_for(&Caller { user: user.to_owned(), client }, changes).await.map_err(unavailable)
    }

    async fn apply_locally(
        &self,
        user: &str,
        client: Option<SocketAddr>,
        command: AdminCommand,
    ) -> Result<(), ApiError> {
        let (node, caller): (LocalNode, Caller) =
            (LocalNode::new(self.control.core.clone()), Caller { user: user.to_owned(), client });
        let refusal: Option<String> = node.apply_locally(caller, command).await.map_err(unavailable)?;
        refusal.map_or(Ok(()), |reason| Err(ApiError::bad_request(reason)))
    }

    async fn preview(
        &self,
        user: &str,
        changes: Vec<wire::AdminChange>,
    ) -> Result<(Vec<wire::AdminOutcome>, Vec<(String, String)>), ApiError> {
        self.control.group.preview(user, changes).await
    }

    async fn select_definitions(&self, selection: DefinitionSelection) -> Result<wire::Definitions, ApiError> {
        let selected = self.control.core.inspect(move |core| core.select_definitions(&selection)).await;
        let mut whole = wire::Definitions::default();
        let parts = definitions_to_wire(selected.ok_or_else(ApiError::primary_changed)?.with_written_patterns());
        parts.into_iter().for_each(|part| whole.append(part));
        Ok(whole)
    }

    async fn definitions(&self, topology: bool) -> Result<wire::Definitions, ApiError> {
        let parts = self.control.read_definitions(Request::new(wire::ReadDefinitionsRequest { topology })).await;
        let join = |mut whole: wire::Definitions, part| {
            whole.append(part);
            std::future::ready(Ok(whole))
        };
        parts.map_err(unavailable)?.into_inner().try_fold(wire::Definitions::default(), join).await.map_err(unavailable)
    }

    async fn switch_over(&self, from: Epoch, to: Option<String>) -> Result<(u64, String), ApiError> {
        let request = wire::HandOverRequest { epoch: from.0, to: to.unwrap_or_default(), goes_away: false };
        match self.control.hand_over(Request::new(request)).await.map(tonic::Response::into_inner) {
            Ok(wire::HandOverReply { epoch, primary }) => Ok((epoch, primary)),
            Err(status) if status.code() == Code::FailedPrecondition => {
                Err(ApiError::new(StatusCode::CONFLICT, "refused", status.message()))
            }
            Err(status) => Err(unavailable(status)),
        }
    }

    async fn group_status(&self) -> Result<GroupStatus, ApiError> {
        self.control.group.status().await
    }

    async fn change_group(&self, change: GroupChange) -> Result<GroupOutcome, ApiError> {
        self.control.group.change(change).await
    }

    async fn resolve_group_conflict(&self, resolution: GroupResolution) -> Result<(), ApiError> {
        self.control.group.resolve_conflict(resolution).await
    }

    fn links(&self) -> Vec<LinkReport> {
        self.links.reports()
    }

    fn link(&self, id: &LinkId) -> Option<LinkReport> {
        self.links.report(id)
    }

    fn restart_link(&self, id: &LinkId) -> bool {
        self.links.restart(id)
    }

    fn own_report(&self) -> NodeReport {
        let (status, usage) =
            (self.control.core.shared().status.borrow().clone(), *self.control.core.shared().usage.borrow());
        let catch_up = if let RoleStatus::Backup { catch_up, .. } = status.role { catch_up } else { None };
        NodeReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            process_id: std::process::id(),
            uptime_ms: self.control.started.elapsed().as_millis() as u64,
            processors: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            memory_bytes: usage.resident,
            memory_watermark_bytes: usage.limit / 100 * u64::from(self.config.memory_watermark),
            memory_alarm: usage.alarms.memory.is_some(),
            disk_free_bytes: usage.disk_free,
            disk_watermark_bytes: usage.disk_free_watermark,
            disk_alarm: usage.alarms.disk.is_some(),
            // Linux 6.2 and later report the number of open files as this directory's size, which avoids listing it.
            open_files: std::fs::metadata("/proc/self/fd")
                .ok()
                .map(|directory| directory.len())
                .filter(|count| *count > 0),
            open_files_limit: getrlimit(Resource::Nofile).current,
            listeners: self.listeners(),
            certificate_expires: self.tls_metrics.as_ref().map(AmqpsMetrics::certificate_expires),
            catch_up: catch_up.map(|progress| Progress {
                queues_done: progress.queues_done,
                queues: progress.queues,
                bytes_done: progress.bytes_done,
                bytes: progress.bytes,
                remaining_seconds: progress.remaining.map(|remaining| remaining.as_secs()),
                place: progress.place,
            }),
            obstacle: status.needs_upgrade.or(status.inconsistency).or(status.waits),
            failovers: Vec::new(),
        }
    }

    async fn peer_report(&self, name: &ReplicaName) -> Option<NodeReport> {
        serde_json::from_value(self.cached_report(name).await?).ok()
    }

    async fn peer_health(&self, name: &ReplicaName) -> Option<Value> {
        self.cached_report(name).await?.get_mut("health").map(Value::take)
    }

    /// Reads the gauges that the alerts read.
    fn process_facts(&self) -> ProcessFacts {
        let runs_on_kubernetes: bool = matches!(self.config.lease, LeasePlace::Kubernetes { .. });
        let mut facts: ProcessFacts = ProcessFacts { runs_on_kubernetes, ..ProcessFacts::default() };
        for family in self.metrics.registry().gather() {
            for metric in family.get_metric() {
                let label = || metric.get_label().first().map(|label| label.value().to_owned()).unwrap_or_default();
                match (family.name(), metric.get_gauge().get_value() as i64) {
                    ("understudy_token_keys", 0) => facts.issuers_without_keys.push(label()),
                    ("understudy_amqps_certificate_unusable", 1) => facts.is_certificate_unusable = true,
                    ("understudy_peer_certificate_not_after_seconds", end @ 1..) => {
                        facts.peer_certificates.push((label(), end));
                    }
                    _ => {}
                }
            }
        }
        let status = self.control.core.shared().status.borrow();
        (facts.inconsistencies, facts.needs_upgrade) = (status.inconsistencies, status.needs_upgrade.clone());
        facts
    }
}

fn unavailable(status: Status) -> ApiError {
    ApiError::unavailable(status.message())
}
