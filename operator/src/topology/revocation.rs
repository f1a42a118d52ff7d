//! Suspends the users that a User resource once managed and that none accounts for now, because their namespace was removed
//! from the spec, or their resource was deleted unnoticed. It reports whatever access is left.
//!
//! The users' tags in the broker are the starting point, so this needs no resource and no memory. A suspended user has no
//! password, management tag, permission or connection. It keeps its name, limits and topic permissions, because after a
//! restore its resource may simply not have been applied yet.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use futures::StreamExt;
use http::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::broker::{Broker, revokes};
use super::context::Context;
use super::object::{BrokerObject, RETAINED_TAG, SUSPENDED_TAG, encode, has_tag, namespace_tag, owners};
use super::resource::{Kind, Resource};
use super::status::{Problem, printable};
use super::tenants::allows;
use crate::model::assignment::{ClusterKey, Warning};
use crate::model::lineage::Lineage;

const INTERVAL: Duration = Duration::from_secs(10);
/// Clusters that are checked at once, so that a few hung primaries delay no other.
const CONCURRENCY: usize = 32;

/// Sets or clears a cluster's condition `UsersManaged`.
pub(crate) type Report = Box<dyn Fn(&ClusterKey, Option<Warning>) + Send + Sync>;

/// Ordered so that, of a user's namespaces, the most lenient verdict counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Accounted,
    /// Its resource may be where this operator cannot see it, or refer to the cluster that this one was copied from.
    Unknown,
    Lapsed,
}

/// Runs until it is dropped.
pub(super) async fn run(cx: &Context, report: &Report) {
    loop {
        sleep(INTERVAL).await;
        let checks = futures::stream::iter(cx.brokers().keys());
        checks.for_each_concurrent(CONCURRENCY, |key| check(cx, key, report)).await;
    }
}

async fn check(cx: &Context, key: ClusterKey, report: &Report) {
    let (Ok(broker), Some(lineage)) = (Broker::for_cluster(cx.brokers(), key.clone()), cx.brokers().lineage(&key))
    else {
        return;
    };
    let cluster = broker.cluster();
    // A group's first set has the users of all sets.
    if cluster.group.as_ref().is_some_and(|group| group.catalog != cluster.name) {
        return report(&key, None);
    }
    let check = Check { cx, broker: &broker, lineage };
    let pending = |problem: Problem| {
        ("RevocationPending", printable(&format!("access that should end may remain: {}", problem.message())))
    };
    match check.list("users").await {
        Ok(users) => report(&key, check.revoke(&users).await.unwrap_or_else(|problem| Some(pending(problem)))),
        Err(problem) if !check.of_removed(Kind::User).is_empty() || !check.of_removed(Kind::Permission).is_empty() => {
            report(&key, Some(pending(problem)));
        }
        Err(problem) => tracing::debug!(cluster = key.1, error = problem.message(), "cannot list the users"),
    }
}

struct Check<'a> {
    cx: &'a Context,
    broker: &'a Broker<'a>,
    lineage: Lineage,
}

impl Check<'_> {
    async fn list(&self, collection: &str) -> Result<Vec<Value>, Problem> {
        self.broker.check_active()?;
        match self.broker.send(Method::GET, &format!("/api/{collection}"), None, &collection).await? {
            Some(Value::Array(all)) => Ok(all),
            _ => Err(self.broker.unavailable(&format!("its primary did not list the {collection}"))),
        }
    }

    async fn revoke(&self, users: &[Value]) -> Result<Option<Warning>, Problem> {
        let tagged: Vec<&Value> = users.iter().filter(|user| owners(user).next().is_some()).collect();
        let resources = if tagged.is_empty() { Vec::new() } else { self.cx.all(Kind::User).await? };
        let mut judged: Vec<(&Value, Verdict)> = self.judge(&tagged, &resources);
        let revokes: bool = revokes(Some(self.lineage));
        if revokes && judged.iter().any(|(user, verdict)| *verdict == Verdict::Lapsed && !is_suspended(user)) {
            // The cache may be behind, and is empty if the operator may not list the resources.
            judged = self.judge(&tagged, &self.cx.list(Kind::User, &[]).await?);
        }
        let (lapsed, kept): (Vec<_>, Vec<_>) = judged.into_iter().partition(|it| revokes && it.1 == Verdict::Lapsed);
        let permissions = if lapsed.is_empty() { Vec::new() } else { self.list("permissions").await? };
        let mut outcome: Result<(), Problem> = Ok(());
        for (user, _) in &lapsed {
            let result = self.suspend(user, &permissions).await;
            if result.as_ref().is_err_and(Problem::is_transient) {
                return result.map(|()| None);
            }
            // A refusal for one user must not spare the others.
            outcome = outcome.and(result);
        }
        outcome?;
        let (suspended, active): (Vec<_>, Vec<_>) = kept.into_iter().partition(|(user, _)| is_suspended(user));
        let names = |users: Vec<(&Value, Verdict)>| Vec::from_iter(users.iter().map(|(user, _)| name(user).to_owned()));
        Ok(self.warning(&names(active), &names([lapsed, suspended].concat())))
    }

    fn warning(&self, active: &[String], suspended: &[String]) -> Option<Warning> {
        let granted: Vec<String> = self.of_removed(Kind::Permission);
        let (reason, text, names) = if !active.is_empty() {
            let text = "these users can still log in, although no User resource of an allowed namespace manages them. \
                        Create one, delete the user, or remove its tag understudy.dev/namespace to keep it";
            ("UsersWithoutResource", text, active)
        } else if !granted.is_empty() {
            ("RevocationPending", "these resources of removed namespaces still give access", &granted[..])
        } else if !suspended.is_empty() {
            let text = "these users are suspended, because no User resource of an allowed namespace manages them. Create \
                        one, or delete the user";
            ("UsersSuspended", text, suspended)
        } else {
            return None;
        };
        Some((reason, printable(&format!("{text}: {}", names.join(", ")))))
    }

    /// The resources that manage an object in this cluster, although their namespace is no longer allowed.
    fn of_removed(&self, kind: Kind) -> Vec<String> {
        let is_removed = |it: &&Resource| it.status().managed && self.allows(it) == Some(false);
        let names: BTreeSet<String> = self.cx.cached(kind).iter().filter(is_removed).map(ToString::to_string).collect();
        names.into_iter().collect()
    }

    /// `None` if the resource refers to another cluster. What cannot be read at the moment counts as allowed.
    fn allows(&self, resource: &Resource) -> Option<bool> {
        let Ok(key) = resource.cluster() else { return Some(true) };
        match self.broker.peer(&key) {
            Some(cluster) => Some(allows(&cluster, resource.namespace(), None)),
            None => self.broker.may_be_peer(&key).then_some(true),
        }
    }

    /// The users that are not accounted for.
    fn judge<'u>(&self, users: &[&'u Value], resources: &[Resource]) -> Vec<(&'u Value, Verdict)> {
        let mut by_name: HashMap<String, Vec<&Resource>> = HashMap::new();
        for resource in resources {
            let described = BrokerObject::recorded(resource).ok().and_then(|it| it.username().map(str::to_owned));
            if let Some(name) = described.or_else(|| resource.status().username.clone()) {
                by_name.entry(name).or_default().push(resource);
            }
        }
        let judge = |user: &'u Value| {
            let named: &[&Resource] = by_name.get(name(user)).map(Vec::as_slice).unwrap_or_default();
            let verdict = owners(user).map(|namespace| self.verdict(user, namespace, named)).min()?;
            (verdict != Verdict::Accounted).then_some((user, verdict))
        };
        users.iter().copied().filter_map(judge).collect()
    }

    /// `named` are the resources with the user's name.
    fn verdict(&self, user: &Value, namespace: &str, named: &[&Resource]) -> Verdict {
        let own = named.iter().filter(|it| it.namespace() == namespace);
        let is_allowed: Option<bool> = own.filter_map(|it| self.allows(it)).max();
        let is_listed = || {
            let mut sets = self.cx.brokers().keys().into_iter().filter_map(|key| self.broker.peer(&key));
            sets.any(|set| allows(&set, namespace, None))
        };
        let may_be_elsewhere: bool =
            self.lineage.is_copy || self.cx.watched_namespace().is_some_and(|it| it != namespace);
        if is_allowed == Some(true) || (has_tag(user, RETAINED_TAG) && is_listed()) {
            Verdict::Accounted
        } else if is_allowed.is_none() && may_be_elsewhere {
            Verdict::Unknown
        } else {
            Verdict::Lapsed
        }
    }

    /// Sends no request if nothing is left to take away. The tag comes first, because it stops the Permission resources.
    async fn suspend(&self, user: &Value, permissions: &[Value]) -> Result<(), Problem> {
        let own: Vec<&Value> = permissions.iter().filter(|it| it["user"] == user["name"]).collect();
        if is_suspended(user) && own.is_empty() {
            return Ok(());
        }
        let (subject, encoded) = (format!("user {:?}", name(user)), encode(name(user)));
        let (broker, path) = (self.broker, format!("/api/users/{encoded}"));
        // A write would bring back a user that has just been deleted with its resource.
        if broker.send(Method::GET, &path, None, &subject).await?.is_none() {
            return Ok(());
        }
        let body = json!({"tags": suspended_tags(user), "password_hash": ""});
        broker.send(Method::PUT, &path, Some(body), &subject).await?;
        for permission in &own {
            let vhost: String = encode(permission["vhost"].as_str().unwrap_or_default());
            broker.send(Method::DELETE, &format!("/api/permissions/{vhost}/{encoded}"), None, &subject).await?;
        }
        broker.send(Method::DELETE, &format!("/api/connections/username/{encoded}"), None, &subject).await?;
        let (cluster, permissions) = (self.broker.cluster(), json!(own));
        tracing::warn!(cluster = %cluster.name, namespace = cluster.namespace, user = ?name(user), %permissions,
            "suspended a user that no resource of an allowed namespace manages, and removed its permissions");
        Ok(())
    }
}

fn name(user: &Value) -> &str {
    user["name"].as_str().unwrap_or_default()
}

fn suspended_tags(user: &Value) -> BTreeSet<String> {
    owners(user).map(namespace_tag).chain([SUSPENDED_TAG.to_owned()]).collect()
}

fn is_suspended(user: &Value) -> bool {
    let tags = user["tags"].as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned);
    user["password_hash"].as_str().is_none_or(str::is_empty) && tags.collect::<BTreeSet<_>>() == suspended_tags(user)
}
