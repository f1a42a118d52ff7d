//! The parameter values of shovels and federation upstreams. Their URIs may contain passwords, so no message quotes them.

use serde_json::{Map, Value, json};
use understudy_crds::topology::{FederationSpec, Reference, ShovelSpec};
use understudy_text::url::Parts;

use super::context::Context;
use super::credentials::{require, value};
use super::resource::{Resource, Spec};
use super::status::{Problem, Reason};

/// The value without its URIs.
pub(super) fn shovel(spec: &ShovelSpec) -> Value {
    without_defaults(json!({
        "src-queue": spec.src_queue, "src-exchange": spec.src_exchange, "src-exchange-key": spec.src_exchange_key,
        "src-queue-args": spec.src_queue_args, "src-predeclared": spec.src_predeclared,
        "src-consumer-args": spec.src_consumer_args, "src-prefetch-count": spec.src_prefetch_count,
        "dest-queue": spec.dest_queue, "dest-exchange": spec.dest_exchange, "dest-exchange-key": spec.dest_exchange_key,
        "dest-queue-args": spec.dest_queue_args, "dest-predeclared": spec.dest_predeclared,
        "dest-publish-properties": spec.dest_publish_properties,
        "dest-add-forward-headers": spec.dest_add_forward_headers,
        "dest-add-timestamp-header": spec.dest_add_timestamp_header, "reconnect-delay": spec.reconnect_delay,
    }))
}

/// The value without its URIs.
pub(super) fn upstream(spec: &FederationSpec) -> Value {
    without_defaults(json!({
        "exchange": spec.exchange, "queue": spec.queue, "max-hops": spec.max_hops, "expires": spec.expires,
        "message-ttl": spec.message_ttl, "queue-type": spec.queue_type, "prefetch-count": spec.prefetch_count,
        "resource-cleanup-mode": spec.resource_cleanup_mode, "reconnect-delay": spec.reconnect_delay,
        "trust-user-id": spec.trust_user_id,
    }))
}

fn without_defaults(mut value: Value) -> Value {
    let is_default = |field: &Value| field.is_null() || *field == false || field.as_object().is_some_and(Map::is_empty);
    value.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, field| !is_default(field)));
    value
}

/// The URI fields of a link's value, from the spec or its Secret. Other kinds have none.
pub(super) async fn read_uris(cx: &Context, resource: &Resource) -> Result<Map<String, Value>, Problem> {
    let (secret, fields) = match resource.spec()? {
        Spec::Shovel(spec) => {
            (&spec.uri_secret, vec![("src-uri", "srcUri", &spec.src_uri), ("dest-uri", "destUri", &spec.dest_uri)])
        }
        Spec::Federation(spec) => (&spec.uri_secret, vec![("uri", "uri", &spec.uri)]),
        _ => return Ok(Map::new()),
    };
    // Read once, so that both ends of a shovel come from one version.
    let secret = match secret {
        Some(Reference { name }) => Some(require(cx, resource.namespace(), name).await?),
        None => None,
    };
    let read = |(name, key, given): (&str, &'static str, &Option<String>)| {
        let list = match (given, &secret) {
            (Some(list), _) if split(list).into_iter().any(has_password) => {
                return Err(Reason::InvalidSpec.with(format!("{key} contains a password: move it to the uriSecret")));
            }
            (Some(list), _) => list.clone(),
            (None, Some(secret)) => value(secret, key)?,
            (None, None) => return Err(Reason::InvalidSpec.with(format!("set {key} or uriSecret"))),
        };
        if split(&list).into_iter().any(lacks_host) {
            return Err(Reason::InvalidSpec.with(format!(
                "{key} has credentials, TLS or a query, but no host: add the host, or write amqp:// for this cluster"
            )));
        }
        Ok((name.to_owned(), split(&list).into()))
    };
    fields.into_iter().map(read).collect()
}

/// Only a comma before a scheme separates two URIs, because a password may contain one.
fn split(list: &str) -> Vec<&str> {
    let is_scheme = |rest: &str| ["amqp://", "amqps://"].iter().any(|scheme| rest.trim_start().starts_with(scheme));
    let ends = list.match_indices(',').map(|(at, _)| at).filter(|at| is_scheme(&list[at + 1..])).chain([list.len()]);
    ends.scan(0, |start, end| Some(list[std::mem::replace(start, end + 1)..end].trim())).collect()
}

/// The broker would take such a URI for itself, and keep the messages that were meant for another.
fn lacks_host(uri: &str) -> bool {
    let is_remote = |it: &Parts<'_>| it.user.is_some() || it.scheme == "amqps" || it.rest.contains('?');
    Parts::of(uri).is_some_and(|parts| parts.address.is_empty() && is_remote(&parts))
}

fn has_password(uri: &str) -> bool {
    Parts::of(uri).is_some_and(|parts| parts.password.is_some())
}

/// Whether the broker has hidden a password, so that `live` cannot show whether it is the wanted one.
pub(super) fn is_redacted(live: &Value) -> bool {
    live.to_string().contains(":[redacted]@")
}

/// Names the fields in which two values differ. Passwords count unless `live` hides them.
pub(super) fn differences(live: &Value, wanted: &Value) -> Vec<String> {
    let mut wanted = wanted.clone();
    if is_redacted(live) {
        understudy_definitions::links::redact(&mut wanted);
    }
    let names = [live, &wanted].into_iter().filter_map(Value::as_object).flat_map(Map::keys);
    let names: std::collections::BTreeSet<_> = names.filter(|name| live[name] != wanted[name]).collect();
    names.into_iter().map(|name| format!("{name} differs")).collect()
}
