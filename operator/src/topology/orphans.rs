//! Finds users that a User resource once created and that have none now, for example because it was deleted while the cluster
//! was. They are not deleted: after a restore, their resources may simply not have been applied yet.

use std::collections::BTreeMap;

use http::Method;
use kube::Client;
use kube::api::{Api, DynamicObject, ListParams};
use understudy_lease::api_error_text;

use super::object::{BrokerObject, NAMESPACE_TAG};
use super::resource::{Kind, Resource};
use super::{Clusters, Request};
use crate::model::assignment::ClusterKey;

/// The names of such users. `is_own` selects the clusters that share the users of `key`.
pub(crate) async fn find(
    client: &Client,
    primaries: &Clusters,
    key: &ClusterKey,
    is_own: impl Fn(&ClusterKey) -> bool,
) -> Result<Vec<String>, String> {
    let request = Request { method: Method::GET, path: "/api/users".into(), body: None, caller: "operator".into() };
    let response = primaries.send_routine(key, request).await?;
    let mut tagged: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for user in response.body.as_array().ok_or("the primary did not list its users")? {
        let mut tags = user["tags"].as_array().into_iter().flatten();
        let namespace: Option<&str> = tags.find_map(|tag| tag.as_str()?.strip_prefix(NAMESPACE_TAG));
        // The name becomes part of a URL.
        if let Some(namespace) =
            namespace.filter(|it| it.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'))
        {
            tagged.entry(namespace).or_default().extend(user["name"].as_str());
        }
    }
    let mut orphans: Vec<String> = Vec::new();
    for (namespace, mut names) in tagged {
        let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &Kind::User.api_resource());
        let resources: Vec<DynamicObject> = match api.list(&ListParams::default()).await {
            // The operator manages no users there.
            Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => Vec::new(),
            listed => listed.map_err(|error| api_error_text(&error))?.items,
        };
        for resource in resources.iter().map(|object| Resource::decode(Kind::User, object)) {
            if resource.cluster().is_ok_and(|key| is_own(&key))
                && let Ok(user) = BrokerObject::recorded(&resource)
            {
                names.retain(|name| Some(*name) != user.username());
            }
        }
        orphans.extend(names.into_iter().map(str::to_owned));
    }
    Ok(orphans)
}
