//! The Lease as a `coordination.k8s.io/v1` Lease. Every write replaces the whole object and carries the expected
//! `resourceVersion`, so the API server performs the compare-and-swap. A write starts from the object as it was at that
//! version, which preserves owner references and other programs' labels and annotations.
//!
//! | Value | Stored in |
//! | --- | --- |
//! | Holder | `spec.holderIdentity`, as `name/store/process` |
//! | Epoch | `spec.leaseTransitions` |
//! | In-sync set | Annotation `understudy.dev/in-sync`, separated by commas |
//! | Highest epoch that may have been assigned | Annotation `understudy.dev/given-epoch`, if above the epoch |
//! | Duration | Annotation `understudy.dev/lease-duration-ms`, and rounded up in `spec.leaseDurationSeconds` |
//! | Cluster version | Annotation `understudy.dev/version`; the default is 1 |
//! | Log ID and commit position | Annotation `understudy.dev/continuity` |
//! | Members' addresses | Annotation `understudy.dev/addresses`; a write without addresses leaves it unchanged |
//! | Last renewal | `spec.renewTime`, by the writer's clock |
//! | Incarnation | `metadata.uid` |
//!
//! A Lease without holder, epoch and set is blank. A copy that was restored from a backup also counts as blank, because
//! it may be older or newer than the volumes. The replicas' logs then decide the election (rule 7).
//!
//! The store needs the RBAC verbs `get`, `list`, `watch`, `create` and `update`.

mod encoding;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{BoxStream, StreamExt, unfold};
use k8s_openapi::api::coordination::v1::Lease as KubeLease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, PostParams};
use kube::runtime::watcher;
use understudy_election::{Lease, Stored, Version};

use crate::{LeaseError, LeaseStore, SwapError, api_error_text};
pub use encoding::{
    ADDRESSES_ANNOTATION, CONTINUITY_ANNOTATION, DURATION_ANNOTATION, GIVEN_EPOCH_ANNOTATION, IN_SYNC_ANNOTATION,
    VERSION_ANNOTATION,
};

/// The bounds of a watch's idle timeout, which is three quarters of the lease duration. A primary renews twice per
/// duration, so a watch that is silent for longer has lost its connection, or the primary has stopped renewing. One
/// read tells which. While the Lease is missing or blank, the timeout starts at the lower bound and doubles with each
/// read that shows no change. With shorter timeouts, an operator with many clusters would burden the API server.
const SHORTEST_QUIET: Duration = Duration::from_secs(2);
const LONGEST_QUIET: Duration = Duration::from_secs(10);

/// The pause before a failed watch restarts: short compared with a failover, but long enough to spare the API server.
const WATCH_RETRY: Duration = Duration::from_millis(250);

/// Turns off kube's retries. By default it repeats a request after 429, 503 and 504, which hides throttling behind a
/// timeout and can report a write as refused although an earlier attempt was applied (rule 3).
pub fn without_retries(mut config: kube::Config) -> kube::Config {
    config.default_retry = false;
    config
}

/// A client for [`KubernetesLease`], configured from the environment.
///
/// # Errors
/// If there is neither a service account nor a usable kubeconfig.
pub async fn client_without_retries() -> kube::Result<kube::Client> {
    without_retries(kube::Config::infer().await.map_err(kube::Error::InferConfig)?).try_into()
}

/// A lease store that uses one named Lease in one namespace.
#[derive(Clone)]
pub struct KubernetesLease {
    api: Api<KubeLease>,
    name: String,
    request_timeout: Duration,
    labels: BTreeMap<String, String>,
    owner: Option<OwnerReference>,
    /// The object as last seen, which saves a read before each write. It is used only if it has the expected version.
    seen: Arc<Mutex<Option<KubeLease>>>,
}

impl KubernetesLease {
    /// `client` must be configured [`without_retries`]. `request_timeout` applies to every request, and a write that
    /// exceeds it fails with [`SwapError::Unknown`].
    pub fn new(client: kube::Client, namespace: &str, name: &str, request_timeout: Duration) -> Self {
        let api = Api::namespaced(client, namespace);
        let (labels, owner, seen) = (BTreeMap::new(), None, Arc::default());
        Self { api, name: name.to_owned(), request_timeout, labels, owner, seen }
    }

    /// Sets the labels and the owner of a Lease that this store creates. An existing Lease keeps its own.
    #[must_use]
    pub fn with_create_metadata(mut self, labels: BTreeMap<String, String>, owner: Option<OwnerReference>) -> Self {
        (self.labels, self.owner) = (labels, owner);
        self
    }

    /// Returns the object at the version `expected`, from the cache or the API server.
    async fn object_at(&self, expected: &Version) -> Result<KubeLease, SwapError> {
        let is_expected = |object: &KubeLease| encoding::version(object).is_ok_and(|version| version == *expected);
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(object) = seen.filter(is_expected) {
            return Ok(object);
        }
        // Nothing has been written yet, so any failure here is a refusal.
        let found = self.bounded(self.api.get_opt(&self.name)).await;
        let found = found
            .map_err(|failure| SwapError::Refused { why: format!("cannot read it before the update: {failure}") })?;
        found.filter(is_expected).ok_or(SwapError::Conflict)
    }

    fn remember(&self, object: Option<&KubeLease>) {
        *self.seen.lock().unwrap_or_else(PoisonError::into_inner) = object.cloned();
    }

    /// Caches the object that a successful write returned, and returns its version.
    fn written(&self, object: &KubeLease) -> Result<Version, SwapError> {
        self.remember(Some(object));
        // Without a version, the caller could not tell this write from a later one by another process.
        encoding::version(object)
            .map_err(|error| SwapError::Unknown { why: format!("invalid response from the API server: {error}") })
    }

    async fn bounded<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Result<T, Failure> {
        match tokio::time::timeout(self.request_timeout, request).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(Failure::Kube(error)),
            Err(_) => Err(Failure::Timeout(self.request_timeout)),
        }
    }
}

#[async_trait]
impl LeaseStore for KubernetesLease {
    async fn read(&self) -> Result<Stored, LeaseError> {
        let found = self.bounded(self.api.get_opt(&self.name)).await;
        let found = found.map_err(|failure| LeaseError::Unavailable { why: failure.to_string() })?;
        self.remember(found.as_ref());
        encoding::decode(found.as_ref())
    }

    async fn create(&self) -> Result<Version, SwapError> {
        let object = encoding::blank(&self.name, &self.labels, self.owner.as_ref());
        let created = self.bounded(self.api.create(&PostParams::default(), &object)).await;
        // A 404 means that the namespace is missing, which is not a conflict.
        self.written(&created.map_err(|failure| failure.of_write(Missing::Refused))?)
    }

    async fn swap(&self, expected: &Version, lease: &Lease) -> Result<Version, SwapError> {
        let mut object = self.object_at(expected).await?;
        encoding::write_into(&mut object, lease, expected.incarnation())?;
        let swapped = self.bounded(self.api.replace(&self.name, &PostParams::default(), &object)).await;
        // A 404 means that the Lease was deleted, so the expected version no longer exists.
        self.written(&swapped.map_err(|failure| failure.of_write(Missing::Conflict))?)
    }

    fn watch(&self) -> BoxStream<'static, Result<Stored, LeaseError>> {
        unfold(Watch::new(self.clone()), |mut watch| async move { Some((watch.next().await, watch)) }).boxed()
    }
}

/// A watch that restarts after errors, and detects a dead connection by reading the Lease.
struct Watch {
    store: KubernetesLease,
    events: Option<BoxStream<'static, watcher::Result<Option<KubeLease>>>>,
    /// The `resourceVersion` that was last yielded. `Some(None)` means that the Lease was absent.
    last: Option<Option<String>>,
    retry_after_error: bool,
    /// The duration of the Lease that was last seen, unless it was absent, blank or invalid.
    duration: Option<Duration>,
    /// The idle timeout: how long the watch may be silent before the Lease is read.
    patience: Duration,
}

impl Watch {
    fn new(store: KubernetesLease) -> Self {
        Self { store, events: None, last: None, retry_after_error: false, duration: None, patience: SHORTEST_QUIET }
    }

    async fn next(&mut self) -> Result<Stored, LeaseError> {
        if std::mem::take(&mut self.retry_after_error) {
            tokio::time::sleep(WATCH_RETRY).await;
        }
        loop {
            let (api, name) = (&self.store.api, &self.store.name);
            let events = self.events.get_or_insert_with(|| watcher::watch_object(api.clone(), name).boxed());
            let seen = match tokio::time::timeout(self.patience, events.next()).await {
                Ok(Some(Ok(seen))) => seen,
                Ok(Some(Err(error))) => return Err(self.failed(api_error_text(&error))),
                Ok(None) => return Err(self.failed("the watch has ended".to_owned())),
                Err(_) => match self.store.bounded(api.get_opt(name)).await {
                    Ok(found) => {
                        if self.is_news(found.as_ref()) {
                            self.events = None;
                        }
                        found
                    }
                    Err(failure) => return Err(self.failed(failure.to_string())),
                },
            };
            if self.is_news(seen.as_ref()) {
                self.store.remember(seen.as_ref());
                self.last = Some(seen.as_ref().and_then(|lease| lease.metadata.resource_version.clone()));
                let stored = encoding::decode(seen.as_ref());
                self.duration = stored.as_ref().ok().and_then(|stored| stored.lease().map(Lease::duration));
                self.patience = self.duration.unwrap_or_default().mul_f32(0.75).clamp(SHORTEST_QUIET, LONGEST_QUIET);
                return stored;
            }
            if self.duration.is_none() {
                self.patience = LONGEST_QUIET.min(self.patience * 2);
            }
        }
    }

    fn is_news(&self, seen: Option<&KubeLease>) -> bool {
        self.last != Some(seen.and_then(|lease| lease.metadata.resource_version.clone()))
    }

    fn failed(&mut self, why: String) -> LeaseError {
        self.events = None;
        self.retry_after_error = true;
        LeaseError::Unavailable { why }
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error("{}", api_error_text(.0))]
    Kube(kube::Error),
}

/// How to interpret a 404 response to a write.
#[derive(Clone, Copy)]
enum Missing {
    Conflict,
    Refused,
}

impl Failure {
    /// Classifies a failed write (rule 3). A 4xx status other than 408 proves that the API server has written nothing.
    /// After any other response, or none, a request that was sent may have been applied or may still be applied.
    fn of_write(self, missing: Missing) -> SwapError {
        let why = self.to_string();
        let code = match self {
            Self::Timeout(_) => return SwapError::Unknown { why },
            Self::Kube(kube::Error::Api(status)) => status.code,
            Self::Kube(kube::Error::BuildRequest(_)) => return SwapError::Refused { why },
            Self::Kube(_) => return SwapError::Unknown { why },
        };
        match (code, missing) {
            (409, _) | (404, Missing::Conflict) => SwapError::Conflict,
            // A proxy or the server timed out, possibly after the write.
            (408, _) => SwapError::Unknown { why },
            (400..500, _) => SwapError::Refused { why },
            _ => SwapError::Unknown { why },
        }
    }
}
