//! Step 4: writes the built objects with server-side apply, and skips those that are up to date. It needs a client. Its
//! result, [`Applied`], is the status's only source of information about the objects.
//!
//! An object that cannot be applied blocks only the objects that depend on it. Only pods have dependencies: the Secrets
//! and ConfigMaps that they mount, and their RBAC objects.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use understudy_crds::ValidatedCluster;
use understudy_lease::api_error_text;

use crate::model::names::{FIELD_MANAGER, Names};
use crate::model::slices::RESTRICTED_SLICES;
use crate::reconcile::build::{Built, Mode, Prepared, volume_size};
use crate::reconcile::covers::{HASH_ANNOTATION, covers, hash};
use crate::reconcile::gateways::summarize;
use crate::reconcile::grow::Growth;
use crate::reconcile::ownership::{controller, is_owned_or_adoptable, may_adopt};
use crate::reconcile::recreate;

pub use crate::model::assignment::{Applied, Claim, Gateways, Workload};

/// On a Secret that cert-manager manages: the name of its Certificate.
const CERTIFICATE_NAME_ANNOTATION: &str = "cert-manager.io/certificate-name";

/// The kinds of object that a new pod needs in order to work.
const PODS_NEED: [&str; 5] = ["ServiceAccount", "Role", "RoleBinding", "Secret", "ConfigMap"];

#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error(
        "cannot {verb} {kind} {name}: the API server has no such kind; install its CRD, or remove the setting from \
         the spec"
    )]
    NoSuchKind { verb: &'static str, kind: String, name: String },
    #[error("cannot {verb} {kind} {name}: {}", api_error_text(&**source))]
    Api { verb: &'static str, kind: String, name: String, source: Box<kube::Error> },
    #[error(
        "{kind} {name} exists and does not belong to this cluster ({owner}): rename the cluster or remove that object"
    )]
    Taken { kind: String, name: String, owner: String },
    #[error("{kind} {name} is left from an earlier cluster of this name ({owner}): waiting for it to terminate")]
    Earlier { kind: String, name: String, owner: String },
    #[error("cannot decode {kind} {name}: {source}")]
    Decode { kind: String, name: String, source: serde_json::Error },
}

impl ApplyError {
    /// Whether the error is transient. Any other error needs an administrator.
    pub fn is_passing(&self) -> bool {
        match self {
            Self::Api { source, .. } => !is_refusal(source),
            Self::Earlier { .. } => true,
            Self::NoSuchKind { .. } | Self::Taken { .. } | Self::Decode { .. } => false,
        }
    }

    /// Whether requests for the remaining objects would fail too, because the API server is unreachable or throttling.
    fn concerns_all(&self) -> bool {
        match self {
            Self::Api { source, .. } => !matches!(&**source, kube::Error::Api(status) if status.code != 429),
            _ => false,
        }
    }
}

/// Whether the same request would be refused again: by RBAC or a quota (403), as invalid (400, 422), or by a webhook
/// with any of these codes.
pub(crate) fn is_refusal(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if [400, 403, 422].contains(&status.code))
}

/// The result of applying one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Unchanged,
    Written,
}

/// Returns the resulting state, and the errors of the objects that could not be applied. `set` is the StatefulSet as it
/// was read.
pub async fn apply(
    client: &Client,
    cluster: &ValidatedCluster,
    built: Built,
    set: Option<StatefulSet>,
) -> (Applied, Vec<ApplyError>) {
    let mut failures = Vec::new();
    let mut slice_version = None;
    let (mut written, mut pods_wait, mut is_behind) = (0_u32, false, true);
    let growth = Growth { claims: &built.claims_to_grow, before: built.claim_templates_before.as_ref() };
    let mut growth_refused = None;
    let mut gateways = built.gateways;
    let is_own = set.as_ref().is_none_or(|set| is_owned_or_adoptable(cluster, &set.metadata));
    let mut workload = set.filter(|_| is_own).map(read_workload).unwrap_or_default();
    for mut prepared in built.objects {
        if prepared.resource.kind == "StatefulSet" {
            // A StatefulSet with zero replicas need not wait for its pods' dependencies.
            let is_asleep = prepared.value.pointer("/spec/replicas") == Some(&0.into());
            prepared.mode = if pods_wait && !is_asleep { Mode::Leave } else { prepared.mode };
            if prepared.mode == Mode::Apply && is_own {
                let grown = growth.carry_out(client, &cluster.namespace, &mut prepared).await;
                written += grown.written;
                growth_refused = grown.refused;
                failures.extend(grown.failed);
            }
        }
        let applied = apply_with_fallback(client, cluster, &prepared).await.and_then(|(outcome, live)| {
            match (live, prepared.resource.kind.as_str()) {
                (Some(live), "StatefulSet") => {
                    workload = read_workload(decode(&prepared, live)?);
                    is_behind = prepared.mode != Mode::Apply;
                }
                (Some(live), "Deployment") => gateways = Some(summarize(&decode(&prepared, live)?)),
                (Some(live), "EndpointSlice") => {
                    let version = live.pointer("/metadata/resourceVersion").and_then(Value::as_str);
                    slice_version = version.map(str::to_owned);
                }
                _ => {}
            }
            Ok(outcome)
        });
        match applied {
            Ok(outcome) => written += u32::from(outcome == Outcome::Written),
            Err(error) => {
                pods_wait |= PODS_NEED.contains(&prepared.resource.kind.as_str());
                let ends = error.concerns_all();
                failures.push(error);
                if ends {
                    break;
                }
            }
        }
    }
    if written > 0 {
        tracing::info!(cluster = %cluster.name, namespace = %cluster.namespace, written,
            "applied changes to the cluster's objects");
    }
    crate::metrics::OBJECTS_WRITTEN.inc_by(u64::from(written));
    workload = Workload { is_behind, growth_refused, resizing: built.resizing, gateways, ..workload };
    (Applied { tls: built.tls, certificates_end: built.certificates_end, workload, slice_version }, failures)
}

/// Applies one object that belongs to `owner`. Returns the live object, unless it was deleted or patched.
pub(crate) async fn apply_object(
    client: &Client,
    owner: &ValidatedCluster,
    prepared: &Prepared,
) -> Result<Option<Value>, ApplyError> {
    let (outcome, live) = apply_one(client, owner, prepared).await?;
    crate::metrics::OBJECTS_WRITTEN.inc_by(u64::from(outcome == Outcome::Written));
    Ok(live)
}

/// Whether applying `prepared` would leave `live` as it is.
pub(crate) fn is_current(live: &Value, prepared: &Prepared) -> bool {
    covers(live, &with_hash(&prepared.value))
}

/// The result that [`apply`] would return if it changed nothing. It is used while reconciliation is paused.
pub(crate) fn leave_alone(built: Built, set: Option<StatefulSet>) -> Applied {
    let wanted = built.objects.iter().find(|object| object.resource.kind == "StatefulSet");
    let live = set.as_ref().and_then(|set| serde_json::to_value(set).ok());
    let is_as_wanted = wanted.zip(live).is_some_and(|(wanted, mut live)| {
        // The comparison includes these fields, which the typed object does not store.
        for field in ["apiVersion", "kind"] {
            live[field] = wanted.value[field].clone();
        }
        is_current(&live, wanted)
    });
    let (resizing, gateways) = (built.resizing, built.gateways);
    let workload =
        Workload { is_behind: !is_as_wanted, resizing, gateways, ..set.map(read_workload).unwrap_or_default() };
    Applied { tls: built.tls, certificates_end: built.certificates_end, workload, slice_version: None }
}

/// Kubernetes refuses a Role with a right that the operator lacks, as after an upgrade without the new RBAC rules. Only OpenShift
/// needs the right to write restricted EndpointSlices, so the Role is then applied without it.
async fn apply_with_fallback(
    client: &Client,
    cluster: &ValidatedCluster,
    prepared: &Prepared,
) -> Result<(Outcome, Option<Value>), ApplyError> {
    let result = apply_one(client, cluster, prepared).await;
    let is_forbidden = matches!(&result, Err(ApplyError::Api { verb: "apply", source, .. })
        if matches!(&**source, kube::Error::Api(status) if status.code == 403));
    if !is_forbidden || prepared.resource.kind != "Role" {
        return result;
    }
    let mut reduced = prepared.clone();
    if let Some(rules) = reduced.value.get_mut("rules").and_then(Value::as_array_mut) {
        rules.retain(|rule| rule["resources"] != json!([RESTRICTED_SLICES]));
    }
    apply_one(client, cluster, &reduced).await
}

async fn apply_one(
    client: &Client,
    cluster: &ValidatedCluster,
    prepared: &Prepared,
) -> Result<(Outcome, Option<Value>), ApplyError> {
    let Prepared { resource, name, mode, .. } = prepared;
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &cluster.namespace, resource);
    let failed = |verb| {
        move |source| ApplyError::Api {
            verb,
            kind: resource.kind.clone(),
            name: name.clone(),
            source: Box::new(source),
        }
    };
    let live = match api.get_opt(name).await {
        // If the kind's CRD is not installed, the 404 response is not a Status object, so `get_opt` fails.
        Err(kube::Error::Api(status)) if status.code == 404 => None,
        live => live.map_err(failed("read"))?,
    };
    if let Some(live) = &live {
        match check_owner(cluster, prepared, live) {
            // An object of this name that belongs to another owner must not be deleted.
            Err(_) if *mode == Mode::Absent => return Ok((Outcome::Unchanged, None)),
            checked => checked?,
        }
        let is_orphan = controller(&live.metadata).is_none();
        // It may be the user's own replacement for an object that the spec has turned off.
        if is_orphan && *mode == Mode::Absent {
            return Ok((Outcome::Unchanged, None));
        }
        let is_adopted = is_orphan && is_owned_or_adoptable(cluster, &live.metadata) && *mode == Mode::Apply;
        if is_adopted && !may_adopt(client, cluster).await.map_err(failed("adopt"))? {
            return Ok((Outcome::Unchanged, Some(encode(prepared, live)?)));
        }
    }
    match (mode, live) {
        (Mode::Leave, live) => Ok((Outcome::Unchanged, live.map(|live| encode(prepared, &live)).transpose()?)),
        (Mode::Patch, Some(_)) => {
            api.patch(name, &PatchParams::default(), &Patch::Merge(&prepared.value)).await.map_err(failed("patch"))?;
            Ok((Outcome::Written, None))
        }
        (Mode::Absent | Mode::Patch, None) => Ok((Outcome::Unchanged, None)),
        (Mode::Absent, Some(live)) => {
            let preconditions = Preconditions { uid: live.uid(), resource_version: None };
            // By default, the pods of a Job would be orphaned.
            let params = DeleteParams::background().preconditions(preconditions);
            api.delete(name, &params).await.map_err(failed("delete"))?;
            Ok((Outcome::Written, None))
        }
        (Mode::CreateOnly, Some(live)) => Ok((Outcome::Unchanged, Some(encode(prepared, &live)?))),
        (Mode::CreateOnly, None) => {
            let object: DynamicObject = decode(prepared, prepared.value.clone())?;
            match api.create(&PostParams::default(), &object).await {
                Ok(_) => Ok((Outcome::Written, None)),
                // The primary has created the object in the meantime.
                Err(kube::Error::Api(status)) if status.code == 409 => Ok((Outcome::Unchanged, None)),
                Err(error) => Err(failed("create")(error)),
            }
        }
        (Mode::Apply, live) => {
            let live_uid = live.as_ref().and_then(ResourceExt::uid);
            let mut desired = with_hash(&prepared.value);
            let live = live.map(|live| encode(prepared, &live)).transpose()?;
            if live.as_ref().is_some_and(|live| covers(live, &desired)) {
                return Ok((Outcome::Unchanged, live));
            }
            if let Some(version) = prepared.value.pointer("/metadata/resourceVersion") {
                desired["metadata"]["resourceVersion"] = version.clone();
            }
            let params = PatchParams::apply(FIELD_MANAGER).force();
            let live_set = live.as_ref().filter(|_| resource.kind == "StatefulSet");
            let applied = match api.patch(name, &params, &Patch::Apply(&desired)).await {
                // An apply creates a missing object, so a 404 means that its kind or its namespace does not exist.
                Err(kube::Error::Api(status)) if status.code == 404 && !concerns_namespace(&status) => {
                    let (kind, name) = (resource.kind.clone(), name.clone());
                    return Err(ApplyError::NoSuchKind { verb: "apply", kind, name });
                }
                Err(kube::Error::Api(status))
                    if live_set.is_some_and(|live| recreate::is_needed(&status, live, &desired)) =>
                {
                    recreate::check(&api, name, &desired).await.map_err(failed("replace"))?;
                    tracing::info!(cluster = %cluster.name, why = status.message,
                        "recreating the StatefulSet to change an immutable field; pods and volumes are kept");
                    recreate::orphan(&api, name, live_uid).await.map_err(failed("replace"))?;
                    api.patch(name, &params, &Patch::Apply(&desired)).await.map_err(failed("apply"))?
                }
                applied => applied.map_err(failed("apply"))?,
            };
            Ok((Outcome::Written, Some(encode(prepared, &applied)?)))
        }
    }
}

fn concerns_namespace(status: &kube::core::Status) -> bool {
    status.details.as_ref().is_some_and(|details| details.kind == "namespaces")
}

/// Fails if the object was created manually or belongs to another controller, including an earlier cluster of the same
/// name. Such an object is left unchanged.
fn check_owner(cluster: &ValidatedCluster, prepared: &Prepared, live: &DynamicObject) -> Result<(), ApplyError> {
    let owner = match controller(&live.metadata) {
        _ if is_owned_or_adoptable(cluster, &live.metadata) => return Ok(()),
        Some(owner) => format!("owned by {} {}, uid {}", owner.kind, owner.name, owner.uid),
        // The EndpointSlice has no owner if the brokers created it before the operator did.
        None if prepared.mode == Mode::CreateOnly => return Ok(()),
        // A volume claim has no owner. The patch names its UID instead.
        None if prepared.mode == Mode::Patch && prepared.resource.kind == "PersistentVolumeClaim" => return Ok(()),
        // cert-manager created this Secret for the cluster's Certificate, which has since been deleted.
        None if prepared.resource.kind == "Secret" && is_left_by_certificate(cluster, live) => return Ok(()),
        None => "it has no owner".to_owned(),
    };
    Err(ApplyError::Taken { kind: prepared.resource.kind.clone(), name: prepared.name.clone(), owner })
}

/// Fails for a StatefulSet that this cluster neither owns nor can adopt.
pub(crate) fn check_stateful_set(cluster: &ValidatedCluster, set: &StatefulSet) -> Result<(), ApplyError> {
    if is_owned_or_adoptable(cluster, &set.metadata) {
        return Ok(());
    }
    let owner =
        controller(&set.metadata).map(|owner| format!("owned by {} {}, uid {}", owner.kind, owner.name, owner.uid));
    let owner = owner.unwrap_or_else(|| "it has no owner".to_owned());
    Err(ApplyError::Taken { kind: "StatefulSet".into(), name: set.name_any(), owner })
}

fn is_left_by_certificate(cluster: &ValidatedCluster, live: &DynamicObject) -> bool {
    let ours = Names::of(&cluster.name).client_tls_secret();
    live.name_any() == ours && live.annotations().get(CERTIFICATE_NAME_ANNOTATION) == Some(&ours)
}

fn with_hash(value: &Value) -> Value {
    let mut desired = value.clone();
    if let Some(metadata) = desired.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("resourceVersion"); // a precondition, not content
    }
    let hash = hash(&desired);
    if let Some(metadata) = desired.get_mut("metadata").and_then(Value::as_object_mut) {
        let annotations = metadata.entry("annotations").or_insert_with(|| json!({}));
        if let Some(annotations) = annotations.as_object_mut() {
            annotations.insert(HASH_ANNOTATION.into(), hash.into());
        }
    }
    desired
}

fn encode(prepared: &Prepared, object: &DynamicObject) -> Result<Value, ApplyError> {
    let mut value = serde_json::to_value(object).map_err(|source| undecodable(prepared, source))?;
    // List items lack `apiVersion` and `kind`, so these are taken from the request.
    if let Some(fields) = value.as_object_mut() {
        fields.insert("apiVersion".into(), prepared.resource.api_version.clone().into());
        fields.insert("kind".into(), prepared.resource.kind.clone().into());
    }
    Ok(value)
}

fn decode<T: serde::de::DeserializeOwned>(prepared: &Prepared, value: Value) -> Result<T, ApplyError> {
    serde_json::from_value(value).map_err(|source| undecodable(prepared, source))
}

fn undecodable(prepared: &Prepared, source: serde_json::Error) -> ApplyError {
    ApplyError::Decode { kind: prepared.resource.kind.clone(), name: prepared.name.clone(), source }
}

fn read_workload(set: StatefulSet) -> Workload {
    let volume_size = volume_size(&set);
    let seen = set.status.as_ref().and_then(|status| status.observed_generation);
    let current = seen.is_some() && seen == set.metadata.generation;
    let status = set.status.unwrap_or_default();
    let update_revision = status.update_revision.filter(|_| current);
    Workload { pods: status.replicas, update_revision, volume_size, ..Workload::default() }
}
