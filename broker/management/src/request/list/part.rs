//! Encodes one set's part of a group's list. `sets` merges the parts.
//!
//! A part has one JSON value per line: a [`Head`], an object for each row of a spread virtual host, and an [`Entry`] for each
//! other row.

use axum::body::Body;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::Query;
use crate::error::{ApiError, Result};
use crate::state::placement::{Placements, Share};

/// The first line of a part.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Head {
    /// The rows that only this set has, before and after filtering.
    pub(crate) total: usize,
    pub(crate) filtered: usize,
    /// The rows of spread virtual hosts, before filtering.
    pub(crate) spread_total: usize,
    /// The virtual hosts by this set's [`Share`] of them.
    pub(crate) whole: Vec<String>,
    pub(crate) spread: Vec<String>,
    pub(crate) staged: Vec<String>,
}

/// The sort key, the virtual host if that orders rows with equal keys, and the requested columns.
#[derive(Serialize, Deserialize)]
pub(crate) struct Entry(pub(crate) Value, pub(crate) String, pub(crate) Box<RawValue>);

impl Head {
    pub(super) fn new(placements: &Placements, total: usize, filtered: usize, spread_total: usize) -> Self {
        let [whole, spread, staged] = [Share::Whole, Share::Fragment, Share::Staged].map(|it| placements.names(it));
        Self { total, filtered, spread_total, whole, spread, staged }
    }
}

/// Encodes this set's part. Each slice says whether its rows are spread, and the spread ones come first. `by_vhost`: rows with
/// equal sort keys are ordered by virtual host.
pub(super) fn encode_part(
    head: Head,
    slices: BoxStream<'static, Result<(bool, Vec<Value>)>>,
    query: Query,
    by_vhost: bool,
) -> Body {
    let head = serde_json::to_string(&head).map(|head| head + "\n").map_err(ApiError::internal);
    let lines = slices.map(move |slice| {
        let ((is_spread, rows), mut text) = (slice?, String::new());
        for row in rows {
            let line =
                if is_spread { Ok(row.to_string()) } else { serde_json::to_string(&entry(&query, row, by_vhost)?) };
            text.extend([&line.map_err(ApiError::internal)?, "\n"]);
        }
        Ok(text)
    });
    streamed(stream::iter([head]).chain(lines))
}

pub(crate) fn entry(query: &Query, row: Value, by_vhost: bool) -> Result<Entry> {
    // A virtual host's own row has only a name.
    let vhost = row.get("vhost").or_else(|| row.get("name")).and_then(Value::as_str).filter(|_| by_vhost);
    let (key, vhost) = (query.sort_key(&row), vhost.unwrap_or_default().to_owned());
    Ok(Entry(key, vhost, serde_json::value::to_raw_value(&query.project(row)).map_err(ApiError::internal)?))
}

pub(crate) fn streamed(text: impl Stream<Item = Result<String>> + Send + 'static) -> Body {
    Body::from_stream(text.map_err(|error| std::io::Error::other(format!("{error:?}"))))
}
