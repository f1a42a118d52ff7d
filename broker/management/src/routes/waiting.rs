//! The messages that wait for no consumer: an exchange's delayed messages, and a queue's waiting retries and
//! retained dead letters.

use serde_json::{Value, json};
use understudy_core::{AdminCommand, BrowsePage, ConnectionInfo, Core, MESSAGES_PER_SLICE};
use understudy_record::{Index, QueueId, ShortStr};

use super::browse;
use super::source::Listed;
use crate::error::{ApiError, Result};
use crate::request::call::Call;
use crate::request::ids::IdPrefix;
use crate::request::message;
use crate::response::{self, Response};
use crate::sets;

/// Oldest first. A message that is due and waits for a queue has no `due_ms`.
pub(super) async fn list_delayed(call: Call) -> Result<Response> {
    let (count, truncate): (usize, usize) = browse::page_limits(&call)?;
    let after: Index = Index(call.number("after")?.unwrap_or(0));
    call.primary().await_commit().await?;
    let id: QueueId = find::<true>(&call).await?;
    if call.query("set").is_none() && sets::is_spread(&call).await? {
        call.warn("these are the delayed messages of one set; choose another with ?set=NAME, or --set");
    }
    let found = call.primary().inspect(move |core| core.browse_delayed(id, after, count)).await?;
    let (page, times): (BrowsePage, Vec<Option<u64>>) = found.ok_or_else(ApiError::not_found)?;
    let times: Vec<(u64, Option<u64>)> = page.messages.iter().map(|message| message.index.0).zip(times).collect();
    let add_time = |listed: &Listed, item: &mut Value| {
        let due_ms: Option<u64> = times.iter().find(|(id, _)| *id == listed.id()).and_then(|(_, time)| *time);
        (item["state"], item["due_ms"]) = (if due_ms.is_some() { "delayed" } else { "overdue" }.into(), due_ms.into());
    };
    let (items, next) = browse::describe_page(&call, page, truncate, IdPrefix::NONE, add_time).await?;
    Ok(message::page(&call, &items, json!({"next": next})))
}

/// Removes those that exist now, in slices. Answers once the last slice is committed.
pub(super) async fn purge<const IS_EXCHANGE: bool>(call: Call) -> Result<Response> {
    let id: QueueId = find::<IS_EXCHANGE>(&call).await?;
    let (vhost, name): (ShortStr, ShortStr) = (call.name("vhost")?, call.name("name")?);
    let up_to: Index = call.primary().inspect(Core::last_index).await?;
    let request: AdminCommand = AdminCommand::PurgeWaiting { vhost, name, is_exchange: IS_EXCHANGE, up_to };
    loop {
        call.api().host().apply_locally(call.user().name(), call.client_address(), request.clone()).await?;
        if call.primary().inspect(move |core| core.oldest_waiting(id)).await?.is_none_or(|oldest| oldest > up_to) {
            return Ok(response::no_content());
        }
    }
}

/// Ends the delays of the messages that wait for a retry, in slices. Each is retried once, even if it fails again meanwhile.
pub(super) async fn retry_now(call: Call) -> Result<Response> {
    let id: QueueId = find::<false>(&call).await?;
    let (vhost, queue): (ShortStr, ShortStr) = (call.name("vhost")?, call.name("name")?);
    let (mut after, up_to): (Index, Index) = (Index(0), call.primary().inspect(Core::last_index).await?);
    loop {
        let waiting = call.primary().inspect(move |core| core.waiting_retries(id, after, MESSAGES_PER_SLICE)).await?;
        let messages: Vec<Index> = waiting.iter().map(|it| it.message).take_while(|index| *index <= up_to).collect();
        let Some(&last) = messages.last() else { return Ok(response::no_content()) };
        let request: AdminCommand = AdminCommand::RetryNow { vhost: vhost.clone(), queue: queue.clone(), messages };
        call.api().host().apply_locally(call.user().name(), call.client_address(), request).await?;
        after = last;
    }
}

/// Checks the read permission, which `queue.purge` needs too. Queues and exchanges share their patterns.
async fn find<const IS_EXCHANGE: bool>(call: &Call) -> Result<QueueId> {
    let (user, name): (ConnectionInfo, ShortStr) =
        (call.user().connection_info(call.name("vhost")?), call.name("name")?);
    let find = move |core: &Core| {
        core.check_read(&user, &name)?;
        if !IS_EXCHANGE {
            let id: QueueId = core.find_queue(&user.vhost, &name).ok_or_else(ApiError::not_found)?;
            return Ok(id);
        }
        if name.as_bytes() != b"amq.default" {
            core.describe_exchange(&user.vhost, &name).ok_or_else(ApiError::not_found)?;
        }
        let other_type = || ApiError::bad_request("only an exchange of type x-delayed-message has delayed messages");
        core.find_delay_queue(&user.vhost, &name).ok_or_else(other_type)
    };
    call.primary().inspect(find).await?
}
