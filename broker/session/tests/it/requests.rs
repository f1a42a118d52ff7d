//! Short ways to write requests.

use bytes::Bytes;
use understudy_protocol::{BasicProperties, DeliveryTag, FieldTable, Method, Publish, basic, queue};
use understudy_record::{Body, ShortStr};
use understudy_session::Request;

pub(crate) fn short(text: &str) -> ShortStr {
    ShortStr::try_from(text).unwrap()
}

pub(crate) fn call(method: impl Into<Method>) -> Request {
    Request::Method(method.into())
}

pub(crate) fn declare(name: &str) -> Request {
    declare_with(name, FieldTable::new())
}

pub(crate) fn declare_with(name: &str, arguments: FieldTable) -> Request {
    call(queue::Declare { queue: short(name), durable: true, arguments, ..Default::default() })
}

pub(crate) fn declare_exclusive(name: &str) -> Request {
    call(queue::Declare { queue: short(name), exclusive: true, ..Default::default() })
}

pub(crate) fn count(name: &str) -> Request {
    call(queue::Declare { queue: short(name), passive: true, ..Default::default() })
}

/// A mandatory message for the default exchange.
pub(crate) fn message(queue: &str, body: &str) -> Publish {
    Publish {
        exchange: ShortStr::EMPTY,
        routing_key: short(queue),
        mandatory: true,
        immediate: false,
        properties: BasicProperties::default().encode(),
        body: Body::new(Bytes::copy_from_slice(body.as_bytes())),
    }
}

pub(crate) fn publish(queue: &str, body: &str) -> Request {
    Request::Publish(message(queue, body))
}

pub(crate) fn consume(queue: &str, no_ack: bool) -> Request {
    call(basic::Consume { queue: short(queue), consumer_tag: short("c"), no_ack, ..Default::default() })
}

pub(crate) fn get(queue: &str, no_ack: bool) -> Request {
    call(basic::Get { queue: short(queue), no_ack })
}

pub(crate) fn prefetch(prefetch_count: u16) -> Request {
    call(basic::Qos { prefetch_count, ..Default::default() })
}

pub(crate) fn ack(tag: u64, multiple: bool) -> Request {
    call(basic::Ack { delivery_tag: DeliveryTag(tag), multiple })
}

pub(crate) fn reject(tag: u64, requeue: bool) -> Request {
    call(basic::Reject { delivery_tag: DeliveryTag(tag), requeue })
}

pub(crate) fn cancel() -> Request {
    call(basic::Cancel { consumer_tag: short("c"), no_wait: false })
}

pub(crate) fn publish_to_missing_exchange() -> Request {
    Request::Publish(Publish { exchange: short("none"), ..message("q", "x") })
}
