//! The table of all routes. The handlers are in one module per kind of object.

mod bindings;
mod browse;
mod clients;
mod cluster;
mod damage;
mod definitions;
mod exchanges;
mod features;
mod group;
mod health;
mod history;
mod limits;
mod links;
mod messages;
mod nodes;
mod overview;
mod own_permissions;
mod parameters;
mod pausing;
mod permissions;
mod policies;
mod previews;
mod queues;
mod search;
mod source;
mod stored;
mod streams;
mod trace;
mod transactions;
mod unacked;
mod users;
mod vhosts;
mod waiting;

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use http::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use understudy_record::ShortStr;

use crate::error::{ApiError, Result};
use crate::request::call::{Call, Parameters, too_long};
use crate::response::Response;
use crate::state::access::Need;

pub(crate) struct Route {
    method: Method,
    /// Below `/api/`. A placeholder `{vhost}` must name an existing virtual host, and is subject to `need`.
    pub(crate) path: &'static str,
    pub(crate) need: Need,
    pub(crate) handler: fn(Call) -> BoxFuture<'static, Result<Response>>,
}

macro_rules! routes {
    ($($method:ident $path:literal $need:ident $handler:path;)*) => {
        vec![$(Route { method: Method::$method, path: $path, need: Need::$need, handler: |call| Box::pin($handler(call)) }),*]
    };
}

fn table() -> Vec<Route> {
    routes! {
        GET "overview" Viewer overview::get;
        GET "whoami" Viewer users::whoami;
        GET "whoami/permissions" Viewer own_permissions::in_vhosts;
        GET "queues/{vhost}/{name}/permissions" Viewer own_permissions::on_queue;
        GET "exchanges/{vhost}/{name}/permissions" Viewer own_permissions::on_exchange;
        GET "version" Viewer overview::version;
        GET "auth/hash_password/{password}" Administrator users::hash_password;
        GET "cluster-name" Viewer parameters::cluster_name;
        PUT "cluster-name" Administrator parameters::set_cluster_name;
        GET "nodes" Monitor nodes::list;
        GET "nodes/{node}" Monitor nodes::get;
        GET "nodes/{node}/memory" Monitor nodes::memory;
        GET "understudy/cluster" Viewer cluster::get;
        GET "understudy/history" Monitor history::of_cluster;
        GET "understudy/problems" Viewer cluster::problems;
        GET "understudy/failovers" Viewer cluster::failovers;
        GET "understudy/standbys" Monitor cluster::standbys;
        POST "understudy/switchover" Administrator cluster::switch_over;
        GET "understudy/damage" Monitor damage::list;
        POST "understudy/damage/give-up" Administrator damage::give_up;
        GET "understudy/sessions" Viewer clients::sessions;

        GET "understudy/transactions" Viewer transactions::list;
        GET "understudy/transactions/{vhost}" Viewer transactions::list;
        GET "understudy/transactions/{vhost}/{xid}" Viewer transactions::get;
        POST "understudy/transactions/{vhost}/{xid}/commit" Viewer transactions::commit;
        POST "understudy/transactions/{vhost}/{xid}/rollback" Viewer transactions::roll_back;
        POST "understudy/transactions/{vhost}/{xid}/forget" Viewer transactions::forget;

        GET "understudy/group" Viewer group::get;
        PUT "understudy/group" Administrator group::put;
        DELETE "understudy/group" Administrator group::leave;
        POST "understudy/group/sets/{set}/drain" Administrator group::drain::<true>;
        DELETE "understudy/group/sets/{set}/drain" Administrator group::drain::<false>;
        POST "understudy/group/vhosts/{vhost}/move" Administrator group::begin_move;
        DELETE "understudy/group/vhosts/{vhost}/move" Administrator group::cancel_move;
        POST "understudy/group/vhosts/{vhost}/spread" Administrator group::spread;
        POST "understudy/group/vhosts/{vhost}/resolve" Administrator group::resolve;
        POST "understudy/group/recover" Administrator group::recover;

        GET "health/checks/alarms" Viewer health::alarms;
        GET "health/checks/local-alarms" Viewer health::local_alarms;
        GET "health/checks/certificate-expiration/{within}/{unit}" Viewer health::certificate;
        GET "health/checks/port-listener/{port}" Viewer health::port;
        GET "health/checks/protocol-listener/{protocols}" Viewer health::protocols;
        GET "health/checks/virtual-hosts" Viewer health::serving;
        GET "health/checks/is-in-service" Viewer health::serving;
        GET "health/checks/node-is-quorum-critical" Viewer health::quorum_critical;
        GET "health/checks/below-node-connection-limit" Viewer health::connection_limit;
        GET "health/checks/ready-to-serve-clients" Viewer health::connection_limit;
        GET "health/checks/reached-target-cluster-size" Viewer health::cluster_size;
        GET "health/checks/metadata-store/initialized" Viewer health::serving;
        GET "health/checks/metadata-store/initialized/with-data" Viewer health::serving;
        GET "health/checks/quorum-queues-without-elected-leaders/{*queues}" Viewer health::serving;
        GET "healthchecks/node" Viewer health::local_alarms;
        GET "healthchecks/node/{node}" Viewer health::local_alarms;
        GET "aliveness-test/{vhost}" Viewer health::confirming;

        GET "queues" Viewer queues::list;
        GET "queues/detailed" Viewer queues::list_detailed;
        GET "queues/{vhost}" Viewer queues::list;
        GET "queues/{vhost}/{name}" Viewer queues::get;
        PUT "queues/{vhost}/{name}" Member queues::put;
        DELETE "queues/{vhost}/{name}" Member queues::delete;
        DELETE "queues/{vhost}/{name}/contents" Member queues::purge;
        DELETE "queues/{vhost}/{name}/dead-letters" Member waiting::purge::<false>;
        PUT "queues/{vhost}/{name}/retry" Member waiting::retry_now;
        PUT "queues/{vhost}/{name}/pause" Member pausing::set::<true>;
        PUT "queues/{vhost}/{name}/resume" Member pausing::set::<false>;
        GET "queues/{vhost}/{name}/bindings" Viewer bindings::of_queue;
        GET "queues/{vhost}/{name}/history" Viewer history::of_queue;
        GET "queues/{vhost}/{name}/unacked" Viewer unacked::list;
        POST "queues/{vhost}/{name}/get" Member messages::get;
        GET "queues/{vhost}/{name}/messages" Member browse::list;
        POST "queues/{vhost}/{name}/move" Member browse::move_to_queue;
        POST "queues/{vhost}/{name}/redrive" Member browse::redrive;
        GET "queues/{vhost}/{name}/search" Member search::search;
        GET "queues/{vhost}/{name}/message" Member browse::download;
        POST "queues/{vhost}/{name}/delete-messages" Member browse::delete;

        GET "exchanges" Viewer exchanges::list;
        GET "exchanges/{vhost}" Viewer exchanges::list;
        GET "exchanges/{vhost}/{name}" Viewer exchanges::get;
        PUT "exchanges/{vhost}/{name}" Member exchanges::put;
        DELETE "exchanges/{vhost}/{name}" Member exchanges::delete;
        GET "exchanges/{vhost}/{name}/bindings/source" Viewer bindings::from_exchange;
        GET "exchanges/{vhost}/{name}/bindings/destination" Viewer bindings::to_exchange;
        GET "exchanges/{vhost}/{name}/delayed" Member waiting::list_delayed;
        DELETE "exchanges/{vhost}/{name}/delayed" Member waiting::purge::<true>;
        POST "exchanges/{vhost}/{name}/publish" Member messages::publish;
        POST "exchanges/{vhost}/{name}/trace" Member trace::trace;

        GET "bindings" Viewer bindings::list;
        GET "bindings/{vhost}" Viewer bindings::list;
        GET "bindings/{vhost}/e/{source}/{kind}/{name}" Viewer bindings::between;
        POST "bindings/{vhost}/e/{source}/{kind}/{name}" Member bindings::create;
        GET "bindings/{vhost}/e/{source}/{kind}/{name}/{key}" Viewer bindings::get;
        DELETE "bindings/{vhost}/e/{source}/{kind}/{name}/{key}" Member bindings::delete;

        GET "connections" Viewer clients::connections;
        GET "connections/{connection}" Viewer clients::connection;
        DELETE "connections/{connection}" Viewer clients::close;
        GET "connections/{connection}/channels" Viewer clients::channels;
        GET "connections/username/{user}" Viewer clients::connections;
        DELETE "connections/username/{user}" Viewer clients::close;
        GET "channels" Viewer clients::channels;
        GET "channels/{channel}" Viewer clients::channel;
        GET "consumers" Viewer clients::consumers;
        GET "consumers/{vhost}" Viewer clients::consumers;

        GET "vhosts" Viewer vhosts::list;
        GET "vhosts/{name}" Administrator vhosts::get;
        PUT "vhosts/{name}" Administrator vhosts::put;
        DELETE "vhosts/{name}" Administrator vhosts::delete;
        POST "vhosts/{vhost}/deletion/protection" Administrator vhosts::protect::<true>;
        DELETE "vhosts/{vhost}/deletion/protection" Administrator vhosts::protect::<false>;
        GET "vhosts/{vhost}/connections" Viewer clients::connections;
        GET "vhosts/{vhost}/channels" Viewer clients::channels;
        GET "vhosts/{vhost}/permissions" Administrator permissions::list;
        GET "vhosts/{vhost}/topic-permissions" Administrator permissions::list_topics;

        GET "users" Administrator users::list;
        GET "users/without-permissions" Administrator users::without_permissions;
        POST "users/bulk-delete" Administrator users::delete_many;
        GET "users/{user}" Administrator users::get;
        PUT "users/{user}" Administrator users::put;
        DELETE "users/{user}" Administrator users::delete;
        GET "users/{user}/permissions" Administrator permissions::list;
        GET "users/{user}/topic-permissions" Administrator permissions::list_topics;

        GET "permissions" Administrator permissions::list;
        GET "permissions/{vhost}/{user}" Administrator permissions::get;
        PUT "permissions/{vhost}/{user}" Administrator permissions::put;
        DELETE "permissions/{vhost}/{user}" Administrator permissions::delete;
        GET "topic-permissions" Administrator permissions::list_topics;
        GET "topic-permissions/{vhost}/{user}" Administrator permissions::get_topics;
        PUT "topic-permissions/{vhost}/{user}" Administrator permissions::put_topic;
        DELETE "topic-permissions/{vhost}/{user}" Administrator permissions::delete_topics;
        GET "topic-permissions/{vhost}/{user}/{exchange}" Administrator permissions::get_topic;
        PUT "topic-permissions/{vhost}/{user}/{exchange}" Administrator permissions::put_topic;
        DELETE "topic-permissions/{vhost}/{user}/{exchange}" Administrator permissions::delete_topics;

        GET "policies" Viewer policies::list::<false>;
        GET "policies/{vhost}" Viewer policies::list::<false>;
        GET "policies/{vhost}/{name}" Policymaker policies::get::<false>;
        PUT "policies/{vhost}/{name}" Policymaker policies::put::<false>;
        DELETE "policies/{vhost}/{name}" Policymaker policies::delete::<false>;
        GET "operator-policies" Viewer policies::list::<true>;
        GET "operator-policies/{vhost}" Viewer policies::list::<true>;
        GET "operator-policies/{vhost}/{name}" Administrator policies::get::<true>;
        PUT "operator-policies/{vhost}/{name}" Administrator policies::put::<true>;
        DELETE "operator-policies/{vhost}/{name}" Administrator policies::delete::<true>;

        GET "vhost-limits" Viewer limits::of_vhosts;
        GET "vhost-limits/{vhost}" Viewer limits::of_vhosts;
        PUT "vhost-limits/{vhost}/{limit}" Administrator limits::put;
        DELETE "vhost-limits/{vhost}/{limit}" Administrator limits::delete;
        GET "user-limits" Viewer limits::of_users;
        GET "user-limits/{user}" Viewer limits::of_users;
        PUT "user-limits/{user}/{limit}" Administrator limits::put;
        DELETE "user-limits/{user}/{limit}" Administrator limits::delete;

        GET "parameters" Policymaker parameters::list;
        GET "parameters/{component}" Policymaker parameters::list;
        GET "parameters/{component}/{vhost}" Policymaker parameters::list;
        GET "parameters/{component}/{vhost}/{name}" Policymaker parameters::get;
        PUT "parameters/{component}/{vhost}/{name}" Administrator parameters::put;
        DELETE "parameters/{component}/{vhost}/{name}" Administrator parameters::delete;
        GET "global-parameters" Policymaker parameters::list_global;
        GET "global-parameters/{name}" Policymaker parameters::get_global;
        PUT "global-parameters/{name}" Administrator parameters::put_global;
        DELETE "global-parameters/{name}" Administrator parameters::delete_global;

        GET "definitions" Administrator definitions::export;
        POST "definitions" Administrator definitions::import::<false>;
        GET "definitions/{vhost}" Administrator definitions::export;
        POST "definitions/{vhost}" Administrator definitions::import::<false>;
        POST "understudy/definitions/stopped" Administrator definitions::import::<true>;
        POST "understudy/definitions/stopped/{vhost}" Administrator definitions::import::<true>;
        POST "understudy/definitions/preview" Administrator previews::import;
        POST "understudy/definitions/preview/{vhost}" Administrator previews::import;
        PUT "understudy/preview/policies/{vhost}/{name}" Policymaker previews::put_policy::<false>;
        DELETE "understudy/preview/policies/{vhost}/{name}" Policymaker previews::delete_policy::<false>;
        PUT "understudy/preview/operator-policies/{vhost}/{name}" Administrator previews::put_policy::<true>;
        DELETE "understudy/preview/operator-policies/{vhost}/{name}" Administrator previews::delete_policy::<true>;
        PUT "understudy/preview/users/{user}" Administrator previews::put_user;
        DELETE "understudy/preview/users/{user}" Administrator previews::delete_user;
        GET "understudy/people" Administrator users::people;

        GET "feature-flags" Viewer features::flags;
        PUT "feature-flags/{name}/enable" Administrator features::enable;
        GET "deprecated-features" Viewer features::none;
        GET "deprecated-features/used" Viewer features::none;
        GET "extensions" Viewer features::none;

        GET "federation-links" Monitor links::federation;
        GET "federation-links/{vhost}" Monitor links::federation;
        DELETE "federation-links/vhost/{vhost}/{id}/{node}/restart" Administrator links::restart;
        GET "shovels" Monitor links::shovels;
        GET "shovels/{vhost}" Monitor links::shovels;
        GET "shovels/vhost/{vhost}/{name}" Monitor links::shovel;
        DELETE "shovels/vhost/{vhost}/{name}" Administrator links::delete_shovel;
        DELETE "shovels/vhost/{vhost}/{name}/restart" Administrator links::restart;
        GET "understudy/links" Monitor links::all;
        GET "understudy/links/{vhost}" Monitor links::all;
    }
}

/// The method and the path of every route, with placeholders in braces.
pub fn route_list() -> Vec<(Method, String)> {
    table().into_iter().map(|route| (route.method, format!("/api/{}", route.path))).collect()
}

pub(crate) struct Routes(matchit::Router<Vec<Route>>);

impl Routes {
    pub(crate) fn new() -> Self {
        let mut by_path: BTreeMap<_, Vec<Route>> = BTreeMap::new();
        table().into_iter().for_each(|route| by_path.entry(route.path).or_default().push(route));
        let mut router = matchit::Router::new();
        for (path, routes) in by_path {
            router.insert(format!("/api/{path}"), routes).expect("the paths in the table do not conflict");
        }
        Self(router)
    }

    pub(crate) fn find(&self, method: &Method, path: &str) -> Result<(&Route, Parameters)> {
        // An empty segment names the default exchange.
        let path = path.trim_end_matches('/').replace("//", "/amq.default/");
        let path = if path == "/api/all-configuration" { "/api/definitions" } else { &path };
        let found = self.0.at(path).map_err(|_| ApiError::not_found())?;
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let Some(route) = found.value.iter().find(|route| route.method == method) else {
            let allowed: Vec<_> = found.value.iter().map(|route| route.method.as_str()).collect();
            let reason = format!("this path allows only {}", allowed.join(", "));
            return Err(ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", reason));
        };
        let decoded = found.params.iter().map(|(name, value)| (name.to_owned(), percent_decode_str(value).collect()));
        let parameters: Parameters = decoded.collect();
        // A route would take a virtual host that is no valid name for an absent one.
        if parameters.get("vhost").is_some_and(|vhost| vhost.len() > ShortStr::MAX_BYTES) {
            return Err(too_long("vhost"));
        }
        Ok((route, parameters))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::load::{Growth, Load};
    use crate::sets::scope::{self, InSpread, Merge, Scope};

    fn find(method: &Method, path: &str) -> Result<(&'static str, Vec<Vec<u8>>)> {
        let routes = Routes::new();
        let (route, parameters) = routes.find(method, path)?;
        Ok((route.path, parameters.into_values().map(Vec::from).collect()))
    }

    #[test]
    fn segments_are_decoded_once_after_the_path_is_split() {
        let found = find(&Method::GET, "/api/queues/%2F/x%2Fcontents+%257C%FF/").unwrap();
        assert_eq!(found, ("queues/{vhost}/{name}", vec![b"x/contents+%7C\xff".to_vec(), b"/".to_vec()]));
        assert_eq!(find(&Method::POST, "/api/exchanges/v//publish").unwrap().1[0], b"amq.default");
        assert_eq!(find(&Method::GET, "/api/queues//").unwrap().0, "queues");
        assert_eq!(find(&Method::GET, "/api/nothing"), Err(ApiError::not_found()));
        assert_eq!(find(&Method::GET, &format!("/api/queues/{}", "v".repeat(256))), Err(too_long("vhost")));
    }

    /// A new list that is missing from `Growth::of` shows up here.
    #[test]
    fn only_single_objects_and_short_lists_are_read_without_a_reservation() {
        let routes = route_list().into_iter().filter(|(method, _)| method.is_safe());
        let unreserved = routes.map(|(_, path)| path["/api/".len()..].to_owned()).filter(|path| {
            !path.starts_with("health")
                && matches!(Growth::of(&Method::GET, path, 0), Growth::Known(Load { bytes: 0, .. }))
        });
        assert_eq!(
            unreserved.collect::<Vec<_>>().join(" "),
            "whoami queues/{vhost}/{name}/permissions exchanges/{vhost}/{name}/permissions \
             version auth/hash_password/{password} cluster-name nodes nodes/{node} nodes/{node}/memory \
             understudy/cluster aliveness-test/{vhost} exchanges/{vhost}/{name} users/{user} \
             permissions/{vhost}/{user} topic-permissions/{vhost}/{user} \
             topic-permissions/{vhost}/{user}/{exchange} policies/{vhost}/{name} \
             operator-policies/{vhost}/{name} user-limits/{user} parameters/{component}/{vhost}/{name} \
             global-parameters/{name} feature-flags deprecated-features deprecated-features/used extensions"
        );
    }

    #[test]
    fn every_route_has_a_scope_that_suits_it() {
        for (method, path) in route_list() {
            let scope =
                scope::of(&method, &path["/api/".len()..]).unwrap_or_else(|| panic!("{method} {path} has no scope"));
            if let Scope::Vhost(_) = scope {
                assert!(path.contains("{vhost}") || path == "/api/vhosts/{name}", "{path} names no virtual host");
            }
            if let Scope::All(merge) | Scope::Vhost(InSpread::All(merge)) = scope {
                assert!(method.is_safe() || matches!(merge, Merge::Find | Merge::Each), "{method} {path} is repeated");
            }
            let changes_one_copy = scope == Scope::Local && !method.is_safe();
            assert!(!changes_one_copy || path.starts_with("/api/feature-flags"), "{method} {path} changes one set");
        }
        assert_eq!(scope::of(&Method::GET, "understudy/new"), None);
    }
}
