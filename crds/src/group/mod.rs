//! The `BrokerGroup` resource: several BrokerClusters, its *sets*, behind one set of gateways.
//!
//! Use [`definition`] to get the CRD. The derived `crd()` repeats every description of a BrokerCluster.

#![allow(unreachable_pub, reason = "KubeSchema derives a private twin of each type that carries its visibility")]

mod status;
mod validated;

use kube::{CustomResource, CustomResourceExt, KubeSchema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use status::{BrokerGroupStatus, MoveStatus, SetState, SetStatus, VhostStatus};
pub use validated::{InvalidGroup, ValidatedGroup};

use crate::spec::{Backup, BrokerClusterSpec, Gateway, ObjectStoreAccess, Sidecars};

/// Fields of a BrokerCluster that a template lacks. The sets cannot share a node port, the group has its own `sidecars`,
/// and a template may have neither `gateway` nor `replicaOf`.
const NOT_IN_TEMPLATE: [&str; 10] = [
    "service.amqpNodePort",
    "service.amqpsNodePort",
    "anyService.amqpNodePort",
    "anyService.amqpsNodePort",
    "standbyAccess.nodePort",
    "sidecars",
    "gateway.disruptionBudget",
    "gateway.service.amqpNodePort",
    "gateway.service.amqpsNodePort",
    "replicaOf.promote",
];

/// Desired state of a group: several broker clusters, called sets, that serve clients at one address.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "understudy.dev",
    version = "v1alpha1",
    kind = "BrokerGroup",
    plural = "brokergroups",
    shortname = "ubg",
    category = "all",
    namespaced,
    derive = "PartialEq",
    status = "BrokerGroupStatus",
    doc = "Several BrokerClusters, called sets, that share users and gateways. Each virtual host is served by one set.",
    scale(spec_replicas_path = ".spec.sets", status_replicas_path = ".status.ownedSets"),
    printcolumn(name = "Sets", type_ = "integer", json_path = ".status.setCount"),
    printcolumn(name = "Ready-Sets", type_ = "integer", json_path = ".status.readySets"),
    printcolumn(name = "Vhosts", type_ = "integer", json_path = ".status.vhostCount"),
    printcolumn(name = "Ready", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].status"#),
    printcolumn(name = "Reason", type_ = "string", json_path = r#".status.conditions[?(@.type=="Ready")].reason"#),
    printcolumn(name = "First-Set", type_ = "string", json_path = ".status.catalog", priority = 1),
    printcolumn(name = "Address", type_ = "string", json_path = ".status.gateway.address", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 36 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message(
        "metadata.name is used in the names of sets: use at most 36 lowercase letters, digits and '-', starting with a letter and not ending with '-'"
    ),
    validation = Rule::new("!has(self.spec.join) || !(self.metadata.name in self.spec.join)").message(
        "a group and a cluster that joins it need different names, because both name a Secret NAME-user: rename the group"
    ),
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.sets > 0 || (has(self.join) && self.join.size() > 0)").message(
    "a group needs a set: raise sets or add a cluster to join"
), validation = Rule::new("!has(self.template.gateway)").message(
    "template.gateway cannot be used, because the sets share their gateways: move it to spec.gateway"
), validation = Rule::new("!has(self.template.restore) && !has(self.template.replicaOf)").message(
    "template.restore and template.replicaOf would give every set the same data: use the group's restore, or create the standby separately and add it to join once it is promoted"
), validation = Rule::new("!has(self.template.group)").message(
    "template.group is set by the operator: remove it"
), validation = Rule::new("!has(self.template.primary) || !has(self.template.primary.preferred)").message(
    "template.primary.preferred names a pod of only one set: set it on that set's BrokerCluster"
))]
pub struct BrokerGroupSpec {
    /// Number of sets that the group creates from `template`, named `NAME-0`, `NAME-1` and so on. Lowering it drains
    /// and then deletes the last sets. `0` requires an entry in `join`. Default: `0`.
    #[serde(default)]
    #[schemars(range(min = 0, max = 64))]
    pub sets: i32,
    /// Spec of the BrokerClusters that the group creates; see `kubectl explain brokercluster.spec`. `users` and
    /// `definitions` apply to the first set, and each set appends its name to `backup.destination`. The same validation
    /// applies, and also refuses `gateway` and `restore` (use the group's), `group`, `primary.preferred` (set it on one
    /// BrokerCluster) and `replicaOf` (add a promoted standby to `join`). A change reaches one set at a time.
    #[serde(default)]
    pub template: BrokerClusterSpec,
    /// Existing BrokerClusters in this namespace that join the group with their data. They keep their own spec and are
    /// never deleted with the group. Removing a name drains that cluster and then releases it. When the group is
    /// created, the first entry becomes the first set. None may have the group's name, because their Secrets
    /// `NAME-user` would collide.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 40)))]
    pub join: Vec<String>,
    /// Sets that move all their virtual hosts to other sets and get no new ones. They keep running.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 40)))]
    pub drain: Vec<String>,
    /// Rules that place a virtual host when it is created. The first match applies; without one, the least loaded set
    /// is chosen.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub placement: Vec<PlacementRule>,
    /// The gateways behind the Service `NAME-gateway`, through which clients reach every set; see `kubectl explain
    /// brokercluster.spec.gateway`.
    #[serde(default)]
    pub gateway: Gateway,
    /// Prepares namespaces for sidecar gateways. A pod there with the label `understudy.dev/gateway: NAME.NAMESPACE` gets a
    /// gateway at `localhost:5672`, and keeps its connections while other nodes are drained. Default: no namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecars: Option<Sidecars>,
    /// Switch primaries over, one at a time, until they are spread evenly over the nodes. Default: `true`.
    #[serde(default = "spreads_by_default")]
    pub spread_primaries: bool,
    /// Scheduled backups of the whole group, each in one object. Unlike those of `template.backup`, the sets' files agree
    /// on where every virtual host is. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
    /// Starts a new group, or single sets, from a backup. It never overwrites a volume, and has no effect on a set that
    /// has started. Default: sets start empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<GroupRestore>,
}

/// The backup that a new group or some of its sets start from.
#[derive(schemars::JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupRestore {
    /// URL of a group's backup, starting with `s3://`, `gs://` or `az://`. If `sets` has exactly one entry, it may also
    /// be that set's own backup, or end with `/` to select the newest backup under that prefix.
    #[schemars(length(min = 6, max = 1024), regex(pattern = r"^(s3|gs|az)://[-._A-Za-z0-9]+(/[^?#]*)?$"))]
    pub source: String,
    /// The sets that start from the backup whenever the group creates their BrokerClusters. Default: the sets of a new
    /// group, but none that is added or created again later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 40)))]
    pub sets: Vec<String>,
    /// Access to the object store.
    #[serde(default)]
    pub access: ObjectStoreAccess,
}

fn spreads_by_default() -> bool {
    true
}

/// Where new virtual hosts with a matching name go.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.set) != (has(self.spread) && self.spread)").message(
    "a placement rule needs either set or spread: true"
))]
pub struct PlacementRule {
    /// Regular expression that matches any part of the virtual host's name.
    #[schemars(length(max = 255))]
    pub pattern: String,
    /// Name of the set that gets the virtual host. Specify either this or `spread: true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 40))]
    pub set: Option<String>,
    /// Spread the virtual host over all sets, so that each of its queues has a fragment in every set. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spread: bool,
}

/// The CRD as JSON, in the form in which the API server stores it.
pub fn definition() -> Value {
    let mut crd = json!(BrokerGroup::crd());
    let schema = &mut crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    trim_template(&mut schema["properties"]["spec"]["properties"]["template"]);
    visit(schema, &|field| field.retain(|key, value| key != "nullable" || *value != false));
    // These two keep their types, defaults and rules. The BrokerCluster CRD describes their fields.
    for name in ["template", "gateway"] {
        let fields = schema["properties"]["spec"]["properties"][name]["properties"].as_object_mut();
        for field in fields.into_iter().flat_map(|fields| fields.values_mut()) {
            visit(field, &|field| drop(field.remove("description")));
        }
    }
    crd
}

/// Removes [`NOT_IN_TEMPLATE`] from the template's schema, with the rules that refer to those fields.
fn trim_template(template: &mut Value) {
    const RULES: &str = "x-kubernetes-validations";
    for path in NOT_IN_TEMPLATE {
        let mut parents: Vec<&str> = path.split('.').collect();
        let name: &str = parents.pop().unwrap_or_default();
        let parent: &mut Value = parents.into_iter().fold(&mut *template, |schema, it| &mut schema["properties"][it]);
        parent["properties"].as_object_mut().into_iter().for_each(|fields| drop(fields.remove(name)));
        let Some(keywords) = parent.as_object_mut() else { continue };
        let Some(Value::Array(rules)) = keywords.get_mut(RULES) else { continue };
        rules.retain(|it| !it["rule"].to_string().contains(&format!("self.{name})")));
        if rules.is_empty() {
            keywords.remove(RULES);
        }
    }
}

/// Applies `edit` to a schema and to all schemas nested in it.
fn visit(schema: &mut Value, edit: &impl Fn(&mut serde_json::Map<String, Value>)) {
    let Some(keywords) = schema.as_object_mut() else { return };
    edit(keywords);
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(fields)) => fields.values_mut().for_each(|field| visit(field, edit)),
            ("items" | "additionalProperties", inner) => visit(inner, edit),
            _ => {}
        }
    }
}
