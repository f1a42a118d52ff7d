//! Completes the derived CRDs with what all kinds share: columns, validation rules and the initial status.

use kube::CustomResourceExt;
use serde_json::{Value, json};

use super::{
    Binding, Exchange, Federation, OperatorPolicy, Permission, Policy, Queue, Shovel, TopicPermission, UsageLimit,
    User, Vhost,
};

/// A CEL rule on the spec, and its message.
type Rule = (&'static str, &'static str);

const VHOST_RULES: [Rule; 1] = [(
    "self.name != '/' || self.deletionPolicy == 'retain'",
    "a resource cannot delete the default virtual host: set deletionPolicy to retain",
)];
const USER_RULES: [Rule; 3] = [
    (
        "!has(self.serviceAccountName) || !has(self.name)",
        "serviceAccountName determines the user's name: remove name or serviceAccountName",
    ),
    (
        "!has(self.importCredentialsSecret) || !(has(self.serviceAccountName) || self.passwordless)",
        "a user with serviceAccountName or passwordless has no password: remove importCredentialsSecret",
    ),
    (
        "!has(self.name) || !self.name.startsWith('system:serviceaccount:')",
        "names that start with system:serviceaccount: are reserved: use serviceAccountName",
    ),
];
const ONE_USER: Rule = ("has(self.user) != has(self.userReference)", "set exactly one of user and userReference");
const TOPIC_RULES: [Rule; 2] = [
    ONE_USER,
    (
        "self.permissions.exchange == oldSelf.permissions.exchange",
        "permissions.exchange cannot be changed: delete this TopicPermission and create a new one",
    ),
];
const LIMIT_RULES: [Rule; 4] = [
    (
        "[has(self.vhost), has(self.user), has(self.userReference)].exists_one(given, given)",
        "set exactly one of vhost, user and userReference",
    ),
    (
        "self.name != (has(self.vhost) ? 'max-channels' : 'max-queues')",
        "a virtual host has the limits max-connections and max-queues, and a user max-connections and max-channels",
    ),
    (
        "has(self.quantity) == (self.name in ['max-memory', 'max-stored-bytes']) && has(self.value) != has(self.quantity)",
        "set quantity for max-memory and max-stored-bytes, and value for the other limits",
    ),
    ("!has(self.quantity) || has(self.vhost)", "max-memory and max-stored-bytes apply to a virtual host: set vhost"),
];
/// Refuses a `:` and a later `@` within one URI of a list, that is, without `//` between them.
macro_rules! without_password {
    ($field:literal) => {
        (
            concat!("!has(self.", $field, ") || !self.", $field, ".matches('://([^/]|/[^/])*:([^/]|/[^/])*/?@')"),
            concat!($field, " contains a password: move it to the uriSecret"),
        )
    };
}
const SHOVEL_RULES: [Rule; 5] = [
    ("has(self.srcQueue) != has(self.srcExchange)", "set exactly one of srcQueue and srcExchange"),
    ("!has(self.destQueue) || !has(self.destExchange)", "set only one of destQueue and destExchange"),
    ("has(self.uriSecret) || (has(self.srcUri) && has(self.destUri))", "set uriSecret, or both srcUri and destUri"),
    without_password!("srcUri"),
    without_password!("destUri"),
];
const FEDERATION_RULES: [Rule; 2] =
    [("has(self.uri) != has(self.uriSecret)", "set exactly one of uri and uriSecret"), without_password!("uri")];

/// The CRDs of all topology kinds, as JSON.
pub fn definitions() -> Vec<Value> {
    vec![
        complete::<Vhost>("name", &VHOST_RULES),
        complete::<User>("name serviceAccountName", &USER_RULES),
        complete::<Permission>("vhost user userReference", &[ONE_USER]),
        complete::<Queue>("name vhost type durable autoDelete arguments", &[]),
        complete::<Exchange>("name vhost type durable autoDelete internal arguments", &[]),
        complete::<Binding>("vhost source destination destinationType routingKey arguments", &[]),
        complete::<Policy>("name vhost", &[]),
        complete::<TopicPermission>("vhost user userReference", &TOPIC_RULES),
        complete::<OperatorPolicy>("name vhost", &[]),
        complete::<UsageLimit>("name vhost user userReference", &LIMIT_RULES),
        complete::<Shovel>("name vhost", &SHOVEL_RULES),
        complete::<Federation>("name vhost", &FEDERATION_RULES),
    ]
}

/// `immutable` lists the fields that identify the object or that the broker cannot change.
fn complete<K: CustomResourceExt>(immutable: &str, rules: &[Rule]) -> Value {
    let mut crd = json!(K::crd());
    let kind = K::api_resource().kind;
    crd["spec"]["names"]["categories"] = json!(["understudy"]);
    let version = &mut crd["spec"]["versions"][0];
    version["additionalPrinterColumns"] = json!([
        {"name": "Cluster", "type": "string", "jsonPath": ".spec.clusterReference.name"},
        {"name": "Ready", "type": "string", "jsonPath": r#".status.conditions[?(@.type=="Ready")].status"#},
        {"name": "Reason", "type": "string", "jsonPath": r#".status.conditions[?(@.type=="Ready")].reason"#},
        {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"},
    ]);
    let properties = &mut version["schema"]["openAPIV3Schema"]["properties"];
    complete_status(&mut properties["status"], &kind);

    let spec = &mut properties["spec"];
    // With the derived `additionalProperties`, the API server would prune the objects nested in a table.
    for field in spec["properties"].as_object_mut().into_iter().flat_map(|fields| fields.values_mut()) {
        if field.as_object_mut().and_then(|field| field.remove("additionalProperties")).is_some() {
            field["x-kubernetes-preserve-unknown-fields"] = true.into();
        }
    }
    let mut validations: Vec<_> =
        rules.iter().map(|(rule, message)| json!({"rule": rule, "message": message})).collect();
    for field in std::iter::once("clusterReference").chain(immutable.split(' ')) {
        validations.push(json!({
            "rule": format!("has(self.{field}) ? has(oldSelf.{field}) && self.{field} == oldSelf.{field} : !has(oldSelf.{field})"),
            "message": format!("{field} cannot be changed: delete this {kind} and create a new one"),
            "fieldPath": format!(".{field}"),
        }));
    }
    spec["x-kubernetes-validations"] = validations.into();
    crd
}

fn complete_status(status: &mut Value, kind: &str) {
    // kstatus takes a resource without a status for ready.
    status["default"] = json!({"observedGeneration": -1});
    if let Some(fields) = status["properties"].as_object_mut() {
        fields.retain(|field, _| match field.as_str() {
            "username" => matches!(kind, "User" | "Permission" | "TopicPermission" | "UsageLimit"),
            "credentials" => kind == "User",
            _ => true,
        });
    }
}
