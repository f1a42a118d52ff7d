//! The settings for ordering keys, and the key of a message. Each is a policy key, or an argument with the prefix `x-`.

use bytes::Bytes;
use understudy_protocol::envelope::ENVELOPE_HEADER;
use understudy_protocol::{FieldTable, FieldValue, Properties};
use understudy_record::{Message, ShortStr};

pub(crate) const MODE: &str = "x-ordering";
pub(crate) const KEY: &str = "x-ordering-key";

const GROUP_HEADER: &str = "x-group-id";
const ROUTING_KEY: &str = "@routing-key";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OrderingRules {
    pub(crate) mode: Mode,
    source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// One consumer gets a key's messages, with prefetch.
    Consumer,
    /// A key has one unsettled message at a time.
    Serial,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    /// AMQP 1.0's `group-id`, or else [`GROUP_HEADER`].
    Group,
    RoutingKey,
    Header(String),
}

impl OrderingRules {
    /// `None` if ordering is disabled. Earlier releases stored any value, so invalid ones are ignored.
    pub(crate) fn of<'a>(setting: impl Fn(&'static str) -> Option<&'a FieldValue>) -> Option<Self> {
        let mode: Mode = mode(setting(MODE)?).ok()??;
        Some(Self { mode, source: setting(KEY).and_then(|it| source(it).ok()).unwrap_or(Source::Group) })
    }

    /// `None` if the message has no key, or an empty one.
    pub(crate) fn key_of(&self, message: &Message) -> Option<Bytes> {
        let headers = || Properties::from_raw(message.properties.clone()).headers();
        let key: Bytes = match &self.source {
            Source::RoutingKey => Bytes::copy_from_slice(message.routing_key.as_bytes()),
            Source::Header(name) => header(&headers()?, name)?,
            Source::Group => {
                let headers: FieldTable = headers()?;
                let envelope: Option<&Bytes> = headers.get(ENVELOPE_HEADER).and_then(FieldValue::as_bytes);
                let group = envelope.and_then(|it| Some(it.slice_ref(understudy_selector::group_id(it)?.as_bytes())));
                group.filter(|it| !it.is_empty()).or_else(|| header(&headers, GROUP_HEADER))?
            }
        };
        (!key.is_empty()).then_some(key)
    }
}

/// A number equals its decimal text.
fn header(headers: &FieldTable, name: &str) -> Option<Bytes> {
    match headers.get(name)? {
        FieldValue::Void => None,
        value if let Some(bytes) = value.as_bytes() => Some(bytes.clone()),
        value => Some(value.as_int().map_or_else(|| value.to_string(), |number| number.to_string()).into()),
    }
}

/// Checks the value of the argument `name`. An error says what is allowed. `None` if it is not one of the ordering arguments.
pub(crate) fn check(name: &str, value: &FieldValue) -> Option<Result<(), String>> {
    match name {
        MODE => Some(mode(value).map(drop)),
        KEY => Some(source(value).map(drop)),
        _ => None,
    }
}

fn mode(value: &FieldValue) -> Result<Option<Mode>, String> {
    match value.as_str() {
        Some("disabled") => Ok(None),
        Some("consumer") => Ok(Some(Mode::Consumer)),
        Some("serial") => Ok(Some(Mode::Serial)),
        _ => Err("use serial, consumer or disabled".to_owned()),
    }
}

fn source(value: &FieldValue) -> Result<Source, String> {
    match value.as_str() {
        Some(ROUTING_KEY) => Ok(Source::RoutingKey),
        Some("JMSXGroupID") => Ok(Source::Group),
        Some(name) if (1..=ShortStr::MAX_BYTES).contains(&name.len()) && !name.starts_with('@') => {
            Ok(Source::Header(name.to_owned()))
        }
        _ => Err(format!("use {ROUTING_KEY}, or the name of a header with 1 to {} bytes", ShortStr::MAX_BYTES)),
    }
}
