//! A topology resource of any kind, as read from the API server.

use std::fmt;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{ApiResource, DynamicObject};
use serde::Deserialize;
use serde_json::Value;
use understudy_crds::topology::{
    self as crds, BindingSpec, ClusterReference, DeletionPolicy, ExchangeSpec, FederationSpec, OperatorPolicySpec,
    PermissionSpec, PolicySpec, QueueSpec, Reference, ShovelSpec, TopicPermissionSpec, TopologyStatus, UsageLimitSpec,
    UserSpec, VhostSpec,
};

use super::status::{Problem, Reason};
use crate::model::assignment::ClusterKey;

pub(super) const FINALIZER: &str = "understudy.dev/topology";
const DELAYED_EXCHANGE: &str = "x-delayed-message";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Vhost,
    User,
    Permission,
    Queue,
    Exchange,
    Binding,
    Policy,
    TopicPermission,
    OperatorPolicy,
    UsageLimit,
    Shovel,
    Federation,
}

impl Kind {
    pub(super) const ALL: [Self; 12] = [
        Self::Vhost,
        Self::User,
        Self::Permission,
        Self::Queue,
        Self::Exchange,
        Self::Binding,
        Self::Policy,
        Self::TopicPermission,
        Self::OperatorPolicy,
        Self::UsageLimit,
        Self::Shovel,
        Self::Federation,
    ];

    /// Limits bind other namespaces. A link has full access, and can use the cluster's link credentials.
    pub(super) fn needs_cluster_namespace(self) -> bool {
        matches!(self, Self::OperatorPolicy | Self::UsageLimit | Self::Shovel | Self::Federation)
    }

    pub(super) fn api_resource(self) -> ApiResource {
        match self {
            Self::Vhost => ApiResource::erase::<crds::Vhost>(&()),
            Self::User => ApiResource::erase::<crds::User>(&()),
            Self::Permission => ApiResource::erase::<crds::Permission>(&()),
            Self::Queue => ApiResource::erase::<crds::Queue>(&()),
            Self::Exchange => ApiResource::erase::<crds::Exchange>(&()),
            Self::Binding => ApiResource::erase::<crds::Binding>(&()),
            Self::Policy => ApiResource::erase::<crds::Policy>(&()),
            Self::TopicPermission => ApiResource::erase::<crds::TopicPermission>(&()),
            Self::OperatorPolicy => ApiResource::erase::<crds::OperatorPolicy>(&()),
            Self::UsageLimit => ApiResource::erase::<crds::UsageLimit>(&()),
            Self::Shovel => ApiResource::erase::<crds::Shovel>(&()),
            Self::Federation => ApiResource::erase::<crds::Federation>(&()),
        }
    }

    fn decode(self, spec: &Value) -> serde_json::Result<Spec> {
        match self {
            Self::Vhost => Deserialize::deserialize(spec).map(Spec::Vhost),
            Self::User => Deserialize::deserialize(spec).map(Spec::User),
            Self::Permission => Deserialize::deserialize(spec).map(Spec::Permission),
            Self::Queue => Deserialize::deserialize(spec).map(Spec::Queue),
            Self::Exchange => Deserialize::deserialize(spec).map(Spec::Exchange),
            Self::Binding => Deserialize::deserialize(spec).map(Spec::Binding),
            Self::Policy => Deserialize::deserialize(spec).map(Spec::Policy),
            Self::TopicPermission => Deserialize::deserialize(spec).map(Spec::TopicPermission),
            Self::OperatorPolicy => Deserialize::deserialize(spec).map(Spec::OperatorPolicy),
            Self::UsageLimit => Deserialize::deserialize(spec).map(Spec::UsageLimit),
            Self::Shovel => Deserialize::deserialize(spec).map(Spec::Shovel),
            Self::Federation => Deserialize::deserialize(spec).map(Spec::Federation),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) enum Spec {
    Vhost(VhostSpec),
    User(UserSpec),
    Permission(PermissionSpec),
    Queue(QueueSpec),
    Exchange(ExchangeSpec),
    Binding(BindingSpec),
    Policy(PolicySpec),
    TopicPermission(TopicPermissionSpec),
    OperatorPolicy(OperatorPolicySpec),
    UsageLimit(UsageLimitSpec),
    Shovel(ShovelSpec),
    Federation(FederationSpec),
}

impl Spec {
    pub(super) fn user_reference(&self) -> Option<&Reference> {
        match self {
            Self::Permission(spec) => spec.user_reference.as_ref(),
            Self::TopicPermission(spec) => spec.user_reference.as_ref(),
            Self::UsageLimit(spec) => spec.user_reference.as_ref(),
            _ => None,
        }
    }

    fn shared_fields(&self) -> (&ClusterReference, DeletionPolicy) {
        match self {
            Self::Vhost(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::User(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::Permission(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::Queue(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::Binding(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::Policy(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::TopicPermission(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::OperatorPolicy(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::UsageLimit(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::Shovel(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::Federation(spec) => (&spec.cluster_reference, spec.deletion_policy),
            Self::Exchange(spec) => {
                let holds_messages = spec.exchange_type == DELAYED_EXCHANGE;
                let default = if holds_messages { DeletionPolicy::Retain } else { DeletionPolicy::Delete };
                (&spec.cluster_reference, spec.deletion_policy.unwrap_or(default))
            }
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Resource {
    kind: Kind,
    meta: ObjectMeta,
    spec: Result<Spec, Problem>,
    status: TopologyStatus,
}

impl Resource {
    /// Never fails, so that a resource with an unreadable spec can still get a status and be deleted.
    pub(super) fn decode(kind: Kind, object: &DynamicObject) -> Self {
        let unreadable = |error| Reason::InvalidSpec.with(format!("cannot read the spec: {error}; correct the spec"));
        Self {
            kind,
            meta: object.metadata.clone(),
            spec: kind.decode(&object.data["spec"]).map_err(unreadable),
            status: TopologyStatus::deserialize(&object.data["status"]).unwrap_or_default(),
        }
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }

    pub(super) fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    pub(super) fn namespace(&self) -> &str {
        self.meta.namespace.as_deref().unwrap_or_default()
    }

    pub(super) fn name(&self) -> &str {
        self.meta.name.as_deref().unwrap_or_default()
    }

    pub(super) fn uid(&self) -> &str {
        self.meta.uid.as_deref().unwrap_or_default()
    }

    pub(super) fn spec(&self) -> Result<&Spec, Problem> {
        self.spec.as_ref().map_err(Clone::clone)
    }

    pub(super) fn status(&self) -> &TopologyStatus {
        &self.status
    }

    pub(super) fn cluster(&self) -> Result<ClusterKey, Problem> {
        let (reference, _) = self.spec()?.shared_fields();
        Ok((reference.namespace.as_deref().unwrap_or(self.namespace()).to_owned(), reference.name.clone()))
    }

    /// The virtual host that the object is in, or is.
    pub(super) fn vhost(&self) -> Option<&str> {
        match self.spec.as_ref().ok()? {
            Spec::User(_) => None,
            Spec::UsageLimit(spec) => spec.vhost.as_deref(),
            Spec::Vhost(VhostSpec { name: vhost, .. })
            | Spec::Permission(PermissionSpec { vhost, .. })
            | Spec::Queue(QueueSpec { vhost, .. })
            | Spec::Exchange(ExchangeSpec { vhost, .. })
            | Spec::Binding(BindingSpec { vhost, .. })
            | Spec::Policy(PolicySpec { vhost, .. })
            | Spec::TopicPermission(TopicPermissionSpec { vhost, .. })
            | Spec::OperatorPolicy(OperatorPolicySpec { vhost, .. })
            | Spec::Shovel(ShovelSpec { vhost, .. })
            | Spec::Federation(FederationSpec { vhost, .. }) => Some(vhost),
        }
    }

    /// Whether the spec asks to delete the broker's object with the resource.
    pub(super) fn deletes_object(&self) -> bool {
        self.spec().is_ok_and(|spec| spec.shared_fields().1 == DeletionPolicy::Delete)
    }

    pub(super) fn is_deleting(&self) -> bool {
        self.meta.deletion_timestamp.is_some()
    }

    pub(super) fn has_finalizer(&self) -> bool {
        self.meta.finalizers.iter().flatten().any(|name| name == FINALIZER)
    }

    pub(super) fn reference(&self) -> ObjectReference {
        let ApiResource { api_version, kind, .. } = self.kind.api_resource();
        ObjectReference {
            api_version: Some(api_version),
            kind: Some(kind),
            name: self.meta.name.clone(),
            namespace: self.meta.namespace.clone(),
            uid: self.meta.uid.clone(),
            ..ObjectReference::default()
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}/{}", self.kind, self.namespace(), self.name())
    }
}
