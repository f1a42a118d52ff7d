//! The `/management` node of RabbitMQ's AMQP 1.0 clients. A request has an HTTP method in its subject and a path in `to`.
//! It becomes ordinary declarations, with their permissions.

pub(crate) mod bindings;

use bytes::Bytes;
use fe2o3_amqp_types::definitions::{AmqpError, ErrorCondition};
use understudy_protocol::extension::{Extension, QueueInfo};
use understudy_protocol::{FieldTable, FieldValue, exchange, queue};
use understudy_record::{ExchangeKind, ShortStr};

use self::bindings::Ends;
use crate::address;
use crate::codec::code::STRING;
use crate::codec::fields::{to_field, to_short};
use crate::codec::value::Value;
use crate::codec::writer::Writer;
use crate::error::{Error, description, error, invalid};
use crate::job::{Report, Step, is_stream};
use crate::message::sections::{APPLICATION, PROPERTIES, Sections, VALUE};

pub(crate) const ADDRESS: &str = "/management";

/// What the response to a request needs.
pub(crate) struct Request {
    /// The encoded message ID.
    id: Vec<u8>,
    content: Result<Content, Error>,
}

enum Content {
    Nothing,
    MessageCount,
    Deleted(ShortStr),
    Queue(ShortStr),
    Bindings(Ends),
}

/// Where queues are, for their descriptions.
#[derive(Default)]
pub(crate) struct Location {
    pub(crate) virtual_host: String,
    /// The primary at the time of the login.
    pub(crate) node: String,
}

impl Request {
    /// An invalid request has no steps.
    pub(crate) fn parse(message: &Sections<'_>) -> (Self, Vec<Step>) {
        let [id, _, path, method] = message.properties.fields();
        let planned = match method.as_text().zip(path.as_text()) {
            Some((method, path)) if message.value.is_valid() => plan(method, path, message.value),
            _ => Err(invalid("a request needs a method in 'subject', a path in 'to' and a well-formed body")),
        };
        let (content, steps) = match planned {
            Ok((content, steps)) => (Ok(content), steps),
            Err(error) => (Err(error), Vec::new()),
        };
        (Self { id: id.raw.to_vec(), content }, steps)
    }

    /// The queue that it deletes.
    pub(crate) fn deleted(&self) -> Option<&ShortStr> {
        if let Ok(Content::Deleted(queue)) = &self.content { Some(queue) } else { None }
    }

    pub(crate) fn respond(self, report: Report, location: &Location) -> Bytes {
        let mut body = Vec::new();
        let out = &mut Writer::new(&mut body);
        let (status, _) = match (report.error.map_or(self.content, Err), report.queue) {
            (Err(error), _) => (status_of(&error), out.string(description(&error))),
            (Ok(Content::Nothing), _) => ("204", out.null()),
            (Ok(Content::Bindings(ends)), _) => {
                ("200", out.list(|list| report.bindings.iter().for_each(|it| _ = list.map(|map| ends.write(map, it)))))
            }
            (Ok(Content::MessageCount | Content::Deleted(_)), _) => {
                ("200", out.map(|map| _ = map.string("message_count").ulong(report.removed.into())))
            }
            (Ok(Content::Queue(name)), None) => ("404", out.string(&format!("no queue '{name}'"))),
            (Ok(Content::Queue(name)), Some(queue)) => (
                if report.was_missing { "201" } else { "200" },
                out.map(|map| write_queue(map, &name, &queue, location)),
            ),
        };
        let mut message = Vec::new();
        Writer::new(&mut message)
            .describe(PROPERTIES)
            .list(|list| _ = list.null().null().null().string(status).null().raw(&self.id))
            .describe(APPLICATION)
            .map(|map| _ = map.string("http:response").string("1.1"))
            .describe(VALUE)
            .raw(&body);
        message.into()
    }
}

fn plan(method: &str, path: &str, body: Value<'_>) -> Result<(Content, Vec<Step>), Error> {
    let describe = |queue: &ShortStr| Step::call(Extension::DescribeQueue { queue: queue.clone() });
    let flag = |name, default| body.get(name).as_bool().unwrap_or(default);
    let (durable, auto_delete) = (flag("durable", true), flag("auto_delete", false));
    let (content, step) = match (method, &path.splitn(5, '/').collect::<Vec<_>>()[..]) {
        ("GET", ["", "queues", queue]) => (Content::Queue(segment(queue)?), describe(&segment(queue)?)),
        ("PUT", ["", "queues", queue]) => {
            let (queue, exclusive, arguments) = (segment(queue)?, flag("exclusive", false), arguments(body)?);
            let declare = queue::Declare {
                queue: queue.clone(),
                durable,
                exclusive,
                auto_delete,
                arguments,
                ..Default::default()
            };
            let steps = vec![describe(&queue), Step::call(declare), describe(&queue)];
            return Ok((Content::Queue(queue), steps));
        }
        ("DELETE", ["", "queues", queue]) => (
            Content::Deleted(segment(queue)?),
            Step::call(queue::Delete { queue: segment(queue)?, ..Default::default() }),
        ),
        ("DELETE", ["", "queues", queue, "messages"]) => {
            let queue: ShortStr = segment(queue)?;
            // The broker would close the connection.
            let check: Step = Step::RefuseIf(is_stream, invalid(format!("stream '{queue}' cannot be purged")));
            let steps: Vec<Step> = vec![describe(&queue), check, Step::call(queue::Purge { queue, no_wait: false })];
            return Ok((Content::MessageCount, steps));
        }
        ("PUT", ["", "exchanges", exchange]) => {
            let kind = to_short(body.get("type")).unwrap_or(ShortStr::from_static("direct"));
            // The broker would close the connection.
            ExchangeKind::of_declaration(kind.as_bytes(), &Bytes::new())
                .ok_or_else(|| invalid(format!("unknown exchange type '{kind}'")))?;
            let (exchange, internal, arguments) = (segment(exchange)?, flag("internal", false), arguments(body)?);
            let declare =
                exchange::Declare { exchange, kind, durable, auto_delete, internal, arguments, ..Default::default() };
            (Content::Nothing, Step::call(declare))
        }
        ("DELETE", ["", "exchanges", exchange]) => {
            (Content::Nothing, Step::call(exchange::Delete { exchange: segment(exchange)?, ..Default::default() }))
        }
        ("POST", ["", "bindings"]) => (Content::Nothing, Ends::of_body(body)?.bind(arguments(body)?)),
        ("DELETE", ["", "bindings", binding]) => return Ok((Content::Nothing, bindings::unbind(binding)?)),
        ("GET", _) if let Some(query) = path.strip_prefix("/bindings?") => {
            let ends = Ends::parse(&query.replace('+', " "), '&')?;
            (Content::Bindings(ends.clone()), ends.find())
        }
        ("PUT", ["", "auth", "tokens"]) => {
            let token = body.as_binary().ok_or_else(|| invalid("the token must be a binary value"))?;
            (Content::Nothing, Step::UpdateSecret(Bytes::copy_from_slice(token)))
        }
        _ => return Err(error(AmqpError::NotImplemented, format!("unsupported request: {method} {path}"))),
    };
    Ok((content, vec![step]))
}

fn segment(text: &str) -> Result<ShortStr, Error> {
    name(address::decode(text))
}

fn name(name: Option<ShortStr>) -> Result<ShortStr, Error> {
    name.filter(address::is_name)
        .ok_or_else(|| invalid("a queue or exchange needs a name of 1 to 255 bytes on one line"))
}

fn arguments(body: Value<'_>) -> Result<FieldTable, Error> {
    match to_field(body.get("arguments")) {
        Some(FieldValue::Void) => Ok(FieldTable::new()),
        Some(FieldValue::Table(table)) if table.to_bytes().len() <= crate::limits::MAX_PROPERTIES_BYTES => Ok(table),
        _ => Err(invalid("'arguments' must be a map that fits an AMQP 0-9-1 field table")),
    }
}

fn status_of(error: &Error) -> &'static str {
    match error.condition {
        ErrorCondition::AmqpError(AmqpError::UnauthorizedAccess) => "403",
        ErrorCondition::AmqpError(AmqpError::NotFound) => "404",
        ErrorCondition::AmqpError(AmqpError::PreconditionFailed) => "409",
        ErrorCondition::AmqpError(AmqpError::NotImplemented) => "501",
        _ => "400",
    }
}

fn write_queue(map: &mut Writer<'_>, name: &ShortStr, queue: &QueueInfo, location: &Location) {
    map.string("name").string(&name.to_text());
    map.string("vhost").string(&location.virtual_host);
    map.string("durable").bool(queue.durable);
    map.string("auto_delete").bool(queue.auto_delete);
    map.string("exclusive").bool(queue.exclusive);
    map.string("type").string(queue.arguments.get("x-queue-type").and_then(FieldValue::as_str).unwrap_or("classic"));
    map.string("arguments").table(&queue.arguments);
    map.string("leader").string(&location.node);
    map.string("replicas").text_array(STRING, [location.node.as_str()]);
    map.string("message_count").ulong(queue.messages);
    map.string("consumer_count").uint(queue.consumers.try_into().unwrap_or(u32::MAX));
}
