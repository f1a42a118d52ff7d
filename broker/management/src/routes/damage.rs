//! The messages that the primary can read neither from its disk nor from another replica, and giving them up.

use serde::Serialize;
use serde_json::json;
use understudy_core::{AdminCommand, RECORDS_PER_LOOKUP, RecordUse};
use understudy_record::{Index, ShortStr};

use crate::error::{ApiError, Result};
use crate::request::bounds::MAX_DAMAGE_ENTRIES;
use crate::request::call::Call;
use crate::response::{self, Response};
use crate::state::problems::{Problem, Reason};

/// The most records that one request examines or gives up.
const MAX_RECORDS: usize = 1024;

const NAMED_IN_PROBLEM: usize = 5;

#[derive(Serialize)]
struct Damaged {
    record: u64,
    vhost: String,
    /// `queue`, `stream`, or `exchange` for a delayed message.
    kind: &'static str,
    name: String,
    first_offset: Option<u64>,
    messages: u64,
}

impl From<RecordUse> for Damaged {
    fn from(RecordUse { record, vhost, queue, is_delayed, offsets, .. }: RecordUse) -> Self {
        let kind: &str = if is_delayed { "exchange" } else { offsets.as_ref().map_or("queue", |_| "stream") };
        let (first_offset, messages) = offsets.map_or((None, 1), |it| (Some(it.start), it.end - it.start));
        Self {
            record: record.0,
            vhost: vhost.to_text().into(),
            kind,
            name: queue.to_text().into(),
            first_offset,
            messages,
        }
    }
}

/// One page. `after` continues with the next, and is null on the last.
pub(super) async fn list(call: Call) -> Result<Response> {
    let mut after: Option<u64> = Some(call.number("after")?.unwrap_or(0));
    let mut items: Vec<Damaged> = Vec::new();
    for _ in 0..MAX_RECORDS / RECORDS_PER_LOOKUP {
        let Some(from) = after.filter(|_| items.len() < MAX_DAMAGE_ENTRIES) else { break };
        let records: Vec<Index> = call.primary().reader().unreadable(Index(from), RECORDS_PER_LOOKUP);
        after = records.get(RECORDS_PER_LOOKUP - 1).map(|last| last.0);
        items.extend(describe(&call, records).await?);
    }
    Ok(response::json(&json!({"items": items, "after": after})))
}

/// Reads the records once more, so that none is given up of which a copy has appeared since it was listed.
pub(super) async fn give_up(call: Call) -> Result<Response> {
    let given: Option<Vec<u64>> = call.object()?.remove("records").and_then(|it| serde_json::from_value(it).ok());
    let invalid = || ApiError::bad_request(format!("records must be a list of 1 to {MAX_RECORDS} numbers"));
    let given: Vec<u64> = given.filter(|it| (1..=MAX_RECORDS).contains(&it.len())).ok_or_else(invalid)?;
    let mut records: Vec<Index> = given.into_iter().map(Index).collect();
    records.sort_unstable();
    records.dedup();
    let mut reader = call.primary().reader();
    let read = tokio::task::spawn_blocking(move || reader.confirm_unreadable(&records)).await?;
    let (unreadable, is_certain): (Vec<Index>, bool) =
        read.map_err(|error| ApiError::unavailable(error.to_string()))?;
    if !call.flag("force") && !is_certain {
        return Err(ApiError::bad_request(
            "a replica that may have a good copy did not answer; bring it back, or use force if it is lost for good",
        ));
    }
    let (mut given_up, mut held): (Vec<u64>, Vec<u64>) = Default::default();
    for records in unreadable.chunks(RECORDS_PER_LOOKUP) {
        let request = AdminCommand::GiveUp { records: records.to_vec() };
        call.api().host().apply_locally(call.user().name(), call.client_address(), request).await?;
        let left: Vec<Damaged> = describe(&call, records.to_vec()).await?;
        for &Index(record) in records {
            if left.iter().any(|it| it.record == record) { held.push(record) } else { given_up.push(record) }
        }
    }
    Ok(response::json(&json!({"given_up": given_up, "held": held})))
}

/// Entries for the cluster's `problems`, for the first few messages.
pub(super) async fn problems(call: &Call) -> Result<Vec<Problem>> {
    let records: Vec<Index> = call.primary().reader().unreadable(Index(0), RECORDS_PER_LOOKUP);
    let problem = |Damaged { record, vhost, kind, name, first_offset, messages }: Damaged| {
        let what: String =
            first_offset.map_or("a message".into(), |it| format!("the offsets {it} to {}", it + messages - 1));
        let message: String = format!("No reachable replica can read record {record}, {what} of {kind} '{name}'");
        Reason::MessagesUnreadable.with(message).in_vhost(if kind == "stream" { "queue" } else { kind }, &vhost, &name)
    };
    let visible = describe(call, records).await?.into_iter().filter(|it| call.user().sees(it.vhost.as_bytes()));
    Ok(visible.take(NAMED_IN_PROBLEM).map(problem).collect())
}

/// The first few unreadable records of the queue or stream in the path.
pub(super) async fn records_of_queue(call: &Call) -> Result<Vec<u64>> {
    let (vhost, name): (ShortStr, ShortStr) = (call.name("vhost")?, call.name("name")?);
    let is_own = |it: &Damaged| it.kind != "exchange" && it.vhost == vhost.to_text() && it.name == name.to_text();
    let mut found: Vec<u64> = Vec::new();
    let unreadable: Vec<Index> = call.primary().reader().unreadable(Index(0), MAX_RECORDS);
    for records in unreadable.chunks(RECORDS_PER_LOOKUP) {
        found.extend(describe(call, records.to_vec()).await?.into_iter().filter(is_own).map(|it| it.record));
        if found.len() >= NAMED_IN_PROBLEM {
            break;
        }
    }
    found.truncate(NAMED_IN_PROBLEM);
    Ok(found)
}

async fn describe(call: &Call, records: Vec<Index>) -> Result<Vec<Damaged>> {
    if records.is_empty() {
        return Ok(Vec::new());
    }
    Ok(call.primary().inspect(move |core| core.uses_of(&records)).await?.into_iter().map(Damaged::from).collect())
}
