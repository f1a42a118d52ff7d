//! Warns about the query parameters, headers and bodies that no handler of a route reads.

use http::Method;

use crate::request::call::Call;

/// A read applies those of these that suit its answer.
const OF_READS: [&str; 22] = [
    "after",
    "columns",
    "count",
    "download",
    "lengths_age",
    "lengths_incr",
    "match_client",
    "memory",
    "msg_rates_age",
    "msg_rates_incr",
    "name",
    "offset",
    "page",
    "page_size",
    "pagination",
    "partial",
    "set",
    "sort",
    "sort_reverse",
    "time_ms",
    "truncate",
    "use_regex",
];

/// `path` is the route's, with placeholders.
pub(crate) fn warn(call: &Call, path: &str) {
    let method = call.request().method();
    let (parameters, reads_body): (&[&str], _) = match (method, path) {
        (_, "queues/{vhost}/{name}/messages") => {
            (&["after", "count", "decode", "offset", "set", "time_ms", "truncate"], false)
        }
        (_, "queues/{vhost}/{name}/search") => {
            (&["count", "cursor", "decode", "exact", "in", "set", "text", "truncate"], false)
        }
        (&Method::GET, "exchanges/{vhost}/{name}/delayed") => (&["after", "count", "decode", "set", "truncate"], false),
        (_, "queues/{vhost}/{name}/message") => (&["from", "id", "numbering", "set"], false),
        _ if method.is_safe() => (&OF_READS, false),
        (&Method::DELETE, "queues/{vhost}/{name}") => (&["if-empty", "if_empty", "if-unused", "if_unused"], true),
        (&Method::DELETE, "exchanges/{vhost}/{name}") => (&["if-unused", "if_unused"], true),
        (_, "understudy/definitions/preview") => (&["default_vhost"], true),
        (_, "understudy/damage/give-up") => (&["force", "set"], true),
        (&Method::DELETE, _) => (&[], false),
        _ if path.starts_with("understudy/transactions/") => (&[], false),
        _ => (
            &["set"],
            !["/protection", "/drain", "/spread", "/recover", "/enable"].iter().any(|end| path.ends_with(end)),
        ),
    };
    for name in call.parsed_query().names().filter(|name| !parameters.contains(name)) {
        call.warn(&format!("query parameter '{name}' has no effect"));
    }
    if call.header("x-vhost").is_some_and(|vhost| !vhost.is_empty()) {
        call.warn("header 'X-Vhost' has no effect: name the virtual host in the path");
    }
    // Dropping the fields reports each.
    if !reads_body && !method.is_safe() && call.fields().is_err() {
        call.warn("the body has no effect");
    }
}
