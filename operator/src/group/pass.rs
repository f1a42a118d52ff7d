//! One reconciliation of a group. A step that fails is reported, and holds back only the steps that depend on it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::jiff;
use kube::{Client, ResourceExt};
use understudy_crds::group::ValidatedGroup;
use understudy_crds::{BrokerCluster, BrokerGroup, BrokerGroupStatus, ClientTls, ClusterName, ValidatedCluster};
use understudy_group::GroupSpec;

use super::access::ClusterAccess;
use super::map::FirstSet;
use super::members::{Member, Observed, backed_up, group_spec, is_in_group};
use super::rollout::Rollout;
use super::sets::Sets;
use super::spreading::{self, Spreading};
use super::{joining, status};
use crate::model::assignment::{Problem, Target};
use crate::model::backups::{BACKED_UP, Backups};
use crate::reconcile::build::group::template_hash;
use crate::reconcile::defaults::GroupHistory;
use crate::reconcile::failures::GIVEN_AFTER;
use crate::reconcile::shared::{self, Shared};
use crate::reconcile::validate::Defaults;
use crate::status::warnings::{DEFAULTS, NETWORK, NOT_PUBLISHED, PLAUSIBLE, SIDECARS};
use crate::status::{gateways, spec_checks};

pub(super) struct Context {
    client: Client,
    defaults: Defaults,
    clusters: Arc<dyn ClusterAccess>,
    /// By the group's UID. It only saves requests: a pass does the same without it.
    recent: Mutex<HashMap<String, Recent>>,
}

/// The state that a pass has applied. Later passes apply it again after [`GIVEN_AFTER`], or as soon as their input
/// differs.
#[derive(Clone)]
struct Recent {
    at: jiff::Timestamp,
    /// The generation of the group, and the UID and generation of each BrokerCluster.
    input: Vec<(Option<String>, Option<i64>)>,
    /// The sets that the scheduled backups read.
    backed_up: Vec<ClusterName>,
    shared: Shared,
    /// The spec that the first set accepted.
    sent: Option<GroupSpec>,
}

impl Context {
    pub(super) fn new(client: Client, defaults: Defaults, clusters: Arc<dyn ClusterAccess>) -> Self {
        Self { client, defaults, clusters, recent: Mutex::default() }
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    fn recent(&self, now: jiff::Timestamp) -> MutexGuard<'_, HashMap<String, Recent>> {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|_, recent| now.duration_since(recent.at).unsigned_abs() < GIVEN_AFTER);
        recent
    }
}

/// The group, with `clients.tls` if its defaults give it that.
async fn in_effect(cx: &Context, stored: &BrokerGroup, clusters: &[BrokerCluster]) -> kube::Result<BrokerGroup> {
    let (name, mut group) = (stored.name_any(), stored.clone());
    let is_joined = |set: &str| !ValidatedGroup::creates(&name, set);
    let began_joined: bool = stored.status.iter().filter_map(|status| status.catalog.as_deref()).any(is_joined);
    let given = ValidatedGroup::parse(&group).ok().filter(|it| it.shared.clients.tls.is_none() && !began_joined);
    let Some(ValidatedGroup { shared, .. }) = given else { return Ok(group) };
    let sets = clusters.iter().filter(|cluster| is_in_group(cluster, &name));
    let (joined, created): (Vec<_>, Vec<_>) = sets.partition(|set| is_joined(&set.name_any()));
    let history: GroupHistory = match GroupHistory::of_sets(&shared, &created) {
        Some(history) => history,
        None => shared::read_history(&cx.client, &shared).await?,
    };
    let has_joined: bool = !(joined.is_empty() && group.spec.join.is_empty());
    group.spec.template.clients.tls = history.offers_tls(has_joined).then(ClientTls::default);
    Ok(group)
}

/// Returns the time until the next pass. Fails only if the status cannot be written, or the spec in effect is unknown.
pub(super) async fn run(cx: &Context, group: &BrokerGroup, now: jiff::Timestamp) -> kube::Result<Duration> {
    let (name, namespace) = (group.name_any(), group.namespace().unwrap_or_default());
    let before = group.status.clone().unwrap_or_default();
    let mut next = BrokerGroupStatus { observed_generation: group.metadata.generation, ..before.clone() };
    let clusters = cx.clusters.list(&namespace, &|cluster| {
        let own = cluster.name_any();
        let is_named = group.spec.join.contains(&own) || before.sets.iter().any(|set| set.name == own);
        is_named || is_in_group(cluster, &name) || ValidatedGroup::creates(&name, &own)
    });
    let spec =
        ValidatedGroup::parse(&in_effect(cx, group, &clusters).await?).map_err(|error| invalid(error.to_string()));
    let Some(catalog) = before.catalog.as_deref().and_then(|catalog| ClusterName::parse(catalog).ok()) else {
        let problem = match spec.and_then(|spec| choose_first_set(&spec, &clusters)) {
            Ok(catalog) => {
                next.catalog = Some(catalog.to_string());
                Problem { reason: "SetsPending", message: format!("waiting for the first set {catalog}") }
            }
            Err(problem) => problem,
        };
        status::set_conditions(&mut next, &[problem], &Spreading::Unknown, &[], now);
        return status::write(&cx.client, group, next, now).await;
    };

    let spec = spec.map(|spec| spec.with_first_set(catalog.clone()));
    let first_set = FirstSet::new(&*cx.clusters, (namespace, catalog.to_string()), &name);
    let map = first_set.read_map().await;
    let (valid, known) = (spec.as_ref().ok(), map.as_ref().ok());
    let members =
        Observed { name: &name, catalog: &catalog, spec: valid, status: &before, clusters: &clusters, map: known }
            .members();
    let mut problems = Vec::from_iter(spec.as_ref().err().cloned());
    let mut spreading = Spreading::Unknown;
    let (mut gateway_problem, mut sidecar_problem) = (None, None);
    let (mut earlier_defaults, mut restricted) = (None, None);
    // Without a new reading, the last one still shows a failure.
    let mut backups = before.backup.clone().map(|status| Backups { status, overdue_at: None });
    if valid.is_some_and(|spec| spec.shared.orders.paused) {
        problems.push(Problem { reason: "Paused", message: "reconciliation of the group is paused".into() });
    } else if let Some(spec) = valid {
        let mut pass = Pass { cx, spec, catalog: &catalog, members: &members, now, problems: &mut problems };
        let rollout = Rollout::plan(&members, &template_hash(spec));
        let recent = pass.apply(group, known.is_some().then_some(&first_set), &rollout).await;
        backups.clone_from(&recent.shared.backup);
        sidecar_problem = recent.shared.sidecar_problem.clone().map(|text| (NOT_PUBLISHED, text));
        earlier_defaults = recent.shared.lineage.warning().filter(|_| recent.shared.has_certificates);
        restricted =
            recent.shared.network_warning.clone().map(|(it, text)| (it, text.replace("spec.", "spec.template.")));
        spreading = pass.spread().await;
        next.gateway = gateways::describe(&spec.shared, recent.shared.gateways.as_ref());
        let waits = gateways::waits_for(&spec.shared, recent.shared.gateways.as_ref(), now.as_second());
        gateway_problem = waits.map(|(reason, message)| Problem { reason, message });
        // While anything is missing, the next pass reads everything again.
        let is_complete = recent.shared.user_version.is_some() && gateway_problem.is_none();
        if is_complete && problems.is_empty() {
            cx.recent(now).insert(spec.shared.uid.clone(), recent);
        }
        problems.extend(rollout.problem());
    }
    problems.extend(map.as_ref().err().cloned());
    let must_drain = |it: &Member<'_>| !it.is_wanted || valid.is_some_and(|spec| spec.drain.contains(it.name.as_str()));
    problems.extend(members.iter().filter_map(|member| status::waits_for(member, must_drain(member))));
    problems.extend(gateway_problem);
    status::mirror(&mut next, &members, known);
    let earlier = before.backup.as_ref().map(|status| (status, before.conditions.as_slice()));
    let failed_backup =
        valid.zip(backups.as_ref()).and_then(|(spec, it)| it.problem(&spec.shared.name, earlier, now.as_second()));
    next.backup = backups.map(|backups| backups.status);
    let mistake = valid.and_then(|spec| spec_checks::find(&spec.shared)).map(|(reason, text)| {
        (reason, if text.starts_with("spec.gateway") { text } else { text.replacen("spec.", "spec.template.", 1) })
    });
    let warnings = [
        (BACKED_UP, failed_backup),
        (SIDECARS, sidecar_problem),
        (PLAUSIBLE, mistake),
        (DEFAULTS, earlier_defaults),
        (NETWORK, restricted),
    ];
    status::set_conditions(&mut next, &problems, &spreading, &warnings, now);
    status::write(&cx.client, group, next, now).await
}

/// The choice is final, so a cluster in `spec.join` is chosen only once it exists and fits.
fn choose_first_set(spec: &ValidatedGroup, clusters: &[BrokerCluster]) -> Result<ClusterName, Problem> {
    // A restore from a Kubernetes backup drops the status, but the sets still name their first set.
    let memberships = clusters.iter().filter_map(|cluster| cluster.spec.group.as_ref());
    let mut recorded = memberships.filter(|group| group.name == spec.shared.name.as_str());
    if let Some(catalog) = recorded.find_map(|group| ClusterName::parse(&group.catalog).ok()) {
        return Ok(catalog);
    }
    if let Some(name) = spec.joined.first() {
        let cluster = clusters.iter().find(|cluster| cluster.name_any() == name.as_str());
        joining::check(spec, cluster.ok_or_else(|| joining::missing(name))?)?;
    }
    spec.sets().next().cloned().ok_or_else(|| invalid("the group has no set: raise spec.sets".into()))
}

fn invalid(message: String) -> Problem {
    Problem { reason: "InvalidSpec", message }
}

/// The steps that change something.
struct Pass<'a, 'p> {
    cx: &'a Context,
    spec: &'a ValidatedGroup,
    catalog: &'a ClusterName,
    members: &'a [Member<'a>],
    now: jiff::Timestamp,
    problems: &'p mut Vec<Problem>,
}

impl<'a> Pass<'a, '_> {
    /// `first_set` is `None` if it has not answered.
    async fn apply(&mut self, group: &BrokerGroup, first_set: Option<&FirstSet<'_>>, rollout: &Rollout<'_>) -> Recent {
        let clusters = self.members.iter().filter_map(|member| member.cluster).map(|cluster| &cluster.metadata);
        let input = Vec::from_iter(clusters.chain([&group.metadata]).map(|it| (it.uid.clone(), it.generation)));
        let recent = self.cx.recent(self.now).remove(&self.spec.shared.uid);
        let backed_up = self.spec.backup().map(|_| backed_up(self.members)).unwrap_or_default();
        let mut recent = match recent.filter(|recent| recent.input == input && recent.backed_up == backed_up) {
            Some(recent) => recent,
            None => Recent { at: self.now, input, shared: self.apply_shared(&backed_up).await, backed_up, sent: None },
        };
        self.problems.extend(recent.shared.problem.clone());
        self.check_spec();
        for member in self.members.iter().filter(|_| recent.shared.has_certificates) {
            let problem = self.sets().ensure(member, &recent.shared, rollout).await.err();
            // Only the map tells whether existing volumes belong to a member.
            self.problems.extend(problem.filter(|problem| first_set.is_some() || problem.reason != "VolumesLeft"));
        }
        if let Some(first_set) = first_set.filter(|_| self.members.first().is_some_and(|first| first.is_admitted)) {
            recent.sent = self.send_spec(first_set, recent.sent.take()).await;
        }
        recent
    }

    async fn apply_shared(&self, backed_up: &[ClusterName]) -> Shared {
        let first_set = self.members.first().and_then(|first| ValidatedCluster::parse(first.cluster?).ok());
        let mut cluster = self.spec.shared.clone();
        cluster.backup = self.spec.backup().cloned();
        let image = cluster.image.clone().unwrap_or_else(|| self.cx.defaults.broker_image.clone());
        let target = Target { cluster, image, pods: 0, definitions: None, operator_namespace: None };
        let joined = Vec::from_iter(self.members.iter().filter(|it| !it.is_owned).filter_map(|it| it.cluster));
        Box::pin(shared::reconcile(&self.cx.client, &target, first_set.as_ref(), &joined, backed_up)).await
    }

    /// Reports settings that have no effect. They block nothing.
    fn check_spec(&mut self) {
        let is_member = |name: &&String| self.members.iter().any(|member| member.name.as_str() == *name);
        if let Some(name) = self.spec.drain.iter().find(|name| !is_member(name)) {
            self.problems.push(invalid(format!("spec.drain names {name:?}, which is not a set: remove that name")));
        }
        let template = &self.spec.shared;
        let has_contents = template.users_secret.is_some() || template.definitions.is_some();
        if has_contents && self.members.first().is_some_and(|first| !first.is_owned) {
            self.problems.push(invalid(format!(
                "spec.template.users and spec.template.definitions apply only to the first set, but {} keeps its own \
                 spec: move them to that BrokerCluster",
                self.catalog
            )));
        }
    }

    /// Sends the spec, and then removes the sets that it omits. Returns the spec if the first set has it.
    async fn send_spec(&mut self, first_set: &FirstSet<'_>, sent: Option<GroupSpec>) -> Option<GroupSpec> {
        let spec = group_spec(self.spec, self.members);
        // A first set that has lost its data lists no set, and a restored one cannot reach them without their addresses.
        let is_known = self.members.iter().all(|it| it.entry.is_some_and(|entry| entry.reachable) && !it.is_leaving());
        if is_known && sent.as_ref() == Some(&spec) {
            return sent;
        }
        if let Err(problem) = first_set.send_spec(&spec).await {
            // Until its rolling update is over, the first set may refuse any spec.
            let is_updating = self.members.first().is_some_and(|first| !status::is_ready(first));
            self.problems.push(if is_updating {
                Problem { reason: "FirstSetUnavailable", ..problem }
            } else {
                problem
            });
            return None;
        }
        for member in self.members.iter().filter(|member| member.is_leaving()) {
            self.problems.extend(self.sets().remove(member).await.err());
        }
        Some(spec)
    }

    async fn spread(&mut self) -> Spreading<'a> {
        if !self.spec.spread_primaries {
            return Spreading::Disabled;
        }
        let spreading = spreading::decide(self.members, &self.cx.clusters.nodes(), self.now);
        if let Spreading::SwitchOver { cluster, pod } = spreading {
            // A conflict only means that the cached cluster was out of date.
            let problem = self.sets().switch_over(cluster, pod).await.err();
            self.problems.extend(problem.filter(|problem| problem.reason != "ApplyPending"));
        }
        spreading
    }

    fn sets(&self) -> Sets<'a> {
        Sets::new(&self.cx.client, self.spec, self.catalog, self.members)
    }
}
