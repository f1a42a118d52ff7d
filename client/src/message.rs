//! Messages to publish, and messages that the broker returned.

use std::time::Duration;

use bytes::Bytes;
use understudy_protocol::{BasicProperties, FieldValue, Publish, Return};
use understudy_record::ShortStr;

use crate::error::{Error, Result, short};

/// The `delivery-mode` of a persistent message.
const PERSISTENT: u8 = 2;

/// A body with its properties and publishing flags.
///
/// A plain body converts into a transient message without properties. A property that is too long for AMQP (255
/// bytes) makes [`Channel::publish`](crate::Channel::publish) fail.
///
/// ```
/// use understudy_client::Message;
///
/// let message = Message::new(r#"{"id":7}"#).persistent().content_type("application/json").header("attempt", 1);
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Message {
    body: Bytes,
    properties: BasicProperties,
    mandatory: bool,
    immediate: bool,
    invalid: Option<Error>,
}

macro_rules! text_properties {
    ($($(#[$doc:meta])* $name:ident,)*) => {$(
        $(#[$doc])*
        pub fn $name(mut self, value: &str) -> Self {
            self.properties.$name = self.checked(stringify!($name), value);
            self
        }
    )*};
}

impl Message {
    /// A transient message without properties.
    pub fn new(body: impl Into<Bytes>) -> Self {
        Self {
            body: body.into(),
            properties: BasicProperties::default(),
            mandatory: false,
            immediate: false,
            invalid: None,
        }
    }

    /// Marks the message as persistent (`delivery-mode` 2).
    pub fn persistent(mut self) -> Self {
        self.properties.delivery_mode = Some(PERSISTENT);
        self
    }

    /// Asks the broker to return the message if it reaches no queue.
    pub fn mandatory(mut self) -> Self {
        self.mandatory = true;
        self
    }

    /// Asks the broker to skip the queues in which no consumer has room for the message, and to return it if no queue
    /// remains. The message stays queued if the consumer leaves before its delivery.
    pub fn immediate(mut self) -> Self {
        self.immediate = true;
        self
    }

    /// Sets one header.
    pub fn header(mut self, name: &str, value: impl Into<FieldValue>) -> Self {
        if let Some(name) = self.checked("header name", name) {
            self.properties.headers.get_or_insert_default().insert(name, value);
        }
        self
    }

    /// Sets the priority, which counts in queues with `x-max-priority`.
    pub fn priority(mut self, priority: u8) -> Self {
        self.properties.priority = Some(priority);
        self
    }

    /// Sets how long the message may wait in a queue, in whole milliseconds.
    pub fn expiration(mut self, time_to_live: Duration) -> Self {
        self.properties.expiration = self.checked("expiration", &time_to_live.as_millis().to_string());
        self
    }

    text_properties! {
        /// Sets the MIME type of the body.
        content_type,
        /// Sets the identifier that relates a reply to its request.
        correlation_id,
        /// Sets the queue for replies. See also [`DIRECT_REPLY_TO`](crate::DIRECT_REPLY_TO).
        reply_to,
        /// Sets the application's identifier of the message.
        message_id,
    }

    /// Replaces all properties, including those set so far. Use it for properties without a method of their own, or to
    /// forward a delivery.
    pub fn properties(mut self, properties: BasicProperties) -> Self {
        self.properties = properties;
        self
    }

    pub(crate) fn into_publish(self, exchange: &str, routing_key: &str) -> Result<Publish> {
        if let Some(error) = self.invalid {
            return Err(error);
        }
        Ok(Publish {
            exchange: short("exchange name", exchange)?,
            routing_key: short("routing key", routing_key)?,
            mandatory: self.mandatory,
            immediate: self.immediate,
            properties: self.properties.encode(),
            body: self.body.into(),
        })
    }

    fn checked(&mut self, what: &str, value: &str) -> Option<ShortStr> {
        short(what, value).map_err(|error| self.invalid = Some(error)).ok()
    }
}

macro_rules! message_from {
    ($($body:ty => $convert:expr,)*) => {$(
        impl From<$body> for Message {
            fn from(body: $body) -> Self {
                Self::new($convert(body))
            }
        }
    )*};
}

message_from! {
    Bytes => Bytes::from,
    Vec<u8> => Bytes::from,
    String => Bytes::from,
    &[u8] => Bytes::copy_from_slice,
    &str => str::to_owned,
}

/// A [mandatory](Message::mandatory) message that reached no queue, or an [immediate](Message::immediate) one that no
/// consumer could take.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Returned {
    /// The AMQP reply code: 312 (`NO_ROUTE`) or 313 (`NO_CONSUMERS`).
    pub code: u16,
    /// The broker's explanation.
    pub text: String,
    /// The exchange that the message was published to.
    pub exchange: String,
    /// The routing key that it was published with.
    pub routing_key: String,
    /// Its properties.
    pub properties: BasicProperties,
    /// Its body.
    pub body: Bytes,
}

impl Returned {
    pub(crate) fn new(returned: &Return) -> Self {
        Self {
            code: returned.code,
            text: returned.text.to_text().into_owned(),
            exchange: returned.exchange.to_text().into_owned(),
            routing_key: returned.routing_key.to_text().into_owned(),
            properties: returned.properties.decode(),
            body: returned.body.to_contiguous(),
        }
    }
}
