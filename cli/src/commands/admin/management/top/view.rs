//! One table with its order, filter, page and selected row. The broker sorts and filters, and sends only one page.

use std::cmp::Reverse;
use std::time::Instant;

use ratatui::crossterm::event::KeyCode;
use serde_json::Value;

use super::reading::{Reading, Update};
use crate::commands::admin::management::api::{QueueName, encode};
use crate::commands::admin::management::format::{age, cell, items, rate};

/// More than a tall terminal shows.
const PAGE_SIZE: u64 = 100;
/// The rows that Page Up and Page Down skip.
const JUMP: usize = 10;
/// No name is longer.
const MAX_FILTER_BYTES: usize = 255;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Queues,
    Connections,
    Problems,
    /// Of one queue.
    Consumers,
    /// Of one connection.
    Channels,
}

#[derive(Clone, Copy)]
pub(super) enum Format {
    Text,
    /// Aligned to the right, and sorted with the largest first.
    Figure(fn(&Value) -> String),
}

/// A title, a field whose parts are joined with dots, and a format. A narrow terminal omits the last columns.
pub(super) type Column = (&'static str, &'static str, Format);

const COUNT: Format = Format::Figure(cell);
const QUEUES: &[Column] = &[
    ("NAME", "name", Format::Text),
    ("READY", "messages_ready", COUNT),
    ("UNACKED", "messages_unacknowledged", COUNT),
    ("CONSUMERS", "consumers", COUNT),
    ("OLDEST", "oldest_message_age_seconds", Format::Figure(age)),
    ("IN", "message_stats.publish_details.rate", Format::Figure(rate)),
    ("OUT", "message_stats.deliver_get_details.rate", Format::Figure(rate)),
    ("VHOST", "vhost", Format::Text),
];
const CONNECTIONS: &[Column] = &[
    ("NAME", "name", Format::Text),
    ("CLIENT", "user_provided_name", Format::Text),
    ("USER", "user", Format::Text),
    ("STATE", "state", Format::Text),
    ("CHANNELS", "channels", COUNT),
    ("VHOST", "vhost", Format::Text),
    ("PROTOCOL", "protocol", Format::Text),
];
const PROBLEMS: &[Column] = &[("PROBLEM", "message", Format::Text), ("SEVERITY", "severity", Format::Text)];
const CONSUMERS: &[Column] = &[
    ("CONSUMER", "consumer_tag", Format::Text),
    ("CLIENT", "client_name", Format::Text),
    ("UNACKED", "messages_unacknowledged", COUNT),
    ("PREFETCH", "prefetch_count", COUNT),
    ("ACKS", "ack_rate", Format::Figure(rate)),
    ("STALLED", "stalled_seconds", Format::Figure(age)),
    ("CHANNEL", "channel_details.name", Format::Text),
];
const CHANNELS: &[Column] = &[
    ("CHANNEL", "name", Format::Text),
    ("CONSUMERS", "consumer_count", COUNT),
    ("UNACKED", "messages_unacknowledged", COUNT),
    ("PREFETCH", "prefetch_count", COUNT),
    ("UNCONFIRMED", "messages_unconfirmed", COUNT),
];

pub(super) struct View {
    subject: Subject,
    title: String,
    /// The path without a query.
    route: String,
    sort: usize,
    descending: bool,
    filter: String,
    page: u64,
    /// Until the user chooses a row, the first one is selected, whichever that is.
    chosen: Option<usize>,
    reading: Reading,
    /// The path that the rows came from.
    answered: String,
}

impl View {
    pub(super) fn new(subject: Subject, title: &str, route: String) -> Self {
        let by_depth: bool = subject == Subject::Queues;
        Self {
            subject,
            title: title.to_owned(),
            route,
            sort: usize::from(by_depth),
            descending: by_depth,
            filter: String::new(),
            page: 1,
            chosen: None,
            reading: Reading::default(),
            answered: String::new(),
        }
    }

    pub(super) fn subject(&self) -> Subject {
        self.subject
    }

    pub(super) fn title(&self) -> &str {
        &self.title
    }

    pub(super) fn filter(&self) -> &str {
        &self.filter
    }

    pub(super) fn value(&self) -> &Value {
        self.reading.value()
    }

    pub(super) fn caveat(&self, now: Instant) -> Option<String> {
        self.reading.caveat(now).or_else(|| (self.answered != self.path()).then(|| "loading".into()))
    }

    /// Whether it can be sorted, filtered and paged.
    pub(super) fn is_list(&self) -> bool {
        !matches!(self.subject, Subject::Problems | Subject::Consumers)
    }

    /// The column that it is sorted by, and whether the largest value is first.
    pub(super) fn order(&self) -> Option<(usize, bool)> {
        self.is_list().then_some((self.sort, self.descending))
    }

    pub(super) fn columns(&self) -> &'static [Column] {
        match self.subject {
            Subject::Queues => QUEUES,
            Subject::Connections => CONNECTIONS,
            Subject::Problems => PROBLEMS,
            Subject::Consumers => CONSUMERS,
            Subject::Channels => CHANNELS,
        }
    }

    pub(super) fn rows(&self) -> &[Value] {
        let field: &str = match self.subject {
            Subject::Problems => "problems",
            Subject::Consumers => "consumer_details",
            Subject::Queues | Subject::Connections | Subject::Channels => "items",
        };
        items(&self.value()[field])
    }

    pub(super) fn selected(&self) -> usize {
        self.chosen.unwrap_or(0).min(self.rows().len().saturating_sub(1))
    }

    /// The selected row's number in the whole list, from 1, and the length of that list.
    pub(super) fn position(&self) -> (u64, u64) {
        let total: u64 = self.value()["filtered_count"].as_u64().unwrap_or(self.rows().len() as u64);
        let skipped: u64 = self.value()["page"].as_u64().unwrap_or(1).saturating_sub(1).saturating_mul(PAGE_SIZE);
        (skipped.saturating_add(self.selected() as u64 + 1).min(total), total)
    }

    pub(super) fn path(&self) -> String {
        let Self { route, page, descending, .. } = self;
        if !self.is_list() {
            return route.clone();
        }
        let fields: Vec<&str> = self.columns().iter().map(|(_, field, _)| *field).collect();
        let (sort, columns): (&str, String) = (fields[self.sort], fields.join(","));
        let more: &str = match self.subject {
            Subject::Queues => ",state,oldest_message_age_is_lower_bound",
            _ => "&match_client=true",
        };
        let name: String =
            if self.filter.is_empty() { String::new() } else { format!("&name={}", encode(&self.filter)) };
        format!(
            "{route}?page={page}&page_size={PAGE_SIZE}&sort={sort}&sort_reverse={descending}{name}&columns={columns}{more}"
        )
    }

    /// The view that Enter opens.
    pub(super) fn details(&self) -> Option<Self> {
        let row: &Value = self.rows().get(self.selected())?;
        let queue = |queue: &Value| {
            let queue: QueueName =
                QueueName { vhost: queue["vhost"].as_str()?.into(), name: queue["name"].as_str()?.into() };
            Some(Self::new(Subject::Consumers, &format!("Queue {} in {}", queue.name, queue.vhost), queue.path()))
        };
        let connection = |name: &str| {
            Self::new(
                Subject::Channels,
                &format!("Connection {name}"),
                format!("/api/connections/{}/channels", encode(name)),
            )
        };
        match self.subject {
            Subject::Queues => queue(row),
            Subject::Problems if row["object"]["kind"] == "queue" => queue(&row["object"]),
            Subject::Connections => row["name"].as_str().map(connection),
            Subject::Consumers => row["channel_details"]["connection_name"].as_str().map(connection),
            Subject::Problems | Subject::Channels => None,
        }
    }

    /// A chosen row stays selected when the order changes.
    pub(super) fn handle_update(&mut self, mut update: Update, now: Instant) {
        match &mut update.outcome {
            Err(error) if error.starts_with("page_out_of_range") => return self.turn_to(1),
            Err(error) if error == "Not Found" && self.subject == Subject::Problems => {
                *error = "upgrade the brokers to see problems".into();
            }
            Err(_) => {}
            Ok(value) => {
                self.answered.clone_from(&update.path);
                if let Some(Value::Array(consumers)) = value.get_mut("consumer_details") {
                    consumers.sort_by_key(|consumer| Reverse(consumer["stuck"] == true));
                }
            }
        }
        let before: Option<Value> = self.chosen.and_then(|_| self.rows().get(self.selected())).cloned();
        self.reading.handle_update(update, now);
        let identity: [&str; 7] = ["vhost", "name", "set", "reason", "object", "consumer_tag", "channel_details"];
        let find = |before: Value| self.rows().iter().position(|row| identity.iter().all(|it| row[it] == before[it]));
        self.chosen = before.and_then(find).or(self.chosen);
    }

    pub(super) fn handle_key(&mut self, key: KeyCode) {
        let (at, rows): (usize, usize) = (self.selected(), self.rows().len());
        let has_next: bool = self.value()["page_count"].as_u64().is_some_and(|pages| self.page < pages);
        match key {
            KeyCode::Up | KeyCode::Char('k') => self.chosen = Some(at.saturating_sub(1)),
            KeyCode::Down | KeyCode::Char('j') => self.chosen = Some(at + 1),
            KeyCode::PageUp => self.chosen = Some(at.saturating_sub(JUMP)),
            KeyCode::PageDown => self.chosen = Some(at + JUMP),
            KeyCode::End => self.chosen = Some(rows),
            KeyCode::Home => self.turn_to(1),
            KeyCode::Left if self.page > 1 => self.turn_to(self.page - 1),
            KeyCode::Right if has_next => self.turn_to(self.page + 1),
            KeyCode::Char('s') => {
                self.sort = (self.sort + 1) % self.columns().len();
                self.descending = matches!(self.columns()[self.sort].2, Format::Figure(_));
                self.turn_to(1);
            }
            KeyCode::Char('r') => {
                self.descending = !self.descending;
                self.turn_to(1);
            }
            _ => {}
        }
    }

    pub(super) fn edit_filter(&mut self, key: KeyCode) {
        match key {
            KeyCode::Char(character) if self.filter.len() < MAX_FILTER_BYTES => self.filter.push(character),
            KeyCode::Backspace => _ = self.filter.pop(),
            KeyCode::Esc => self.filter.clear(),
            _ => return,
        }
        self.turn_to(1);
    }

    fn turn_to(&mut self, page: u64) {
        (self.page, self.chosen) = (page, None);
    }
}

/// The text of one cell, not yet escaped.
pub(super) fn text(row: &Value, (_, field, format): &Column) -> String {
    let value: &Value = field.split('.').fold(row, |value, part| &value[part]);
    match (*field, format) {
        ("name", _) if row["state"] == "paused" => format!("{} (paused)", cell(value)),
        ("consumer_tag", _) if row["stuck"] == true => format!("{} (stuck)", cell(value)),
        ("message", _) if row["set"].is_string() => format!("{}: {}", cell(&row["set"]), cell(value)),
        ("oldest_message_age_seconds", _) if row["oldest_message_age_is_lower_bound"] == true => {
            format!("≥{}", age(value))
        }
        (_, Format::Figure(format)) => format(value),
        (_, Format::Text) => cell(value),
    }
}

/// A queue's figures in one line.
pub(super) fn figures(queue: &Value) -> String {
    let figures = QUEUES.iter().filter(|(_, _, format)| matches!(format, Format::Figure(_)));
    Vec::from_iter(figures.map(|column| format!("{} {}", column.0.to_lowercase(), text(queue, column)))).join("   ")
}
