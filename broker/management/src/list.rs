//! Filters, sorts and pages lists by the request's query, and encodes them while they are sent.

use std::borrow::Cow;
use std::cmp::Ordering;

use axum::body::Body;
use bytes::Bytes;
use fancy_regex::{Regex, RegexBuilder};
use futures::{Stream, StreamExt, stream};
use serde_json::{Map, Value};

use crate::call::Call;
use crate::error::{ApiError, Result};
use crate::primary::DESCRIPTIONS_PER_SLICE;
use crate::response::{self, Response};

const DEFAULT_PAGE_SIZE: usize = 100;
const MAX_PAGE_SIZE: usize = 500;

/// Per name. Only patterns with look-around or back-references backtrack.
const MAX_BACKTRACKING: usize = 2000;

/// An item of a list, in a form that is cheaper to keep than its JSON.
pub(crate) trait Row: Send + 'static {
    fn to_json(&self) -> Value;

    /// What the `name` filter is applied to.
    fn name(&self) -> Cow<'_, str> {
        self.field("name").as_str().unwrap_or_default().to_owned().into()
    }

    /// The value to sort by. Nested fields are joined with dots.
    fn field(&self, path: &str) -> Value {
        lookup(&self.to_json(), path).cloned().unwrap_or_default()
    }

    /// The order of rows that sort as equal. By default they stay as they were.
    fn tie_break(&self, _other: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl Row for Value {
    fn to_json(&self) -> Value {
        self.clone()
    }
}

/// The rows that a request asks for, in order.
pub(crate) struct Selection<T> {
    rows: Vec<T>,
    page: Option<Page>,
    columns: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Page {
    number: usize,
    size: usize,
    total: usize,
    filtered: usize,
}

#[derive(Default)]
struct Query {
    /// Its number, from 1, and its size.
    page: Option<(usize, usize)>,
    filter: Option<Regex>,
    sort: Option<String>,
    reverse: bool,
    columns: Option<String>,
}

/// Answers with the rows that the query selects.
pub(crate) async fn respond<T: Row>(call: &Call, rows: Vec<T>) -> Result<Response> {
    Ok(select(call, rows).await?.respond(|rows| std::future::ready(Ok(rows.iter().map(Row::to_json).collect()))))
}

/// Answers with one object, reduced to the requested `columns`.
pub(crate) fn respond_with_one(call: &Call, object: Value) -> Response {
    response::json(&project(object, call.query("columns")))
}

pub(crate) async fn select<T: Row>(call: &Call, rows: Vec<T>) -> Result<Selection<T>> {
    let query = Query::of(call)?;
    tokio::task::spawn_blocking(move || query.select(rows)).await?
}

impl<T: Send + 'static> Selection<T> {
    /// `render` gets one slice of the rows at a time, and may leave out those that no longer exist. If it fails, the response
    /// breaks off.
    pub(crate) fn respond<F>(self, render: impl FnMut(Vec<T>) -> F + Send + 'static) -> Response
    where
        F: Future<Output = Result<Vec<Value>>> + Send + 'static,
    {
        let slices = stream::iter(self.rows).chunks(DESCRIPTIONS_PER_SLICE).then(render);
        response::json_body(Body::from_stream(encode(slices.boxed(), self.page, self.columns)))
    }
}

impl Query {
    fn of(call: &Call) -> Result<Self> {
        let size = call.number("page_size")?.unwrap_or(DEFAULT_PAGE_SIZE);
        let page = call.number("page")?.map(|number| (number, size));
        if page.is_some_and(|(number, size)| number == 0 || !(1..=MAX_PAGE_SIZE).contains(&size)) {
            return Err(format!("'page' must be at least 1, and 'page_size' from 1 to {MAX_PAGE_SIZE}").into());
        }
        let filter = call.query("name").map(|name| filter(name, call.flag("use_regex"))).transpose()?;
        let [sort, columns] = ["sort", "columns"].map(|name| call.query(name).map(str::to_owned));
        Ok(Self { page, filter, sort, reverse: call.flag("sort_reverse"), columns })
    }

    fn select<T: Row>(self, rows: Vec<T>) -> Result<Selection<T>> {
        let mut keys = Vec::with_capacity(rows.len());
        for (place, row) in rows.iter().enumerate() {
            let matches = self.filter.as_ref().map_or(Ok(true), |filter| filter.is_match(&*row.name()));
            if matches.map_err(|error| format!("the pattern in 'name' is too expensive: {error}"))? {
                keys.push((self.sort.as_ref().map_or(Value::Null, |path| row.field(path)), place));
            }
        }
        let order = |(one, at): &(Value, usize), (other, other_at): &(Value, usize)| {
            let order = compare(one, other).then_with(|| rows[*at].tie_break(&rows[*other_at])).then(at.cmp(other_at));
            if self.reverse { order.reverse() } else { order }
        };
        let page = self.page.map(|(number, size)| Page { number, size, total: rows.len(), filtered: keys.len() });
        if let Some(page @ Page { number, size, .. }) = page {
            if number > page.count().max(1) {
                return Err(format!("page_out_of_range: page {number} was requested, of {}", page.count()).into());
            }
            // Only the page has to be sorted.
            let start = (number - 1) * size;
            if start > 0 {
                keys.select_nth_unstable_by(start, order);
                keys.drain(..start);
            }
            if size < keys.len() {
                keys.select_nth_unstable_by(size, order);
                keys.truncate(size);
            }
        }
        keys.sort_unstable_by(order);
        let mut rows: Vec<Option<T>> = rows.into_iter().map(Some).collect();
        let rows = keys.into_iter().filter_map(|(_, place)| rows[place].take()).collect();
        Ok(Selection { rows, page, columns: self.columns })
    }
}

impl Page {
    fn count(self) -> usize {
        self.filtered.div_ceil(self.size)
    }
}

/// Matches anywhere in the name, and ignores case.
fn filter(name: &str, is_regex: bool) -> Result<Regex> {
    let pattern = if is_regex { name.into() } else { fancy_regex::escape(name) };
    let regex = RegexBuilder::new(&format!("(?i){pattern}")).backtrack_limit(MAX_BACKTRACKING).build();
    Ok(regex.map_err(|error| format!("'name' is not a valid regular expression: {error}"))?)
}

fn encode(
    slices: stream::BoxStream<'static, Result<Vec<Value>>>,
    page: Option<Page>,
    columns: Option<String>,
) -> impl Stream<Item = std::io::Result<Bytes>> + Send {
    let mut count = 0;
    let opening = Bytes::from_static(if page.is_some() { b"{\"items\":[" } else { b"[" });
    let rest = slices.map(Some).chain(stream::iter([None])).map(move |slice| {
        let Some(slice) = slice else { return Ok(closing(page, count).into()) };
        let mut text = Vec::new();
        for item in slice.map_err(|error: ApiError| std::io::Error::other(format!("{error:?}")))? {
            text.extend_from_slice(if count == 0 { b"" } else { b"," });
            serde_json::to_writer(&mut text, &project(item, columns.as_deref()))?;
            count += 1;
        }
        Ok(text.into())
    });
    stream::iter([Ok(opening)]).chain(rest)
}

fn closing(page: Option<Page>, items: usize) -> String {
    let Some(page @ Page { number, size, total, filtered }) = page else { return "]".to_owned() };
    format!(
        r#"],"item_count":{items},"filtered_count":{filtered},"total_count":{total},"page":{number},"page_size":{size},"page_count":{}}}"#,
        page.count()
    )
}

/// Keeps the comma-separated `columns` that the object has.
fn project(object: Value, columns: Option<&str>) -> Value {
    let Some(columns) = columns else { return object };
    let mut kept = Value::Object(Map::new());
    for path in columns.split(',') {
        if let Some(value) = lookup(&object, path) {
            // Every step of the path is an object in `object`, so it is an object or absent in `kept`.
            *path.split('.').fold(&mut kept, |parent, name| &mut parent[name]) = value.clone();
        }
    }
    kept
}

pub(crate) fn lookup<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(object, |value, name| value.as_object()?.get(name))
}

/// Values of different kinds are ordered by kind, absent ones first. Arrays and objects count as absent.
fn compare(one: &Value, other: &Value) -> Ordering {
    let number = |value: &Value| value.as_f64().unwrap_or(f64::NEG_INFINITY);
    (one.as_str().cmp(&other.as_str()))
        .then_with(|| number(one).total_cmp(&number(other)))
        .then_with(|| one.as_bool().cmp(&other.as_bool()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names(query: Query) -> Result<Vec<String>> {
        let rows = [("b", 2), ("A.1", 10), ("d", 9), ("c", 2), ("a-1", 0)];
        let rows = rows.map(|(name, depth)| json!({"name": name, "stats": {"depth": depth}}));
        Ok(query.select(rows.to_vec())?.rows.iter().map(|row| row.name().into_owned()).collect())
    }

    #[test]
    fn the_pages_of_a_sorted_list_make_the_whole() {
        let page =
            |number| names(Query { page: Some((number, 2)), sort: Some("stats.depth".into()), ..Query::default() });
        assert_eq!([1, 2, 3].map(|number| page(number).unwrap()).concat(), ["a-1", "b", "c", "d", "A.1"]);
        assert!(page(4).is_err() && page(usize::MAX).is_err());
        let reversed = Query { sort: Some("name".into()), reverse: true, ..Query::default() };
        assert_eq!(names(reversed).unwrap(), ["d", "c", "b", "a-1", "A.1"]);
    }

    #[test]
    fn a_filter_is_text_unless_it_is_declared_a_pattern() {
        let found = |name, is_regex| {
            names(Query { filter: Some(filter(name, is_regex).unwrap()), page: Some((1, 9)), ..Query::default() })
                .unwrap()
        };
        assert_eq!(found("a.1", false), ["A.1"]);
        assert_eq!(found("a.1", true), ["A.1", "a-1"]);
        assert_eq!(found("^(?!a|b)", true), ["d", "c"]);
        assert_eq!(found("(", false), [""; 0]);
        assert!(filter("(", true).is_err());
    }

    #[test]
    fn columns_select_nested_fields() {
        let object = json!({"a": 1, "b": {"c": 2, "d": 3}, "e": 4});
        assert_eq!(project(object, Some("a,a.x,b.c,missing,")), json!({"a": 1, "b": {"c": 2}}));
    }
}
