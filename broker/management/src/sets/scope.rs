//! The table of which sets answer each route.

use http::Method;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The set that received the request.
    Local,
    /// The set that holds the catalog. It answers a change once the other sets have applied it.
    First,
    /// The set that `?set=` names, or else the local one.
    Chosen,
    /// The owner of the path's virtual host.
    Vhost(InSpread),
    All(Merge),
}

/// What takes the owner's place if the virtual host is spread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InSpread {
    /// The set that `?set=` names, or else the local one.
    Chosen,
    /// The same, but a draining set passes the request on, so that it gets no new messages.
    Publish,
    /// The first set, and then all others.
    Removal,
    /// One set after another, or the one that `?set=` names.
    Messages(Tool),
    All(Merge),
}

/// A route that handles a queue's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tool {
    Get,
    Browse,
    Search,
    Download,
    /// Also a redrive or a deletion.
    Move,
}

/// How the answers of all sets become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merge {
    List(Kind),
    /// One object, with the sums of its figures.
    Object(Kind),
    /// The answer of whichever set has the object.
    Find,
    /// It succeeds if it succeeds in every set that has the object.
    Each,
    /// It passes if it passes in every set.
    Check,
    Overview,
    History,
    Nodes,
    /// The lists of the sets that answer, and a note for each other set.
    Reports,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Queues,
    Exchanges,
    Bindings,
    Vhosts,
    /// Connections, channels, consumers, sessions, branches and links. Each is in one set, even if its virtual host is spread.
    Clients,
}

/// `path` is a route's, with placeholders. The first matching row counts.
pub(crate) fn of(method: &Method, path: &str) -> Option<Scope> {
    use InSpread::{Messages, Publish, Removal};
    use Kind::{Bindings, Clients, Exchanges, Queues, Vhosts};
    use Merge::{Check, Each, Find, History, List, Nodes, Object, Overview};
    use Scope::{All, Chosen, First, Local, Vhost};
    let (summed, anywhere) = (|merge| Vhost(InSpread::All(merge)), Vhost(InSpread::Chosen));
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    Some(match (method, &path.split('/').collect::<Vec<_>>()[..]) {
        ("GET", ["overview"]) => All(Overview),
        ("GET", ["nodes"]) => All(Nodes),
        ("GET", ["nodes", _, ..] | ["healthchecks", "node", _]) => All(Find),
        ("GET", ["health", "checks", "alarms" | "virtual-hosts"]) => All(Check),
        (
            "GET",
            ["health" | "healthchecks" | "whoami" | "version" | "auth" | "deprecated-features" | "extensions", ..],
        ) => Local,
        (_, ["feature-flags", ..]) => Local,
        (_, ["understudy", "cluster" | "switchover"] | ["understudy", "damage", ..]) => Chosen,
        ("GET", ["understudy", "problems" | "failovers" | "standbys"]) => All(Merge::Reports),
        (_, ["understudy", "group" | "definitions" | "preview", ..]) => First,
        ("GET", ["aliveness-test", _]) => Vhost(Publish),

        ("GET", ["queues"] | ["queues", "detailed"]) => All(List(Queues)),
        ("GET", ["queues", _]) => summed(List(Queues)),
        ("GET", ["queues", _, _]) => summed(Object(Queues)),
        ("PUT", ["queues", _, _, "pause" | "resume" | "retry"]) => summed(Each),
        ("DELETE", ["queues", _, _, "dead-letters"] | ["exchanges", _, _, "delayed"]) => summed(Each),
        ("GET", ["queues", _, _, "history"]) => summed(History),
        ("GET", ["understudy", "history"]) => All(History),
        ("GET", ["queues", _, _, "unacked"]) => summed(List(Clients)),
        ("GET", ["exchanges"]) => All(List(Exchanges)),
        ("GET", ["exchanges", _]) => summed(List(Exchanges)),
        ("GET", ["exchanges", _, _]) => summed(Object(Exchanges)),
        ("GET", ["bindings"]) => All(List(Bindings)),
        ("POST", ["exchanges", _, _, "publish"]) => Vhost(Publish),
        ("POST", ["queues", _, _, "get"]) => Vhost(Messages(Tool::Get)),
        ("GET", ["queues", _, _, "messages"]) => Vhost(Messages(Tool::Browse)),
        ("GET", ["queues", _, _, "search"]) => Vhost(Messages(Tool::Search)),
        ("GET", ["queues", _, _, "message"]) => Vhost(Messages(Tool::Download)),
        ("POST", ["queues", _, _, "move" | "redrive" | "delete-messages"]) => Vhost(Messages(Tool::Move)),
        ("DELETE", ["queues" | "exchanges" | "bindings", "{vhost}", ..]) => Vhost(Removal),
        // Every set has the same topology, and any set passes a declaration to the catalog.
        (_, ["queues" | "exchanges" | "bindings", "{vhost}", ..]) => anywhere,

        ("GET", ["connections" | "channels" | "consumers"] | ["connections", "username", _]) => All(List(Clients)),
        ("GET", ["understudy", "sessions" | "transactions" | "people"]) => All(List(Clients)),
        // A spread virtual host has no branches.
        (_, ["understudy", "transactions", "{vhost}", ..]) => anywhere,
        ("DELETE", ["connections", "username", _]) => All(Each),
        (_, ["connections", "{connection}", ..] | ["channels", _]) => All(Find),
        ("GET", ["consumers", _] | ["vhosts", _, "connections" | "channels"]) => summed(List(Clients)),

        ("GET", ["shovels" | "federation-links"] | ["understudy", "links"]) => All(List(Clients)),
        ("GET", ["shovels" | "federation-links", _] | ["understudy", "links", _]) => summed(List(Clients)),
        ("GET", ["shovels", "vhost", _, _]) => summed(Find),
        ("DELETE", ["shovels" | "federation-links", .., "restart"]) => summed(Each),
        ("DELETE", ["shovels", "vhost", _, _]) => First,

        ("GET", ["vhosts"]) => All(List(Vhosts)),
        ("GET", ["vhosts", _]) => summed(Object(Vhosts)),
        ("GET", [subject, ..]) if CATALOG.contains(subject) => Local,
        (_, [subject, ..]) if CATALOG.contains(subject) => First,
        _ => return None,
    })
}

/// Every set has a copy of these.
const CATALOG: [&str; 12] = [
    "vhosts",
    "users",
    "permissions",
    "topic-permissions",
    "policies",
    "operator-policies",
    "vhost-limits",
    "user-limits",
    "parameters",
    "global-parameters",
    "cluster-name",
    "definitions",
];
