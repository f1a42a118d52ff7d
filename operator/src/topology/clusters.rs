//! Finds each cluster's primary and carries requests to it through gRPC `Management.Call`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Client, Resource, ResourceExt};
use serde_json::Value;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};
use understudy_crds::{BrokerCluster, ValidatedCluster};
use understudy_lease::with_causes;
use understudy_proto::HttpRequest;
use understudy_proto::http_request::Caller;
use understudy_proto::management_client::ManagementClient;

use super::broker::{Brokers, Request, Response};
use super::status::{Problem, Reason};
use super::tenants::with_current_access;
use crate::model::assignment::{Assignment, ClusterKey, TlsMaterial};
use crate::model::lineage::Lineage;
use crate::model::names::{FORMING_ANNOTATION, Names, selector_text};
use crate::model::pod::PodFacts;
use crate::supervisor::{Address, endpoint, open_channel};

/// Includes connecting, and replicating a change to the in-sync set.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// After an error, requests to the same primary fail at once for this long.
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(1);
/// Longer, so that a hung primary does not occupy the workers that all clusters share.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(30);
/// Enough for 100,000 bindings between one exchange and one queue.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

pub(crate) type ClusterStore = Store<DeserializeGuard<BrokerCluster>>;
type Assigned = Box<dyn Fn(&ClusterKey) -> Option<Assignment> + Send + Sync>;

pub(crate) struct Clusters {
    client: Client,
    store: ClusterStore,
    assigned: Assigned,
    connections: Mutex<HashMap<ClusterKey, Arc<Connection>>>,
}

/// A change in any field needs a new connection.
#[derive(PartialEq)]
struct Primary {
    pod: String,
    epoch: Option<i64>,
    selector: String,
    host: String,
    tls: TlsMaterial,
}

struct Connection {
    primary: Primary,
    channel: OnceCell<Channel>,
    /// The first error, and the time from which a new connection may replace this one.
    failure: OnceLock<(String, Instant)>,
}

impl Clusters {
    pub(crate) fn new(client: Client, store: ClusterStore, assigned: Assigned) -> Self {
        Self { client, store, assigned, connections: Mutex::default() }
    }

    fn stored(&self, (namespace, name): &ClusterKey) -> Option<Arc<DeserializeGuard<BrokerCluster>>> {
        self.store.get(&ObjectRef::new(name).within(namespace)).filter(|it| it.meta().deletion_timestamp.is_none())
    }

    fn assignment(&self, key: &ClusterKey, uid: Option<&String>) -> Option<Assignment> {
        (self.assigned)(key).filter(|assignment| Some(&assignment.target.cluster.uid) == uid)
    }

    /// As the supervisor last wrote it to the cluster's status. A broker that is no longer the primary refuses requests.
    fn primary(&self, key: &ClusterKey) -> Option<Primary> {
        let stored = self.stored(key)?;
        let Assignment { target, applied, .. } = self.assignment(key, stored.meta().uid.as_ref())?;
        let status = stored.0.as_ref().ok()?.status.as_ref()?;
        let (pod, name) = (status.primary.clone()?, &target.cluster.name);
        let host = Names::of(name).pod_host(&pod, &key.0);
        Some(Primary { pod, epoch: status.epoch, selector: selector_text(name), host, tls: applied.tls })
    }

    fn connections(&self) -> MutexGuard<'_, HashMap<ClusterKey, Arc<Connection>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connection(&self, key: &ClusterKey) -> Result<Arc<Connection>, String> {
        let primary = self.primary(key).ok_or("it has no primary")?;
        let mut connections = self.connections();
        if let Some(connection) = connections.get(key).filter(|connection| connection.primary == primary) {
            match connection.failure.get() {
                None => return Ok(connection.clone()),
                Some((why, until)) if Instant::now() < *until => return Err(why.clone()),
                Some(_) => {}
            }
        }
        connections.retain(|key, _| self.stored(key).is_some());
        let connection = Arc::new(Connection { primary, channel: OnceCell::new(), failure: OnceLock::new() });
        connections.insert(key.clone(), connection.clone());
        Ok(connection)
    }

    async fn connect(&self, namespace: &str, primary: &Primary) -> Result<Channel, String> {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let params = ListParams::default().labels(&primary.selector).fields(&format!("metadata.name={}", primary.pod));
        let pods = pods.list(&params).await;
        let pods = pods.map_err(|error| format!("cannot list its pods: {error}"))?;
        let pod = pods.into_iter().find(|pod| pod.name_any() == primary.pod).map(|pod| PodFacts::of(&pod));
        let address = pod.and_then(|pod| {
            let (ip, life) = (pod.ip?.parse().ok()?, (pod.uid, pod.container_id));
            Some(Address { ip, life, host: primary.host.clone(), tls: primary.tls.clone() })
        });
        let address = address.ok_or_else(|| format!("the pod {} has no IP address", primary.pod))?;
        let failed = |error| format!("cannot connect to {}: {}", primary.pod, with_causes(&error));
        endpoint(&address).map_err(failed)?.connect().await.map_err(failed)
    }

    /// Like [`Self::send`], on the supervisor's connection. For light requests that go to every cluster.
    pub(crate) async fn send_routine(&self, key: &ClusterKey, request: Request) -> Result<Response, String> {
        let channel: Channel =
            self.primary(key).and_then(|it| open_channel(&it.host)).ok_or("no primary is connected")?;
        let response = timeout(CALL_TIMEOUT, Box::pin(exchange(channel, request))).await;
        response.map_err(|_| "the primary did not answer")?.map_err(|status| status.message().to_owned())
    }

    pub(crate) async fn send(&self, key: &ClusterKey, request: Request) -> Result<Response, String> {
        let connection = self.connection(key)?;
        let Connection { primary, channel, failure } = &*connection;
        let attempt = async {
            let channel = channel.get_or_try_init(|| self.connect(&key.0, primary)).await?;
            exchange(channel.clone(), request).await.map_err(|status| match status.code() {
                Code::Unimplemented => {
                    format!("{} is inactive", primary.pod)
                }
                _ => format!("the request to {} failed: {}", primary.pod, status.message()),
            })
        };
        let (why, pause) = match timeout(CALL_TIMEOUT, attempt).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(why)) => (why, PAUSE_AFTER_ERROR),
            Err(_) => (format!("{} did not answer within {CALL_TIMEOUT:?}", primary.pod), PAUSE_AFTER_TIMEOUT),
        };
        Err(failure.get_or_init(|| (why, Instant::now() + pause)).0.clone())
    }
}

impl Brokers for Clusters {
    fn cluster(&self, key: &ClusterKey) -> Result<ValidatedCluster, Problem> {
        let (namespace, name) = key;
        let Some(stored) = self.stored(key) else {
            self.connections().remove(key);
            return Err(Reason::ClusterNotFound.with(format!(
                "BrokerCluster {namespace}/{name} does not exist, or the operator does not watch its namespace"
            )));
        };
        if stored.annotations().contains_key(FORMING_ANNOTATION) {
            let message =
                format!("waiting for BrokerCluster {namespace}/{name}: the other sets of its group have not joined");
            return Err(Reason::ClusterUnavailable.with(message));
        }
        // The assignment may lag behind a change of the allowed namespaces, so it serves only while the spec is invalid.
        let current = stored.0.as_ref().ok().and_then(|cluster| ValidatedCluster::parse(cluster).ok());
        let valid = current.or_else(|| Some(self.assignment(key, stored.meta().uid.as_ref())?.target.cluster));
        // If the spec cannot even be decoded, the tenants are unknown.
        valid.zip(stored.0.as_ref().ok()).map(|(valid, stored)| with_current_access(valid, stored)).ok_or_else(|| {
            Reason::ClusterUnavailable
                .with(format!("waiting for BrokerCluster {namespace}/{name}: its spec is invalid"))
        })
    }

    fn call<'a>(&'a self, key: &'a ClusterKey, request: Request) -> BoxFuture<'a, Result<Response, String>> {
        Box::pin(self.send(key, request))
    }

    fn call_routine<'a>(&'a self, key: &'a ClusterKey, request: Request) -> BoxFuture<'a, Result<Response, String>> {
        Box::pin(self.send_routine(key, request))
    }

    fn keys(&self) -> Vec<ClusterKey> {
        self.store.state().iter().map(|it| (it.namespace().unwrap_or_default(), it.name_any())).collect()
    }

    fn lineage(&self, key: &ClusterKey) -> Option<Lineage> {
        Some(self.assignment(key, self.stored(key)?.meta().uid.as_ref())?.applied.workload.lineage)
    }
}

async fn exchange(channel: Channel, request: Request) -> Result<Response, Status> {
    let request = HttpRequest {
        method: request.method.to_string(),
        target: request.path,
        headers: Vec::new(),
        body: request.body.map(|body| body.to_string().into()).unwrap_or_default(),
        caller: Some(Caller::Administrator(request.caller)),
    };
    let mut client = ManagementClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
    let mut parts = client.call(request).await?.into_inner();
    let first = parts.message().await?.ok_or_else(|| Status::unavailable("the response is empty"))?;
    let mut body = first.body.to_vec();
    while let Some(part) = parts.message().await? {
        if body.len() + part.body.len() > MAX_RESPONSE_BYTES {
            return Err(Status::out_of_range(format!("the response is larger than {MAX_RESPONSE_BYTES} bytes")));
        }
        body.extend_from_slice(&part.body);
    }
    let body = if body.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&body) };
    let body = body.map_err(|error| Status::internal(format!("the response is not JSON: {error}")))?;
    Ok(Response { status: first.status, body })
}
