//! The broker object that a spec describes, in terms of the management API: its path, its fields, the objects that it
//! needs, and how to compare it with what the broker has. No I/O.

use std::fmt;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json};
use understudy_crds::Amount;
use understudy_crds::topology::{
    BindingSpec, DestinationType, ExchangeSpec, OperatorPolicySpec, PermissionSpec, PolicySpec, QueueSpec,
    TopicPermissionSpec, UsageLimitSpec, UserSpec, VhostSpec,
};
use understudy_definitions::links::{SHOVEL, UPSTREAM};

use super::links;
use super::resource::{Kind, Resource, Spec};
use super::status::{Problem, Reason};

/// AMQP's limit for a short string.
const MAX_NAME_BYTES: usize = 255;
const QUEUE_TYPE: &str = "x-queue-type";
const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
/// A user has this tag, followed by its resource's namespace. It protects the user even after the resource is gone.
const NAMESPACE_TAG: &str = "understudy.dev/namespace=";
/// A user with this tag is meant to outlive its resource.
pub(super) const RETAINED_TAG: &str = "understudy.dev/retained";
/// The operator has taken this user's access away. A resource that adopts the user removes the tag.
pub(super) const SUSPENDED_TAG: &str = "understudy.dev/suspended";

/// Where an object is in the management API.
#[derive(Clone, Debug)]
pub(super) struct Location {
    path: String,
    description: String,
}

impl Location {
    fn new(collection: &str, names: &[&str], description: String) -> Result<Self, Problem> {
        if let Some(name) = names.iter().find(|name| name.is_empty() || name.len() > MAX_NAME_BYTES) {
            let message = format!("the name {name:?} must have 1 to {MAX_NAME_BYTES} bytes: choose another name");
            return Err(Reason::InvalidSpec.with(message));
        }
        let names: Vec<_> = names.iter().map(|name| encode(name)).collect();
        Ok(Self { path: format!("/api/{collection}/{}", names.join("/")), description })
    }

    fn vhost(name: &str) -> Result<Self, Problem> {
        Self::new("vhosts", &[name], format!("virtual host {name:?}"))
    }

    fn user(name: &str) -> Result<Self, Problem> {
        Self::new("users", &[name], format!("user {name:?}"))
    }

    fn queue(vhost: &str, name: &str) -> Result<Self, Problem> {
        Self::new("queues", &[vhost, name], format!("queue {name:?} in virtual host {vhost:?}"))
    }

    fn exchange(vhost: &str, name: &str) -> Result<Self, Problem> {
        Self::new("exchanges", &[vhost, name], format!("exchange {name:?} in virtual host {vhost:?}"))
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

/// Equal for two specs that name the same object of a cluster.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Identity {
    path: String,
    /// Tells apart the objects that share a path: bindings, and a user's topic permissions.
    key: Option<Value>,
}

#[derive(Clone, Debug)]
pub(super) struct BrokerObject {
    kind: Kind,
    location: Location,
    /// A JSON object: the body of a write, and what a read must return.
    fields: Value,
    needs: Vec<Location>,
    username: Option<String>,
}

impl BrokerObject {
    /// `referenced_user` is the name that the spec's `userReference` resolves to.
    pub(super) fn of(resource: &Resource, referenced_user: Option<&str>) -> Result<Self, Problem> {
        match resource.spec()? {
            Spec::Vhost(spec) => Self::vhost(spec),
            Spec::User(spec) => Self::user(spec, resource),
            Spec::Permission(spec) => Self::permission(spec, referenced_user),
            Spec::Queue(spec) => Self::queue(spec),
            Spec::Exchange(spec) => Self::exchange(spec),
            Spec::Binding(spec) => Self::binding(spec),
            Spec::Policy(spec) => Self::policy(spec),
            Spec::TopicPermission(spec) => Self::topic_permission(spec, referenced_user),
            Spec::OperatorPolicy(spec) => Self::operator_policy(spec),
            Spec::UsageLimit(spec) => Self::limit(spec, referenced_user),
            Spec::Shovel(spec) => Self::link(Kind::Shovel, SHOVEL, &spec.vhost, &spec.name, &links::shovel(spec)),
            Spec::Federation(spec) => {
                Self::link(Kind::Federation, UPSTREAM, &spec.vhost, &spec.name, &links::upstream(spec))
            }
        }
    }

    /// The object as of the resource's status. It needs no other resource, so it is also known during a deletion.
    pub(super) fn recorded(resource: &Resource) -> Result<Self, Problem> {
        Self::of(resource, resource.status().username.as_deref())
    }

    fn new(kind: Kind, location: Location, fields: Value, needs: Vec<Location>) -> Self {
        Self { kind, location, fields, needs, username: None }
    }

    fn vhost(spec: &VhostSpec) -> Result<Self, Problem> {
        let fields =
            json!({"description": spec.description, "tags": spec.tags, "default_queue_type": spec.default_queue_type});
        Ok(Self::new(Kind::Vhost, Location::vhost(&spec.name)?, fields, Vec::new()))
    }

    fn user(spec: &UserSpec, resource: &Resource) -> Result<Self, Problem> {
        let namespace = resource.namespace();
        let name = match (&spec.service_account_name, &spec.name) {
            (Some(account), _) => format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{account}"),
            (None, Some(name)) if name.starts_with(SERVICE_ACCOUNT_PREFIX) => {
                let message =
                    format!("names that start with {SERVICE_ACCOUNT_PREFIX} are reserved: use serviceAccountName");
                return Err(Reason::InvalidSpec.with(message));
            }
            (None, Some(name)) => name.clone(),
            (None, None) => format!("{namespace}.{}", resource.name()),
        };
        let mut tags: Vec<_> =
            spec.tags.iter().map(|tag| json!(tag)).chain([namespace_tag(namespace).into()]).collect();
        tags.extend((!resource.deletes_object()).then(|| RETAINED_TAG.into()));
        let object =
            Self::new(Kind::User, Location::user(&name)?, json!({"tags": tags, "password_hash": ""}), Vec::new());
        Ok(Self { username: Some(name), ..object })
    }

    fn permission(spec: &PermissionSpec, referenced_user: Option<&str>) -> Result<Self, Problem> {
        let (vhost, user) = (&spec.vhost, chosen_user(spec.user.as_deref(), referenced_user)?);
        let description = format!("permission of user {user:?} in virtual host {vhost:?}");
        let location = Location::new("permissions", &[vhost, user], description)?;
        let needs = vec![Location::vhost(vhost)?, Location::user(user)?];
        Ok(Self {
            username: Some(user.to_owned()),
            ..Self::new(Kind::Permission, location, json!(spec.permissions), needs)
        })
    }

    fn queue(spec: &QueueSpec) -> Result<Self, Problem> {
        let mut arguments = spec.arguments.clone();
        if let Some(queue_type) = spec.queue_type.map(|queue_type| json!(queue_type))
            && arguments.insert(QUEUE_TYPE.to_owned(), queue_type.clone()).is_some_and(|given| given != queue_type)
        {
            return Err(Reason::InvalidSpec.with("type and the argument x-queue-type differ: set only one of them"));
        }
        let fields = json!({"durable": spec.durable, "auto_delete": spec.auto_delete, "exclusive": false, "arguments": arguments});
        Ok(Self::new(
            Kind::Queue,
            Location::queue(&spec.vhost, &spec.name)?,
            fields,
            vec![Location::vhost(&spec.vhost)?],
        ))
    }

    fn exchange(spec: &ExchangeSpec) -> Result<Self, Problem> {
        let fields = json!({
            "type": spec.exchange_type, "durable": spec.durable, "auto_delete": spec.auto_delete,
            "internal": spec.internal, "arguments": spec.arguments,
        });
        let location = Location::exchange(&spec.vhost, &spec.name)?;
        Ok(Self::new(Kind::Exchange, location, fields, vec![Location::vhost(&spec.vhost)?]))
    }

    fn binding(spec: &BindingSpec) -> Result<Self, Problem> {
        let BindingSpec { vhost, source, destination, .. } = spec;
        let (letter, target) = match spec.destination_type {
            DestinationType::Queue => ("q", Location::queue(vhost, destination)?),
            DestinationType::Exchange => ("e", Location::exchange(vhost, destination)?),
        };
        let description = format!("binding with key {:?} from exchange {source:?} to {target}", spec.routing_key);
        let location = Location::new("bindings", &[vhost, "e", source, letter, destination], description)?;
        let fields = json!({"routing_key": spec.routing_key, "arguments": spec.arguments});
        Ok(Self::new(Kind::Binding, location, fields, vec![Location::exchange(vhost, source)?, target]))
    }

    fn policy(spec: &PolicySpec) -> Result<Self, Problem> {
        let PolicySpec { vhost, name, .. } = spec;
        let location = Location::new("policies", &[vhost, name], format!("policy {name:?} in virtual host {vhost:?}"))?;
        let fields = json!({
            "pattern": spec.pattern, "apply-to": spec.apply_to, "priority": spec.priority, "definition": spec.definition,
        });
        Ok(Self::new(Kind::Policy, location, fields, vec![Location::vhost(vhost)?]))
    }

    fn topic_permission(spec: &TopicPermissionSpec, referenced_user: Option<&str>) -> Result<Self, Problem> {
        let (vhost, user) = (&spec.vhost, chosen_user(spec.user.as_deref(), referenced_user)?);
        let exchange = &spec.permissions.exchange;
        let description =
            format!("topic permission of user {user:?} on exchange {exchange:?} in virtual host {vhost:?}");
        let location = Location::new("topic-permissions", &[vhost, user], description)?;
        let needs = vec![Location::vhost(vhost)?, Location::user(user)?];
        let object = Self::new(Kind::TopicPermission, location, json!(spec.permissions), needs);
        Ok(Self { username: Some(user.to_owned()), ..object })
    }

    fn operator_policy(spec: &OperatorPolicySpec) -> Result<Self, Problem> {
        let OperatorPolicySpec { vhost, name, .. } = spec;
        let description = format!("operator policy {name:?} in virtual host {vhost:?}");
        let location = Location::new("operator-policies", &[vhost, name], description)?;
        let fields = json!({
            "pattern": spec.pattern, "apply-to": spec.apply_to, "priority": spec.priority, "definition": spec.definition,
        });
        Ok(Self::new(Kind::OperatorPolicy, location, fields, vec![Location::vhost(vhost)?]))
    }

    fn limit(spec: &UsageLimitSpec, referenced_user: Option<&str>) -> Result<Self, Problem> {
        let (collection, owner, need, username) = match &spec.vhost {
            Some(vhost) => ("vhost-limits", vhost.as_str(), Location::vhost(vhost)?, None),
            None => {
                let user = chosen_user(spec.user.as_deref(), referenced_user)?;
                ("user-limits", user, Location::user(user)?, Some(user.to_owned()))
            }
        };
        let name = spec.name.as_str();
        let mut location = Location::new(collection, &[owner], format!("limit {name} of the {need}"))?;
        location.path = format!("{}/{name}", location.path);
        // The CRD requires one of the two. A negative value sets no limit.
        let value: i64 = spec.quantity.as_ref().map_or(Ok(spec.value.map_or(-1, i64::from)), quota_bytes)?;
        Ok(Self { username, ..Self::new(Kind::UsageLimit, location, json!({"value": value}), vec![need]) })
    }

    fn link(kind: Kind, component: &str, vhost: &str, name: &str, value: &Value) -> Result<Self, Problem> {
        let description = format!("{component} {name:?} in virtual host {vhost:?}");
        let location = Location::new(&format!("parameters/{component}"), &[vhost, name], description)?;
        Ok(Self::new(kind, location, json!({"value": value}), vec![Location::vhost(vhost)?]))
    }

    /// Completes the value of a link.
    pub(super) fn set_uris(&mut self, uris: Map<String, Value>) {
        uris.into_iter().for_each(|(name, list)| self.fields["value"][name] = list);
    }

    pub(super) fn remove_tag(&mut self, tag: &str) {
        self.fields["tags"].as_array_mut().into_iter().for_each(|tags| tags.retain(|it| it != tag));
    }

    /// `hash` is an Argon2id hash in PHC format.
    pub(super) fn set_password_hash(&mut self, hash: String) {
        self.fields["password_hash"] = hash.into();
        self.fields["hashing_algorithm"] = "understudy_argon2id".into();
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }

    pub(super) fn location(&self) -> &Location {
        &self.location
    }

    pub(super) fn fields(&self) -> &Value {
        &self.fields
    }

    pub(super) fn needs(&self) -> &[Location] {
        &self.needs
    }

    /// Of a user, or of the user that the object applies to.
    pub(super) fn username(&self) -> Option<&str> {
        self.username.as_deref()
    }

    pub(super) fn identity(&self) -> Identity {
        let key = match self.kind {
            Kind::Binding => Some(self.fields.clone()),
            Kind::TopicPermission => Some(self.fields["exchange"].clone()),
            _ => None,
        };
        Identity { path: self.location.path.clone(), key }
    }

    /// A limit can be read only together with the others of its virtual host or user.
    pub(super) fn read_path(&self) -> &str {
        let path = self.location.path();
        path.rsplit_once('/').filter(|_| self.kind == Kind::UsageLimit).map_or(path, |(all, _)| all)
    }

    /// Finds this object in the response to a read of [`Self::read_path`].
    pub(super) fn select(&self, response: Value) -> Option<Value> {
        match (self.kind, response) {
            (Kind::Binding, Value::Array(all)) => all.into_iter().find(|live| self.differences(live).is_empty()),
            (Kind::TopicPermission, Value::Array(all)) => {
                all.into_iter().find(|live| live["exchange"] == self.fields["exchange"])
            }
            (Kind::Binding | Kind::TopicPermission, _) => None,
            (Kind::UsageLimit, all) => {
                let (_, name) = self.location.path.rsplit_once('/')?;
                Some(json!({"value": all[0]["value"].get(name)?}))
            }
            (_, live) => Some(live),
        }
    }

    pub(super) fn deletion_path(&self, live: &Value) -> String {
        let key = if self.kind == Kind::TopicPermission { "exchange" } else { "properties_key" };
        match live[key].as_str() {
            Some(key) => format!("{}/{}", self.location.path, encode(key)),
            None => self.location.path.clone(),
        }
    }

    /// Whether `live` is a link whose passwords the broker does not return.
    pub(super) fn hides_passwords(&self, live: &Value) -> bool {
        self.is_link() && links::is_redacted(&live["value"])
    }

    fn is_link(&self) -> bool {
        matches!(self.kind, Kind::Shovel | Kind::Federation)
    }

    /// One phrase for each field in which `live` differs. None contains a password or its hash.
    pub(super) fn differences(&self, live: &Value) -> Vec<String> {
        if self.is_link() {
            return links::differences(&live["value"], &self.fields["value"]);
        }
        let difference = |(name, wanted): (&String, &Value)| {
            let actual = match (self.kind, name.as_str()) {
                (Kind::Queue, "arguments") => queue_arguments(live, wanted),
                _ => live[name].clone(),
            };
            match name.as_str() {
                "tags" if is_subset(&actual, wanted) && is_subset(wanted, &actual) => None,
                _ if actual == *wanted => None,
                "password_hash" => Some("the password differs".to_owned()),
                _ => Some(format!("{name} is {actual} instead of {wanted}")),
            }
        };
        self.fields.as_object().into_iter().flatten().filter_map(difference).collect()
    }

    /// Fails if `live` has this object's name, but `resource` must neither change nor delete it.
    pub(super) fn check_is_own(&self, live: &Value, resource: &Resource) -> Result<(), Problem> {
        let location = &self.location;
        match self.kind {
            Kind::Queue | Kind::Exchange => match self.differences(live).join(", ") {
                differences if differences.is_empty() => Ok(()),
                differences => Err(Reason::PropertiesDiffer.with(format!(
                    "the {location} exists with other properties and is left unchanged. Recreate this resource to \
                     match it, or delete it in the broker: {differences}"
                ))),
            },
            Kind::User => {
                let owners: Vec<&str> = owners(live).collect();
                // A managed user without the tag has drifted, or an administrator has replaced it. Only the cluster's own
                // namespace may take it back.
                let has_drifted = owners.is_empty() && resource.status().managed;
                if owners.contains(&resource.namespace())
                    || (has_drifted && resource.cluster()?.0 == resource.namespace())
                {
                    return Ok(());
                }
                Err(Reason::Conflict.with(format!(
                    "the {location} exists and does not belong to this namespace: choose another name, or give the \
                     user the tag {} to let this resource manage it",
                    namespace_tag(resource.namespace())
                )))
            }
            _ => Ok(()),
        }
    }
}

fn chosen_user<'a>(named: Option<&'a str>, referenced: Option<&'a str>) -> Result<&'a str, Problem> {
    named.or(referenced).ok_or_else(|| Reason::InvalidSpec.with("set exactly one of user and userReference"))
}

/// Refuses the suffix `m`, which means thousandths of a byte.
fn quota_bytes(amount: &Amount) -> Result<i64, Problem> {
    let bytes = amount.quantity().ok().filter(|_| !amount.0.ends_with('m')).and_then(|it| it.whole().try_into().ok());
    bytes.ok_or_else(|| {
        Reason::InvalidSpec.with(format!("quantity {amount} is not a size: use one such as 512Mi or 10G"))
    })
}

pub(super) fn encode(name: &str) -> String {
    const ESCAPED: &percent_encoding::AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'.');
    // `-` is escaped, so that no name can match a fixed route such as `users/without-permissions`.
    utf8_percent_encode(name, ESCAPED).to_string()
}

fn tags(user: &Value) -> impl Iterator<Item = &str> {
    user["tags"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

pub(super) fn has_tag(user: &Value, tag: &str) -> bool {
    tags(user).any(|it| it == tag)
}

/// The namespaces that a user in the broker belongs to.
pub(super) fn owners(user: &Value) -> impl Iterator<Item = &str> {
    tags(user).filter_map(|tag| tag.strip_prefix(NAMESPACE_TAG))
}

pub(super) fn namespace_tag(namespace: &str) -> String {
    format!("{NAMESPACE_TAG}{namespace}")
}

/// A queue's type counts only if the spec names one, whether or not the queue was declared with `x-queue-type`.
fn queue_arguments(live: &Value, wanted: &Value) -> Value {
    let mut arguments = live["arguments"].as_object().cloned().unwrap_or_default();
    match wanted.get(QUEUE_TYPE) {
        Some(_) => arguments.insert(QUEUE_TYPE.to_owned(), live["type"].clone()),
        None => arguments.remove(QUEUE_TYPE),
    };
    arguments.into()
}

fn is_subset(some: &Value, all: &Value) -> bool {
    some.as_array().zip(all.as_array()).is_some_and(|(some, all)| some.iter().all(|item| all.contains(item)))
}
