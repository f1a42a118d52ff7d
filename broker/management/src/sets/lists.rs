//! Merges the sets' parts of a list while they stream in.
//!
//! Each set filters and sorts its own rows, and sends those up to the end of the requested page. Only the rows of spread
//! virtual hosts are kept in memory, because their figures have to be summed before they can be sorted.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use axum::body::BodyDataStream;
use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::SET_TIMEOUT;
use super::figures::{self, Fragment};
use super::scope::Kind;
use crate::error::{ApiError, Result};
use crate::model::{ObjectFigures, QueueView};
use crate::request::list::part::{Entry, Head, entry, streamed};
use crate::request::list::{self, Query};
use crate::response::{self, Response};
use crate::state::primary::DESCRIPTIONS_PER_SLICE;

/// The spread rows of all sets together: about 50,000 fragments of queues.
const MAX_SPREAD_BYTES: usize = 32 << 20;

/// More than a row with the largest arguments that can be imported.
const MAX_LINE_BYTES: usize = 32 << 20;

/// The sums so far, by [`Fragment::identity`].
type SpreadRows<T> = BTreeMap<Vec<String>, Option<Box<T>>>;

/// One set's part, as it arrives.
pub(super) struct Part {
    set: String,
    head: Head,
    pieces: BodyDataStream,
    buffer: BytesMut,
}

/// Sorted rows, and the next of them.
struct Source {
    next: Option<Entry>,
    rest: BoxStream<'static, Result<Entry>>,
}

/// A visible virtual host that the parts list twice or not at all, because a move ended between two sets' readings.
pub(super) fn misplaced(parts: &[Part], is_visible: impl Fn(&str) -> bool) -> Option<String> {
    let heads = || parts.iter().map(|part| &part.head);
    let mut listed: BTreeSet<_> = heads().flat_map(|head| &head.spread).collect();
    let twice = heads().flat_map(|head| &head.whole).find(|vhost| !listed.insert(vhost) && is_visible(vhost));
    twice
        .or_else(|| heads().flat_map(|head| &head.staged).find(|vhost| !listed.contains(vhost) && is_visible(vhost)))
        .cloned()
}

/// A page is complete before it is answered. A whole list breaks off if a set fails while it is sent.
pub(super) async fn merge(kind: Kind, query: Query, parts: Vec<Part>) -> Result<Response> {
    match kind {
        Kind::Queues => merge_as::<QueueView>(kind, query, parts).await,
        _ => merge_as::<ObjectFigures>(kind, query, parts).await,
    }
}

async fn merge_as<T: Fragment>(kind: Kind, query: Query, parts: Vec<Part>) -> Result<Response> {
    let spread_total = parts.iter().map(|part| part.head.spread_total).max().unwrap_or(0);
    let total = parts.iter().map(|part| part.head.total).fold(spread_total, usize::saturating_add);
    let filtered: usize = parts.iter().map(|part| part.head.filtered).fold(0, usize::saturating_add);
    let (mut sources, mut spread, mut room) = (Vec::new(), SpreadRows::<T>::new(), MAX_SPREAD_BYTES);
    for part in parts {
        sources.push(part.read_spread_rows(kind, &mut spread, &mut room).await?);
    }
    let page = query.page(total, filtered.saturating_add(spread.len()))?;
    let sorter = query.clone();
    sources.push(tokio::task::spawn_blocking(move || sorted(&sorter, spread)).await??);
    let rows = interleave(sources, query.is_reversed()).map_ok(|Entry(_, _, row)| row);
    let Some(page) = page else {
        let slices = rows.try_chunks(DESCRIPTIONS_PER_SLICE).map_err(|failed| failed.1).enumerate();
        let text = slices.map(|(place, slice)| Ok(format!("{}{}", if place == 0 { "" } else { "," }, join(&slice?))));
        let [opening, closing] = ["[", "]"].map(|bracket| stream::iter([Ok(bracket.to_owned())]));
        return Ok(response::json_body(streamed(opening.chain(text).chain(closing))));
    };
    let (mut rows, mut items) = (std::pin::pin!(rows.take(page.range().end).enumerate()), Vec::new());
    while let Some((place, row)) = rows.next().await {
        items.extend(Some(row?).filter(|_| page.range().contains(&place)));
    }
    Ok(response::json_body(format!("{{\"items\":[{}{}", join(&items), list::closing(Some(page), items.len())).into()))
}

impl Part {
    pub(super) async fn open(set: &str, response: Response) -> Result<Self> {
        let pieces = response.into_body().into_data_stream();
        let mut part = Self { set: set.to_owned(), head: Head::default(), pieces, buffer: BytesMut::new() };
        let line = part.line().await?.unwrap_or_default();
        part.head = part.parse(&line)?;
        Ok(part)
    }

    /// Adds them to `spread`, by identity, and returns the other rows.
    async fn read_spread_rows<T: Fragment>(
        mut self,
        kind: Kind,
        spread: &mut SpreadRows<T>,
        room: &mut usize,
    ) -> Result<Source> {
        let mut next = None;
        while let Some(line) = self.line().await? {
            if line.starts_with(b"[") {
                next = Some(self.parse(&line)?);
                break;
            }
            let too_many = "the spread virtual hosts have too many objects for one list; filter it with 'name'";
            *room = room.checked_sub(line.len()).ok_or_else(|| ApiError::bad_request(too_many))?;
            let row: T = self.parse(&line)?;
            figures::add_fragment(spread.entry(row.identity(kind)).or_default(), &self.set, row);
        }
        let rest = stream::try_unfold(self, async |mut part| match part.line().await? {
            Some(line) => Ok(Some((part.parse(&line)?, part))),
            None => Ok(None),
        });
        Ok(Source { next, rest: rest.boxed() })
    }

    async fn line(&mut self) -> Result<Option<Bytes>> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                return Ok(Some(self.buffer.split_to(searched + end + 1).freeze()));
            }
            searched = self.buffer.len();
            match tokio::time::timeout(SET_TIMEOUT, self.pieces.next()).await {
                Ok(Some(Ok(piece))) if searched < MAX_LINE_BYTES => self.buffer.extend_from_slice(&piece),
                Ok(None) if searched == 0 => return Ok(None),
                _ => return Err(ApiError::unavailable(format!("the list from set '{}' broke off", self.set))),
            }
        }
    }

    fn parse<T: DeserializeOwned>(&self, line: &[u8]) -> Result<T> {
        let invalid = |error| ApiError::internal(format!("set '{}' sent an invalid list: {error}", self.set));
        serde_json::from_slice(line).map_err(invalid)
    }
}

fn order(Entry(key, vhost, _): &Entry, Entry(other_key, other_vhost, _): &Entry) -> Ordering {
    list::compare(key, other_key).then_with(|| vhost.cmp(other_vhost))
}

fn sorted<T: Fragment>(query: &Query, spread: SpreadRows<T>) -> Result<Source> {
    let mut entries =
        spread.into_values().flatten().map(|row| entry(query, (*row).into(), true)).collect::<Result<Vec<_>>>()?;
    entries.sort_by(order);
    if query.is_reversed() {
        entries.reverse();
    }
    let mut entries = entries.into_iter();
    Ok(Source { next: entries.next(), rest: stream::iter(entries).map(Ok).boxed() })
}

/// Equal rows follow the order of their sources, so that the pages of a list fit together.
fn interleave(sources: Vec<Source>, is_reversed: bool) -> impl Stream<Item = Result<Entry>> + Send {
    stream::try_unfold(sources, move |mut sources| async move {
        let heads = sources.iter().enumerate().filter_map(|(place, source)| Some((place, source.next.as_ref()?)));
        let best = match is_reversed {
            true => heads.max_by(|one, other| order(one.1, other.1)),
            false => heads.min_by(|one, other| order(one.1, other.1)),
        };
        let Some((place, _)) = best else { return Ok(None) };
        let following = sources[place].rest.try_next().await?;
        Ok(std::mem::replace(&mut sources[place].next, following).map(|entry| (entry, sources)))
    })
}

fn join(rows: &[Box<RawValue>]) -> String {
    rows.iter().map(|row| row.get()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests;
