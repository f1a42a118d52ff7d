//! The parts of the queue routes that only streams have: stored offsets, and browsing by offset or time.

use serde_json::json;
use understudy_core::{BrowsedBlock, Core, StreamMessage};
use understudy_protocol::stream::StreamStart;
use understudy_record::{Epoch, QueueId, ShortStr};

use super::source::{Listed, Source};
use crate::error::{ApiError, Result};
use crate::model::{Field, StreamView};
use crate::request::bounds::MAX_PAYLOAD_BYTES;
use crate::request::call::Call;
use crate::request::message;
use crate::response::Response;
use crate::state::clock::unix_millis;

/// Keeps a stream's description at about a megabyte of memory.
const MAX_LISTED_OFFSETS: usize = 1000;

/// Adds the stored offsets with the largest lags to a queue's object `stream`.
pub(super) async fn add_stored_offsets(call: &Call, id: QueueId, stream: &mut StreamView) -> Result<()> {
    let next: u64 = stream.next_offset.or_default();
    let mut offsets: Vec<(ShortStr, u64)> = call.primary().inspect(move |core| core.stored_offsets(id)).await?;
    offsets.sort_by_key(|(_, offset)| *offset);
    let describe = |(name, offset): &(ShortStr, u64)| json!({"name": name.to_text(), "offset": offset, "lag": next.saturating_sub(*offset)});
    stream.stored_offsets = Field::Present(offsets.iter().take(MAX_LISTED_OFFSETS).map(describe).collect());
    stream.stored_offset_count = (offsets.len() as u64).into();
    Ok(())
}

/// The caller checks the permission. Only one block is read from the log at a time.
pub(super) async fn browse(call: &Call, source: &Source, count: usize, truncate: usize) -> Result<Response> {
    let (blocks, end): (Vec<BrowsedBlock>, u64) = committed_blocks(call, source.id(), start(call)?, count).await?;
    let (mut items, mut bytes, mut last): (Vec<String>, usize, Option<u64>) = (Vec::new(), 0, None);
    'page: for block in blocks {
        for listed in unpack(call, block, count - items.len()).await? {
            let item: String = listed.describe(call, truncate, source.prefix()).await?.to_string();
            (bytes, last) = (bytes + item.len(), Some(listed.id()));
            items.push(item);
            if items.len() == count || bytes >= MAX_PAYLOAD_BYTES {
                break 'page;
            }
        }
    }
    let next: Option<String> = last.filter(|last| last + 1 < end).map(|last| last.to_string());
    Ok(message::page(call, &items, json!({"next": next, "numbering": source.numbering()})))
}

/// Reads up to `count` of the block's messages.
pub(super) async fn unpack(call: &Call, mut block: BrowsedBlock, count: usize) -> Result<Vec<Listed>> {
    message::load(call, std::slice::from_mut(&mut block.stored)).await?;
    // The block may have been packed or removed, and then compacted. Skipping it could hide messages.
    let gone = || ApiError::unavailable("a part of the stream cannot be read now; try again");
    let messages: Vec<StreamMessage> =
        tokio::task::spawn_blocking(move || block.unpack(count)).await?.ok_or_else(gone)?;
    Ok(messages.into_iter().map(Listed::of_stream).collect())
}

/// Also returns the stream's next offset.
pub(super) async fn committed_blocks(
    call: &Call,
    id: QueueId,
    start: StreamStart,
    count: usize,
) -> Result<(Vec<BrowsedBlock>, u64)> {
    let (now, epoch): (u64, Epoch) = (unix_millis(), call.primary().status().epoch);
    let read =
        move |core: &Core| Some((core.browse_stream(id, start, now, count)?, core.stream_figures(id)?.next_offset));
    let found: Option<(Vec<BrowsedBlock>, u64)> = call.primary().inspect(read).await?;
    call.primary().await_commit().await?;
    // Another primary may have committed other records at these indexes.
    if call.primary().status().epoch != epoch {
        return Err(ApiError::primary_changed());
    }
    found.ok_or_else(ApiError::not_found)
}

fn start(call: &Call) -> Result<StreamStart> {
    match (call.number::<u64>("after")?, call.number("offset")?, call.number("time_ms")?) {
        (None, None, None) => Ok(StreamStart::First),
        (Some(after), None, None) => Ok(StreamStart::Offset(after.saturating_add(1))),
        (None, Some(offset), None) => Ok(StreamStart::Offset(offset)),
        (None, None, Some(time_ms)) => Ok(StreamStart::Time(time_ms)),
        _ => Err(ApiError::bad_request("give only one of 'after', 'offset' and 'time_ms'")),
    }
}
