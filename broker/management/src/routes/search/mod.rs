//! Searches a queue or a stream. Each request scans one slice and returns a cursor for the next.
//!
//! The broker keeps nothing between requests, so a client cancels by stopping, and continues on any later primary. The
//! first request fixes where the search ends. The core thread only lists the messages; other threads read and match them.

mod pattern;

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use understudy_core::MAX_BROWSED_MESSAGES;
use understudy_journal::LogReader;

use self::pattern::{Pattern, Verdict};
use super::browse::page_limits;
use super::source::{Listed, Source};
use crate::error::{ApiError, Result};
use crate::request::bounds::MAX_PAYLOAD_BYTES;
use crate::request::call::Call;
use crate::request::message;
use crate::response::Response;

/// A request stops matching after this time, so that progress shows and other requests get their turn.
const SLICE_TIME: Duration = Duration::from_millis(200);

/// A request also ends once its matches make this much JSON.
const MAX_ANSWER_BYTES: usize = 4 << 20;

struct Scan {
    pattern: Arc<Pattern>,
    count: usize,
    truncate: usize,
    /// The IDs that are left to search.
    left: Range<u64>,
    items: Vec<String>,
    item_bytes: usize,
    scanned: u64,
    partial: u64,
    inexact: u64,
}

pub(super) async fn search(call: Call) -> Result<Response> {
    let source: Source = Source::open(&call).await?;
    let (text, place): (&str, &str) = (call.query("text").unwrap_or_default(), call.query("in").unwrap_or("all"));
    let pattern: Pattern = Pattern::parse(text, place, call.flag("exact"))?;
    let (count, truncate): (usize, usize) = page_limits(&call)?;
    let left: Range<u64> = call.query("cursor").map_or(Ok(0..source.end()), |cursor| resume(cursor, &source))?;
    let mut scan: Scan = Scan {
        pattern: pattern.into(),
        count,
        truncate,
        left,
        items: Vec::new(),
        item_bytes: 0,
        scanned: 0,
        partial: 0,
        inexact: 0,
    };
    let began: Instant = Instant::now();
    while !scan.left.is_empty() && !scan.is_full() && began.elapsed() < SLICE_TIME {
        scan.advance(&call, &source).await?;
    }
    let (Scan { left, items, scanned, partial, inexact, .. }, numbering): (Scan, String) = (scan, source.numbering());
    let cursor: Option<String> = (!left.is_empty()).then(|| format!("{}.{}.{numbering}", left.start, left.end));
    Ok(message::page(
        &call,
        &items,
        json!({"scanned": scanned, "partial": partial, "inexact": inexact, "cursor": cursor, "numbering": numbering}),
    ))
}

fn resume(cursor: &str, source: &Source) -> Result<Range<u64>> {
    let mut words = cursor.splitn(3, '.');
    let mut parse = || Some((words.next()?.parse().ok()?..words.next()?.parse().ok()?, words.next()?));
    let (left, numbering): (Range<u64>, &str) =
        parse().ok_or_else(|| ApiError::bad_request("the cursor is malformed"))?;
    source.check_numbering(numbering)?;
    Ok(left)
}

impl Scan {
    fn is_full(&self) -> bool {
        self.items.len() >= self.count || self.item_bytes >= MAX_ANSWER_BYTES
    }

    /// Reads some messages, and searches at least the first.
    async fn advance(&mut self, call: &Call, source: &Source) -> Result<()> {
        let (mut messages, next): (Vec<Listed>, Option<u64>) =
            source.read(call, self.left.start, MAX_BROWSED_MESSAGES).await?;
        messages.retain(|listed| self.left.contains(&listed.id()));
        for (listed, verdict) in self.judge(call, messages).await? {
            let Some(verdict) = verdict.filter(|_| !self.is_full()) else {
                self.left.start = listed.id();
                return Ok(());
            };
            self.scanned += 1;
            self.partial += u64::from(verdict == Verdict::Partial);
            self.inexact += u64::from(verdict == Verdict::Inexact);
            if verdict == Verdict::Match {
                let item: String = listed.describe(call, self.truncate, source.prefix()).await?.to_string();
                self.item_bytes += item.len();
                self.items.push(item);
            }
        }
        self.left.start = next.unwrap_or(self.left.end);
        Ok(())
    }

    /// The messages for which no time was left have no verdict.
    async fn judge(&self, call: &Call, messages: Vec<Listed>) -> Result<Vec<(Listed, Option<Verdict>)>> {
        let (pattern, reader): (Arc<Pattern>, LogReader) = (self.pattern.clone(), call.primary().reader());
        let limit: usize = if pattern.reads_bodies() { MAX_PAYLOAD_BYTES } else { 0 };
        let mut payloads: Vec<Vec<u8>> = Vec::with_capacity(messages.len());
        for listed in &messages {
            payloads.push(message::read_payload(&reader, listed.message(), limit).await?);
        }
        call.compute(move || {
            let (began, mut has_time): (Instant, bool) = (Instant::now(), true);
            let judge = |(listed, payload): (Listed, Vec<u8>)| {
                let verdict: Option<Verdict> =
                    has_time.then(|| pattern.judge(listed.message(), listed.envelope(), payload));
                has_time = began.elapsed() < SLICE_TIME;
                (listed, verdict)
            };
            messages.into_iter().zip(payloads).map(judge).collect()
        })
        .await
    }
}
