//! The successor of [`BrokerCluster`] and [`BrokerGroup`](crate::BrokerGroup), whose specs are exhaustive. New fields go here.

mod fields;
pub(crate) mod schema;
mod single_sign_on;

use std::borrow::Cow;
use std::ops::Deref;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

pub use fields::{Additions, DisruptionBudget, NodePorts, Promote, Sidecars, SlowReplicas, Tenant};
pub use schema::definition;

use crate::BrokerCluster;

/// A resource with all fields of its spec.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Extended<K> {
    /// The fields of 0.2.0.
    pub base: K,
    /// For a group: those of its template, with its own `gateway` and `sidecars`.
    pub additions: Additions,
}

impl<K> Extended<K> {
    pub fn new(base: K, additions: Additions) -> Self {
        Self { base, additions }
    }
}

impl<K> Deref for Extended<K> {
    type Target = K;

    fn deref(&self) -> &K {
        &self.base
    }
}

impl<'de, K: DeserializeOwned> Deserialize<'de> for Extended<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let object: Value = Value::deserialize(deserializer)?;
        let mut spec: Value = json!({});
        merge(&mut spec, &object["spec"]["template"]);
        merge(&mut spec, &object["spec"]);
        let additions: Additions = serde_json::from_value(spec).map_err(D::Error::custom)?;
        Ok(Self { base: serde_json::from_value(object).map_err(D::Error::custom)?, additions })
    }
}

impl Serialize for Extended<BrokerCluster> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object: Value = json!(self.base);
        merge(&mut object["spec"], &json!(self.additions));
        object.serialize(serializer)
    }
}

/// Copies the fields of `from` that are not null.
fn merge(into: &mut Value, from: &Value) {
    for (name, value) in from.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        if into[name].is_object() && value.is_object() {
            merge(&mut into[name], value);
        } else {
            into[name] = value.clone();
        }
    }
}

impl<K: Resource> Resource for Extended<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn kind(kind: &K::DynamicType) -> Cow<'_, str> {
        K::kind(kind)
    }

    fn group(kind: &K::DynamicType) -> Cow<'_, str> {
        K::group(kind)
    }

    fn version(kind: &K::DynamicType) -> Cow<'_, str> {
        K::version(kind)
    }

    fn plural(kind: &K::DynamicType) -> Cow<'_, str> {
        K::plural(kind)
    }

    fn meta(&self) -> &ObjectMeta {
        self.base.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.base.meta_mut()
    }
}
