//! Reads, writes and deletes objects through a cluster's management API.

use std::fmt::Display;

use futures::future::BoxFuture;
use http::Method;
use serde_json::{Value, json};
use understudy_crds::{DefaultsVersion, ValidatedCluster};

use super::object::{BrokerObject, Location, SUSPENDED_TAG, has_tag};
use super::resource::{Kind, Resource};
use super::status::{Problem, Reason};
use super::tenants;
use crate::model::assignment::ClusterKey;
use crate::model::lineage::Lineage;

/// Access to the clusters. Tests replace it.
pub(super) trait Brokers: Send + Sync {
    /// The cluster's last valid spec. Fails with `ClusterNotFound` if the cluster is gone or being deleted.
    fn cluster(&self, key: &ClusterKey) -> Result<ValidatedCluster, Problem>;

    /// Sends a request to the primary. After an error, a write may or may not have been applied.
    fn call<'a>(&'a self, key: &'a ClusterKey, request: Request) -> BoxFuture<'a, Result<Response, String>>;

    /// Like [`Self::call`], for light requests that go to every cluster. It opens no connection.
    fn call_routine<'a>(&'a self, key: &'a ClusterKey, request: Request) -> BoxFuture<'a, Result<Response, String>>;

    fn keys(&self) -> Vec<ClusterKey>;

    /// `None` until the cluster has been reconciled.
    fn lineage(&self, key: &ClusterKey) -> Option<Lineage>;
}

pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) body: Option<Value>,
    /// Names the sender in the broker's log.
    pub(crate) caller: String,
}

pub(crate) struct Response {
    pub(crate) status: u32,
    pub(crate) body: Value,
}

/// The cluster of one resource. It exists only if the cluster allows the resource's namespace, or to end access.
pub(super) struct Broker<'a> {
    brokers: &'a dyn Brokers,
    key: ClusterKey,
    cluster: ValidatedCluster,
    caller: String,
    is_routine: bool,
}

impl<'a> Broker<'a> {
    pub(super) fn of(brokers: &'a dyn Brokers, resource: &Resource) -> Result<Self, Problem> {
        Self::new(brokers, resource, true)
    }

    /// A namespace that is no longer allowed may still delete its users, whose tag in the broker proves that they are its own,
    /// and the permissions that it loses anyway.
    pub(super) fn for_deletion(brokers: &'a dyn Brokers, resource: &Resource) -> Result<Self, Problem> {
        let needs_consent: bool = match resource.kind() {
            Kind::User => false,
            Kind::Permission => !revokes(brokers.lineage(&resource.cluster()?)),
            _ => true,
        };
        Self::new(brokers, resource, needs_consent)
    }

    /// For work on behalf of no resource. Call [`Self::check_active`] before a request.
    pub(super) fn for_cluster(brokers: &'a dyn Brokers, key: ClusterKey) -> Result<Self, Problem> {
        Ok(Self { brokers, cluster: brokers.cluster(&key)?, key, caller: "operator".into(), is_routine: true })
    }

    fn new(brokers: &'a dyn Brokers, resource: &Resource, needs_consent: bool) -> Result<Self, Problem> {
        let broker = Self::for_cluster(brokers, resource.cluster()?)?;
        if needs_consent {
            check_consent(&broker.cluster, resource)?;
        }
        broker.check_active()?;
        Ok(Self { caller: format!("operator ({resource})"), is_routine: false, ..broker })
    }

    pub(super) fn check_active(&self) -> Result<(), Problem> {
        match (self.cluster.orders.paused, self.cluster.orders.hibernated) {
            (true, _) => Err(self.unavailable("its reconciliation is paused")),
            (_, true) => Err(self.unavailable("it is hibernated")),
            _ => Ok(()),
        }
    }

    /// Whether `key` may be a set of this cluster's group that is missing or unreadable for the moment.
    pub(super) fn may_be_peer(&self, key: &ClusterKey) -> bool {
        self.cluster.group.is_some() && key.0 == self.key.0 && self.brokers.cluster(key).is_err()
    }

    pub(super) fn cluster(&self) -> &ValidatedCluster {
        &self.cluster
    }

    /// The cluster `key`, if it has the same objects: it is this cluster, or another set of its group.
    pub(super) fn peer(&self, key: &ClusterKey) -> Option<ValidatedCluster> {
        if *key == self.key {
            return Some(self.cluster.clone());
        }
        let group = self.cluster.group.as_ref().filter(|_| key.0 == self.key.0)?;
        self.brokers.cluster(key).ok().filter(|other| other.group.as_ref() == Some(group))
    }

    pub(super) async fn read(&self, object: &BrokerObject) -> Result<Option<Value>, Problem> {
        let response = self.send(Method::GET, object.read_path(), None, object.location()).await?;
        Ok(response.and_then(|response| object.select(response)))
    }

    /// Fails if an object that `object` needs does not exist.
    pub(super) async fn check_needs(&self, object: &BrokerObject) -> Result<(), Problem> {
        for need in object.needs() {
            let Some(live) = self.send(Method::GET, need.path(), None, need).await? else {
                return Err(Reason::DependencyMissing.with(format!("waiting for the {need} to be created")));
            };
            let is_user: bool = need.path().starts_with("/api/users/");
            if object.kind() == Kind::Permission && is_user && has_tag(&live, SUSPENDED_TAG) {
                return Err(Reason::DependencyMissing.with(format!("waiting for a User to adopt the suspended {need}")));
            }
        }
        Ok(())
    }

    pub(super) async fn write(&self, object: &BrokerObject) -> Result<(), Problem> {
        let method = if object.kind() == Kind::Binding { Method::POST } else { Method::PUT };
        let location = object.location();
        let written = self.send(method, location.path(), Some(object.fields().clone()), location).await?;
        written
            .map(drop)
            .ok_or_else(|| Reason::DependencyMissing.with(format!("an object that the {location} needs was deleted")))
    }

    pub(super) async fn delete(&self, object: &BrokerObject, live: &Value) -> Result<(), Problem> {
        self.send(Method::DELETE, &object.deletion_path(live), None, object.location()).await.map(drop)
    }

    /// Waits until earlier changes are committed. Reads also show uncommitted ones, which a failover can undo.
    pub(super) async fn wait_for_commit(&self, location: &Location) -> Result<(), Problem> {
        // An empty change appends nothing to the log, but its answer waits for the commit like any other.
        self.send(Method::POST, "/api/users/bulk-delete", Some(json!({"users": []})), location).await.map(drop)
    }

    /// `None` stands for 404.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        subject: &(dyn Display + Sync),
    ) -> Result<Option<Value>, Problem> {
        let request = Request { method, path: path.to_owned(), body, caller: self.caller.clone() };
        let response = match self.is_routine {
            true => self.brokers.call_routine(&self.key, request),
            false => self.brokers.call(&self.key, request),
        };
        let Response { status, body } = response.await.map_err(|why| self.unavailable(&why))?;
        let why = || body["reason"].as_str().map_or_else(|| format!("HTTP status {status}"), str::to_owned);
        match status {
            200..300 => Ok(Some(body)),
            404 => Ok(None),
            400..500 => {
                Err(Reason::Refused.with(format!("the broker refused the request for the {subject}: {}", why())))
            }
            _ => Err(self.unavailable(&why())),
        }
    }

    pub(super) fn unavailable(&self, why: &str) -> Problem {
        Reason::ClusterUnavailable.with(format!("waiting for BrokerCluster {}/{}: {why}", self.key.0, self.key.1))
    }
}

/// Whether a cluster ends the access that a removed namespace or a deleted resource has left.
pub(super) fn revokes(lineage: Option<Lineage>) -> bool {
    lineage.is_some_and(|it| it.defaults >= DefaultsVersion::V0_4)
}

/// Fails unless the cluster accepts this kind from the resource's namespace.
pub(super) fn check_consent(cluster: &ValidatedCluster, resource: &Resource) -> Result<(), Problem> {
    if !tenants::allows(cluster, resource.namespace(), None) {
        return Err(Reason::NamespaceNotAllowed.with(format!(
            "BrokerCluster {}/{} does not accept resources from this namespace: add {} to its \
                 spec.topology.allowedNamespaces or tenants",
            cluster.namespace,
            cluster.name,
            resource.namespace()
        )));
    }
    if resource.kind().needs_cluster_namespace() && resource.namespace() != cluster.namespace {
        return Err(Reason::NamespaceNotAllowed.with(format!(
            "a resource of kind {:?} must be in its cluster's namespace: create it in {}",
            resource.kind(),
            cluster.namespace
        )));
    }
    Ok(())
}
