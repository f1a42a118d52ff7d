//! Filters, sorts and pages lists by the request's query, and encodes them while they are sent.

pub(crate) mod part;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use axum::body::Body;
use bytes::Bytes;
use futures::{Stream, StreamExt, TryFutureExt, TryStreamExt, stream};
use serde_json::{Map, Value};
use understudy_core::{NameFilter, PatternKind};

use self::part::{Head, encode_part};
use crate::error::{ApiError, Result};
use crate::request::call::{Call, QueryPairs};
use crate::response::{self, Response};
use crate::state::placement::Placements;
use crate::state::primary::DESCRIPTIONS_PER_SLICE;

const DEFAULT_PAGE_SIZE: usize = 100;
const MAX_PAGE_SIZE: usize = 500;

/// Each is looked up in every row.
const MAX_COLUMNS: usize = 256;

/// The estimated time for which a pattern may filter a list: this much, and [`FILTER_MICROSECONDS_PER_ROW`] for each row.
const FILTER_MICROSECONDS: usize = 100_000;
const FILTER_MICROSECONDS_PER_ROW: usize = 20;

/// Keeps the names that contain it, ignoring case.
#[derive(Clone)]
enum Filter {
    /// In lower case.
    Text(String),
    Pattern(String),
}

/// An item of a list, in a form that is cheaper to keep than its JSON.
pub(crate) trait Row: Send + 'static {
    /// In a group, the row is wherever its virtual host is. Such rows are ordered by virtual host first.
    const IS_PLACED: bool = false;

    fn to_json(&self) -> Value;

    /// Only needed for placed rows.
    fn vhost(&self) -> &[u8] {
        &[]
    }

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
    query: Query,
    /// The value of each row's field `set`.
    set: Option<String>,
    /// For one set's part of a group's list: its first line, and the rows of spread virtual hosts.
    part: Option<(Head, Vec<T>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Page {
    number: usize,
    size: usize,
    total: usize,
    filtered: usize,
}

#[derive(Clone, Default)]
pub(crate) struct Query {
    /// Its number, from 1, and its size.
    page: Option<(usize, usize)>,
    filter: Option<Filter>,
    sort: Option<String>,
    reverse: bool,
    columns: Option<String>,
}

/// Answers with the rows that the query selects.
pub(crate) async fn respond<T: Row>(call: &Call, rows: Vec<T>) -> Result<Response> {
    Ok(select(call, rows).await?.respond_with_rows())
}

/// Answers with one object, reduced to the requested `columns` unless it is still to be merged.
pub(crate) fn respond_with_one(call: &Call, mut object: Value) -> Response {
    call.name_set(&mut object);
    response::json(&project(object, call.query("columns").filter(|_| call.part().is_none())))
}

pub(crate) async fn select<T: Row>(call: &Call, rows: Vec<T>) -> Result<Selection<T>> {
    let (query, part) = (Query::parse(call.parsed_query())?, call.part().cloned());
    let select = move || match part {
        Some(placements) => query.select_part(rows, &placements),
        None => query.select(rows),
    };
    Ok(Selection { set: call.answering_set().map(str::to_owned), ..call.compute(select).await?? })
}

impl<T: Row> Selection<T> {
    /// `render` gets one slice of the rows at a time, and may leave out those that no longer exist. If it fails, the response
    /// breaks off. Its objects are made one at a time, because the arguments of one can take megabytes as a tree.
    pub(crate) fn respond<F, I>(self, mut render: impl FnMut(Vec<T>) -> F + Send + 'static) -> Response
    where
        F: Future<Output = Result<I>> + Send + 'static,
        I: Iterator<Item = Value> + Send + 'static,
    {
        let Self { rows, page, query, set, part } = self;
        let (head, spread) = part.unzip();
        let slices = |rows, is_spread| stream::iter(rows).chunks(DESCRIPTIONS_PER_SLICE).map(move |it| (is_spread, it));
        let rendered = slices(spread.unwrap_or_default(), true)
            .chain(slices(rows, false))
            .then(move |(is_spread, slice)| {
                render(slice)
                    .map_ok(move |objects| stream::iter(objects.map(move |it| Ok::<_, ApiError>((is_spread, it)))))
            })
            .try_flatten()
            .map_ok(move |(is_spread, mut object): (bool, Value)| {
                set.iter().for_each(|set| object["set"] = set.as_str().into());
                (is_spread, vec![object])
            });
        response::json_body(match head {
            Some(head) => encode_part(head, rendered.boxed(), query, T::IS_PLACED),
            None => Body::from_stream(encode(rendered.map_ok(|(_, objects)| objects).boxed(), page, query.columns)),
        })
    }

    pub(crate) fn respond_with_rows(self) -> Response {
        self.respond(|rows| std::future::ready(Ok(rows.into_iter().map(|row| row.to_json()))))
    }
}

impl Query {
    pub(crate) fn parse(query: &QueryPairs) -> Result<Self> {
        let size = query.number("page_size")?.unwrap_or(DEFAULT_PAGE_SIZE);
        let page = query.number("page")?.map(|number| (number, size));
        if page.is_some_and(|(number, size)| number == 0 || !(1..=MAX_PAGE_SIZE).contains(&size)) {
            return Err(format!("'page' must be at least 1, and 'page_size' from 1 to {MAX_PAGE_SIZE}").into());
        }
        let filter = query.text("name").map(|name| Filter::new(name, query.flag("use_regex")));
        let [sort, columns] = ["sort", "columns"].map(|name| query.text(name).map(str::to_owned));
        if columns.as_ref().is_some_and(|columns| columns.split(',').count() > MAX_COLUMNS) {
            return Err(format!("'columns' has more than {MAX_COLUMNS} entries").into());
        }
        Ok(Self { page, filter, sort, reverse: query.flag("sort_reverse"), columns })
    }

    pub(crate) fn is_reversed(&self) -> bool {
        self.reverse
    }

    pub(crate) fn sort_key(&self, object: &Value) -> Value {
        self.sort.as_ref().and_then(|path| lookup(object, path)).cloned().unwrap_or_default()
    }

    pub(crate) fn project(&self, object: Value) -> Value {
        project(object, self.columns.as_deref())
    }

    /// The requested page of a list with these numbers of rows. Fails if the list is too short.
    pub(crate) fn page(&self, total: usize, filtered: usize) -> Result<Option<Page>> {
        match self.page.map(|(number, size)| Page { number, size, total, filtered }) {
            Some(page @ Page { number, .. }) if number > page.count().max(1) => {
                Err(format!("page_out_of_range: page {number} was requested, of {}", page.count()).into())
            }
            page => Ok(page),
        }
    }

    /// Selects the rows that could be on the page once other sets' rows are merged in.
    pub(crate) fn select_part<T: Row>(self, rows: Vec<T>, placements: &Placements) -> Result<Selection<T>> {
        let (spread, own): (Vec<T>, Vec<T>) =
            rows.into_iter().partition(|row| T::IS_PLACED && placements.is_spread(row.vhost()));
        let (total, spread_total) = (own.len(), spread.len());
        let spread = Self { page: None, sort: None, ..self.clone() }.select(spread)?.rows;
        let own =
            Self { page: self.page.map(|(number, size)| (1, number.saturating_mul(size))), ..self }.select(own)?;
        let head = Head::new(placements, total, own.page.map_or(own.rows.len(), |page| page.filtered), spread_total);
        Ok(Selection { part: Some((head, spread)), ..own })
    }

    pub(crate) fn select<T: Row>(self, rows: Vec<T>) -> Result<Selection<T>> {
        let mut keys = Vec::with_capacity(rows.len());
        let mut matches = self.filter.as_ref().map(Filter::compile).transpose()?;
        let is_scalar = |key: &Value| !key.is_array() && !key.is_object();
        for (place, row) in rows.iter().enumerate() {
            if matches.as_mut().map_or(Ok(true), |matches| matches(&row.name()))? {
                keys.push((
                    self.sort.as_ref().map(|path| row.field(path)).filter(is_scalar).unwrap_or_default(),
                    place,
                ));
            }
        }
        drop(matches);
        let order = |(one, at): &(Value, usize), (other, other_at): &(Value, usize)| {
            let order = compare(one, other).then_with(|| rows[*at].tie_break(&rows[*other_at])).then(at.cmp(other_at));
            if self.reverse { order.reverse() } else { order }
        };
        let page = self.page(rows.len(), keys.len())?;
        if let Some(page) = page {
            // Only the page has to be sorted.
            let (start, size) = (page.range().start, page.size);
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
        Ok(Selection { rows, page, query: self, set: None, part: None })
    }
}

impl Page {
    /// The positions of its rows in the filtered list.
    pub(crate) fn range(self) -> Range<usize> {
        (self.number - 1) * self.size..self.number * self.size
    }

    fn count(self) -> usize {
        self.filtered.div_ceil(self.size)
    }
}

type Matcher<'a> = Box<dyn FnMut(&str) -> Result<bool> + 'a>;

impl Filter {
    fn new(name: &str, is_regex: bool) -> Self {
        if is_regex { Self::Pattern(name.to_owned()) } else { Self::Text(name.to_lowercase()) }
    }

    /// A pattern can take tens of milliseconds to compile.
    fn compile(&self) -> Result<Matcher<'_>> {
        let pattern = match self {
            Self::Text(text) => return Ok(Box::new(move |name| Ok(name.to_lowercase().contains(text)))),
            Self::Pattern(pattern) => pattern,
        };
        let flags = if pattern.is_ascii() { "(?i)" } else { "(?iu)" };
        let filter = NameFilter::new(&format!("{flags}{}", PatternKind::Name.to_stored(pattern)));
        let filter = filter.map_err(|error| format!("'name' is not a valid regular expression: {error}"))?;
        let mut left = Some(FILTER_MICROSECONDS);
        Ok(Box::new(move |name| {
            let outcome = filter.matches(name.as_bytes());
            left =
                left.zip(outcome).and_then(|(left, (_, cost))| (left + FILTER_MICROSECONDS_PER_ROW).checked_sub(cost));
            let expensive =
                || ApiError::bad_request("the pattern in 'name' is too expensive; start it with ^, or simplify it");
            left.and(outcome).map(|(is_match, _)| is_match).ok_or_else(expensive)
        }))
    }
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

pub(crate) fn closing(page: Option<Page>, items: usize) -> String {
    let Some(page @ Page { number, size, total, filtered }) = page else { return "]".to_owned() };
    format!(
        r#"],"item_count":{items},"filtered_count":{filtered},"total_count":{total},"page":{number},"page_size":{size},"page_count":{}}}"#,
        page.count()
    )
}

/// Keeps the comma-separated `columns` that the object has.
fn project(object: Value, columns: Option<&str>) -> Value {
    let Some(columns) = columns else { return object };
    keep_paths(object, &columns.split(',').collect::<Vec<_>>())
}

/// A path continues into each element of an array.
fn keep_paths(value: Value, paths: &[&str]) -> Value {
    let keep_field = |(name, value): (String, Value)| {
        if paths.contains(&name.as_str()) {
            return Some((name, value));
        }
        let inner: Vec<_> = paths.iter().filter_map(|path| path.strip_prefix(&name)?.strip_prefix('.')).collect();
        let kept = (!inner.is_empty()).then(|| keep_paths(value, &inner))?;
        let is_empty = |value: &Value| value.as_object().is_some_and(Map::is_empty);
        (!kept.as_array().map_or(is_empty(&kept), |items| items.iter().all(is_empty))).then_some((name, kept))
    };
    match value {
        Value::Object(fields) => Value::Object(fields.into_iter().filter_map(keep_field).collect()),
        Value::Array(items) => items.into_iter().map(|item| keep_paths(item, paths)).collect(),
        _ => Value::Object(Map::new()),
    }
}

pub(crate) fn lookup<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(object, |value, name| value.as_object()?.get(name))
}

/// Values of different kinds are ordered by kind, absent ones first. Arrays and objects count as absent.
pub(crate) fn compare(one: &Value, other: &Value) -> Ordering {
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
            names(Query { filter: Some(Filter::new(name, is_regex)), page: Some((1, 9)), ..Query::default() }).unwrap()
        };
        assert_eq!(found("a.1", false), ["A.1"]);
        assert_eq!(found("a.1", true), ["A.1", "a-1"]);
        assert_eq!(found("^(?!a|b)", true), ["d", "c"]);
        assert_eq!(found("(", false), [""; 0]);
        assert_eq!(found(r"^[\w-.]{3}$", true), ["A.1", "a-1"]);
        for pattern in ["(", r"(a\g<1>?\g<1>?\g<1>?)"] {
            assert!(Filter::new(pattern, true).compile().is_err());
        }
    }

    #[test]
    fn columns_select_nested_fields() {
        let object = json!({"a": 1, "b": {"c": 2, "d": 3}, "e": 4});
        assert_eq!(project(object, Some("a,a.x,b.c,missing,")), json!({"a": 1, "b": {"c": 2}}));
    }
}
