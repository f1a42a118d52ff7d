//! Sends administrative requests to the primary's `Control` service.
//!
//! A local cluster is found through its directory. A cluster on Kubernetes is reached by port forwarding, with the
//! client certificate from its Secret. A pod in that Kubernetes cluster can connect directly instead.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use tonic::transport::Channel;
use understudy_proto::control_client::ControlClient;
use understudy_proto::{self as proto, AdminChange, AdminOutcome};

use super::direct;
use super::port_forward::{self, PortForward};
use super::retry::{ConnectError, RequestError, read_from_primary, with_primary};
use crate::arguments::{KubeOptions, TargetOptions};
pub(super) use crate::control::administrator;
use crate::control::{self, ControlError, Tls};
use crate::kubernetes::{Kubernetes, api_error};
use crate::local::cluster_file::ClusterFile;
use crate::local::query;
use crate::progress::Progress;

/// Brokers accept up to five times as many.
const CHANGES_PER_REQUEST: usize = 200;

/// The cluster to administer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Local(PathBuf),
    Kubernetes {
        kube_options: KubeOptions,
        name: String,
    },
    /// `HOST:PORT` entries, each of which may resolve to several brokers.
    Direct {
        brokers: Vec<String>,
        tls_dir: PathBuf,
    },
}

/// The result of a sequence of changes, which may have been applied only in part.
#[derive(Debug)]
pub(super) struct BatchResult {
    /// The outcomes of the first changes, in order.
    pub(super) outcomes: Vec<AdminOutcome>,
    /// The number of changes sent. Those without an outcome may have been applied.
    pub(super) sent: usize,
    /// Why the remaining changes have no outcome.
    pub(super) failure: Option<anyhow::Error>,
}

pub(super) struct Primary {
    pub(super) channel: Channel,
    /// Forwarding stops when this is dropped.
    _forward: Option<PortForward>,
}

impl Primary {
    /// Fails with `FAILED_PRECONDITION` if the broker is no longer the primary.
    pub(super) async fn status(&self) -> Result<proto::Status, tonic::Status> {
        // Only the first report is read, so the interval does not matter.
        let request = proto::WatchRequest { interval_ms: 1000 };
        let first = ControlClient::new(self.channel.clone()).watch(request).await?.into_inner().message().await?;
        let status = first.filter(|status| status.role() == proto::Role::Primary);
        status.ok_or_else(|| tonic::Status::failed_precondition("the broker is no longer the primary"))
    }
}

impl TryFrom<TargetOptions> for Target {
    type Error = anyhow::Error;

    fn try_from(options: TargetOptions) -> anyhow::Result<Self> {
        match (options.dir, options.cluster, options.tls_dir) {
            (Some(dir), None, None) => Ok(Self::Local(dir)),
            (None, Some(name), None) => Ok(Self::Kubernetes { kube_options: options.kube_options, name }),
            (None, None, Some(tls_dir)) => Ok(Self::Direct { brokers: options.brokers, tls_dir }),
            _ => Err(anyhow!("select a cluster with one of --cluster, --dir and --brokers")),
        }
    }
}

impl Target {
    /// Applies the changes in order. Earlier changes are not rolled back if a later request fails.
    pub(super) async fn administer(&self, changes: &[AdminChange]) -> BatchResult {
        administer(changes, async |request| {
            let named = || proto::with_caller(request.clone(), &administrator());
            self.send(async |client| client.administer(named()).await.map(tonic::Response::into_inner)).await
        })
        .await
    }

    /// With `topology`, also reads exchanges, queues and bindings.
    pub(super) async fn definitions(&self, topology: bool) -> anyhow::Result<proto::Definitions> {
        let request = proto::ReadDefinitionsRequest { topology };
        let read = async |primary: Primary| {
            let mut parts = ControlClient::new(primary.channel.clone()).read_definitions(request).await?.into_inner();
            let mut whole = proto::Definitions::default();
            while let Some(part) = parts.message().await? {
                whole.append(part);
            }
            Ok(whole)
        };
        read_from_primary(|| self.primary(), read).await
    }

    /// The primary's status.
    pub(super) async fn status(&self) -> anyhow::Result<proto::Status> {
        read_from_primary(|| self.primary(), async |primary: Primary| primary.status().await).await
    }

    async fn send<T>(
        &self,
        call: impl AsyncFn(&mut ControlClient<Channel>) -> Result<T, tonic::Status>,
    ) -> Result<T, RequestError> {
        // The closure owns the connection, which closes when the call ends.
        with_primary(
            || self.primary(),
            async |primary: Primary| call(&mut ControlClient::new(primary.channel.clone())).await,
        )
        .await
    }

    pub(super) async fn primary(&self) -> Result<Primary, ConnectError> {
        match self {
            Self::Local(dir) => local(dir).await,
            Self::Kubernetes { kube_options, name } => connect_forwarded(kube_options, name).await,
            Self::Direct { brokers, tls_dir } => {
                let tls = Tls::read(tls_dir).map_err(anyhow::Error::from)?;
                let channel = direct::primary(brokers, &tls).await.map_err(ConnectError::Transient)?;
                Ok(Primary { channel, _forward: None })
            }
        }
    }
}

async fn administer(
    changes: &[AdminChange],
    send: impl AsyncFn(proto::AdministerRequest) -> Result<proto::AdministerReply, RequestError>,
) -> BatchResult {
    let mut done = BatchResult { outcomes: Vec::new(), sent: 0, failure: None };
    let progress: Progress = Progress::new();
    for part in changes.chunks(CHANGES_PER_REQUEST) {
        if changes.len() > 1 {
            progress.describe(&format!("applied {} of {} changes", done.sent, changes.len()));
        }
        match send(proto::AdministerRequest { changes: part.to_vec() }).await {
            Ok(reply) => {
                done.sent += part.len();
                let answered = reply.outcomes.len();
                done.outcomes.extend(reply.outcomes.into_iter().take(part.len()));
                if answered != part.len() {
                    let error = anyhow!("the broker received {} changes but returned {answered} results", part.len());
                    done.failure = Some(error);
                    break;
                }
            }
            Err(RequestError { error, may_be_applied }) => {
                done.sent += if may_be_applied { part.len() } else { 0 };
                done.failure = Some(error);
                break;
            }
        }
    }
    done
}

async fn local(dir: &Path) -> Result<Primary, ConnectError> {
    let file = ClusterFile::read(dir).map_err(anyhow::Error::from)?;
    let tls = Tls::read(&file.tls_dir).map_err(anyhow::Error::from)?;
    let replies = query::statuses(&file, &tls).await;
    let Some((broker, _)) = query::primary(&file, &replies) else {
        return Err(ConnectError::Transient(anyhow!("the cluster has no primary")));
    };
    let channel = connected(broker.grpc, &tls).await?;
    Ok(Primary { channel, _forward: None })
}

async fn connect_forwarded(kube_options: &KubeOptions, name: &str) -> Result<Primary, ConnectError> {
    let kubernetes = Kubernetes::connect(kube_options).await?;
    let (pod, tls) = primary_of(&kubernetes, name).await?;
    let forward = port_forward::start(kube_options, &kubernetes.namespace, &pod).await?;
    let channel = connected(forward.address, &tls).await?;
    Ok(Primary { channel, _forward: Some(forward) })
}

/// An unreachable broker is a transient error. The status may still name a primary that has just died, and kubectl
/// still forwards to its pod. No request has been sent yet, so it is safe to retry with its successor.
async fn connected(address: SocketAddr, tls: &Tls) -> Result<Channel, ConnectError> {
    control::connected(address, tls).await.map_err(|error| match error {
        ControlError::Unreachable { .. } => ConnectError::Transient(error.into()),
        ControlError::Read { .. } | ControlError::Certificates { .. } => ConnectError::Permanent(error.into()),
    })
}

/// Returns the primary's pod name and the certificates for connecting to it.
async fn primary_of(kubernetes: &Kubernetes, name: &str) -> Result<(String, Tls), ConnectError> {
    let cluster = kubernetes.cluster(Some(name)).await?;
    let Some(pod) = cluster.primary() else {
        let why = cluster.condition_text("Available");
        return Err(ConnectError::Transient(anyhow!("the cluster has no primary: {why}")));
    };
    Ok((pod.to_owned(), certificates(kubernetes, cluster.name()).await?))
}

/// The certificates for connecting to the brokers of a BrokerCluster.
pub(super) async fn certificates(kubernetes: &Kubernetes, name: &str) -> anyhow::Result<Tls> {
    let secrets: Api<Secret> = kubernetes.api();
    let secret = format!("{name}-tls");
    let found = secrets.get(&secret).await.map_err(api_error);
    let found = found.with_context(|| format!("cannot read Secret {secret}"))?;
    let field = |field: &str| {
        let value = found.data.as_ref().and_then(|data| data.get(field));
        value.map(|value| value.0.clone()).with_context(|| format!("Secret {secret} has no key {field}"))
    };
    Ok(Tls::from_pem(&field("ca.crt")?, &field("tls.crt")?, &field("tls.key")?))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::fake_api::{FakeApi, cluster_path};
    use crate::local::pki;

    #[tokio::test]
    async fn a_wrong_name_or_missing_permission_is_permanent_and_no_primary_is_transient() {
        let api = FakeApi::with_cluster("orders");
        let kubernetes = api.kubernetes();
        let found = async |name| match primary_of(&kubernetes, name).await {
            Ok((pod, _)) => format!("found: {pod}"),
            Err(ConnectError::Transient(error)) => format!("transient: {error:#}"),
            Err(ConnectError::Permanent(error)) => format!("permanent: {error:#}"),
        };
        let secret = "/api/v1/namespaces/shop/secrets/orders-tls";
        assert_eq!(found("order").await, "permanent: there is no BrokerCluster order in namespace shop");
        assert_eq!(found("orders").await, "permanent: cannot read Secret orders-tls: NotFound (404)");
        api.refuse(secret, http::StatusCode::FORBIDDEN);
        assert_eq!(found("orders").await, "permanent: cannot read Secret orders-tls: Forbidden (403)");
        api.change(&cluster_path("orders"), |cluster| cluster["status"]["primary"] = serde_json::Value::Null);
        let expected = "transient: the cluster has no primary: Available is True, PrimaryServing";
        assert!(found("orders").await.starts_with(expected), "{}", found("orders").await);
    }

    #[tokio::test]
    async fn an_unreachable_broker_is_a_transient_error() {
        let dir = tempfile::tempdir().unwrap();
        pki::ensure(dir.path(), pki::Use::Peers, time::OffsetDateTime::now_utc()).unwrap();
        let tls = Tls::read(dir.path()).unwrap();
        // A closed port, and a listener that accepts and then closes, as kubectl does for a dead broker.
        let gone = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let hangs_up = listener.local_addr().unwrap();
        std::thread::spawn(move || listener.incoming().take(1).for_each(drop));
        for address in [gone, hangs_up] {
            let found = connected(address, &tls).await.map(drop);
            assert!(matches!(found, Err(ConnectError::Transient(_))), "{found:?}");
        }
    }

    #[tokio::test]
    async fn batches_count_the_changes_sent_and_answered() {
        let changes = vec![AdminChange::default(); 450];
        let answered = |request: &proto::AdministerRequest, less: usize| proto::AdministerReply {
            outcomes: vec![AdminOutcome::default(); request.changes.len() - less],
        };
        let all = administer(&changes, async |request| Ok(answered(&request, 0))).await;
        assert_eq!((all.outcomes.len(), all.sent, all.failure.is_none()), (450, 450, true));

        // The second of three requests fails, so the third is not sent.
        for (may_be_applied, sent) in [(true, 400), (false, 200)] {
            let requests = Mutex::new(0);
            let broken = administer(&changes, async |request| {
                let mut requests = requests.lock().unwrap();
                *requests += 1;
                match *requests {
                    1 => Ok(answered(&request, 0)),
                    _ => Err(RequestError { error: anyhow!("away"), may_be_applied }),
                }
            });
            let broken = broken.await;
            assert_eq!((broken.outcomes.len(), broken.sent), (200, sent));
            assert_eq!((broken.failure.unwrap().to_string().as_str(), *requests.lock().unwrap()), ("away", 2));
        }

        let short = administer(&changes, async |request| Ok(answered(&request, 1))).await;
        assert_eq!((short.outcomes.len(), short.sent), (199, 200));
        assert_eq!(short.failure.unwrap().to_string(), "the broker received 200 changes but returned 199 results");
    }
}
