//! Estimates the memory that a request needs, from its route, its body and the number of objects that it may read.

use http::Method;
use understudy_core::{BranchFigures, Core, ObjectCounts, RECORDS_PER_LOOKUP};

use crate::request::bounds::{MAX_DAMAGE_ENTRIES, MAX_OBJECT_BYTES, MAX_PAYLOAD_BYTES};

/// For each object: its row, its sort key and their copies. Settings and the details of consumers are kept as JSON trees.
const ROW_BYTES: usize = 768;
const TREE_BYTES: usize = 2048;

/// A hundred problems. This fits a slot, so the report never waits behind a large list.
const REPORT_BYTES: usize = 128 << 10;

/// The size of parsed JSON relative to its text, at worst.
const PARSED_FACTOR: usize = 90;

/// The changes of an import relative to its text, and the copies of a payload.
const IMPORT_FACTOR: usize = 10;
const PAYLOAD_FACTOR: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) bytes: usize,
    pub(crate) waits_for_commit: bool,
}

/// How a route's memory grows.
#[derive(Clone, Copy)]
pub(crate) enum Growth {
    Known(Load),
    /// A read of this many bytes.
    WithObjects(fn(&ObjectCounts) -> usize),
    /// A read that may describe every consumer.
    WithConsumers,
    WithBranches,
}

impl Growth {
    /// The bytes of a read.
    pub(crate) fn bytes(self, core: &Core) -> usize {
        match self {
            Self::Known(load) => load.bytes,
            Self::WithObjects(bytes) => bytes(&core.object_counts()),
            Self::WithConsumers => core.consumer_count() * 2 * TREE_BYTES,
            Self::WithBranches => {
                let BranchFigures { in_doubt, heuristic, .. } = core.branch_figures();
                (in_doubt + heuristic) * TREE_BYTES
            }
        }
    }

    /// `path` is the route's, with placeholders. The first matching row counts.
    pub(crate) fn of(method: &Method, path: &str, body_bytes: usize) -> Self {
        let change = |bytes| Self::Known(Load { bytes, waits_for_commit: true });
        let parsed = body_bytes.min(MAX_OBJECT_BYTES) * PARSED_FACTOR;
        let segments: Vec<_> = path.split('/').collect();
        Self::WithObjects(match (method.is_safe(), &segments[..]) {
            (_, ["queues", _, _, "get" | "messages" | "message" | "search"])
            | (true, ["exchanges", _, _, "delayed"]) => {
                return change(PAYLOAD_FACTOR * MAX_PAYLOAD_BYTES);
            }
            (false, ["exchanges", _, _, "trace"]) => {
                return Self::Known(Load { bytes: parsed + (1 << 20), waits_for_commit: false });
            }
            (false, ["exchanges", _, _, "publish"]) => return change(parsed + PAYLOAD_FACTOR * body_bytes),
            (false, ["definitions", ..] | ["understudy", "definitions", "stopped", ..]) => {
                return change(parsed + IMPORT_FACTOR * body_bytes);
            }
            // A preview reads all definitions, so it takes the user's whole share.
            (false, ["understudy", "definitions" | "preview", ..]) => return change(usize::MAX),
            (false, _) => return change(parsed),

            (_, ["definitions", ..]) => {
                |it| (it.queues + it.exchanges + it.bindings) * ROW_BYTES + it.settings * TREE_BYTES
            }
            (_, ["overview"]) => |it| (it.queues + it.clients) * ROW_BYTES,
            (_, ["vhosts"] | ["vhosts", _]) => |it| it.queues * ROW_BYTES + it.exchanges * TREE_BYTES,
            (_, [.., "history"]) => return Self::Known(Load { bytes: 720 * ROW_BYTES, waits_for_commit: false }),
            (_, ["queues", _, _, "unacked"]) => |it| (10_000 + it.clients) * ROW_BYTES,
            (_, ["queues"] | ["queues", _]) => |it| it.queues * ROW_BYTES,
            (_, ["queues", _, _] | ["channels" | "connections", _] | ["consumers", ..]) => {
                return Self::WithConsumers;
            }
            (_, ["understudy", "problems" | "failovers" | "standbys"]) => {
                return Self::Known(Load { bytes: REPORT_BYTES, waits_for_commit: false });
            }
            (_, ["understudy", "people"]) => |_| 4096 * ROW_BYTES,
            // A page ends with the lookup that reaches its limit, and one record can be in every queue.
            (_, ["understudy", "damage"]) => |it| (MAX_DAMAGE_ENTRIES + it.queues * RECORDS_PER_LOOKUP) * ROW_BYTES,
            (_, ["understudy", "transactions", ..]) => return Self::WithBranches,
            (_, ["exchanges"] | ["exchanges", _]) => |it| it.exchanges * ROW_BYTES,
            (_, ["bindings", ..] | [_, _, _, "bindings", ..]) => |it| (it.queues + it.bindings) * ROW_BYTES,
            (_, ["connections" | "channels"] | ["connections", _, _] | ["vhosts", _, "connections" | "channels"])
            | (_, ["understudy", "sessions"]) => |it| it.clients * ROW_BYTES,
            (_, ["shovels" | "federation-links", ..] | ["understudy", "links" | "group", ..]) => {
                |it| (it.clients + it.settings) * TREE_BYTES
            }
            (_, ["whoami", "permissions"]) => |it| it.settings * TREE_BYTES,
            (_, [subject, ..]) if is_list_of_settings(subject, &segments) => |it| it.settings * TREE_BYTES,
            _ => return Self::Known(Load { bytes: 0, waits_for_commit: false }),
        })
    }
}

/// A route whose last segment names a user or another single object reads only that.
fn is_list_of_settings(subject: &str, segments: &[&str]) -> bool {
    let subjects = ["vhosts", "users", "permissions", "policies", "limits", "parameters"];
    subjects.iter().any(|known| subject.ends_with(known))
        && !matches!(segments, [.., "{user}" | "{name}" | "{exchange}"])
}
