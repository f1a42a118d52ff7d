//! The value of a `shovel` parameter.

use serde_json::Value;
use understudy_link::{Binding, Declaration, Destination, Kind, Limit, LinkSpec, Source, Tap};
use understudy_protocol::{BasicProperties, FieldTable};
use understudy_record::ShortStr;

use super::{Fields, Uri};
use crate::entry::integer;
use crate::to_table;

const DEFAULT_PREFETCH: u16 = 1000;

#[derive(Clone, Debug, PartialEq)]
pub struct Shovel {
    pub source: Vec<Uri>,
    pub destination: Vec<Uri>,
    /// The error says why a valid shovel cannot run.
    pub link: Result<LinkSpec, &'static str>,
    /// Of a shovel whose source is an exchange.
    pub binding: Option<Binding>,
}

impl Shovel {
    /// `own_queue` collects the messages if the source is an exchange. Also returns the warnings.
    ///
    /// # Errors
    /// If a field is missing or invalid.
    pub fn parse(value: &Value, name: &str, own_queue: ShortStr) -> Result<(Self, Vec<String>), String> {
        let mut fields = Fields::new(value)?;
        let (source, destination) = (fields.uris("src-uri")?, fields.uris("dest-uri")?);
        let protocols = ["amqp091", "local", "amqp10"];
        if [fields.choice("src-protocol", &protocols)?, fields.choice("dest-protocol", &protocols)?].contains(&"amqp10")
        {
            let why = "it does not run, because AMQP 1.0 is not supported; use amqp091";
            return Ok((Self { source, destination, link: Err(why), binding: None }, vec![why.to_owned()]));
        }
        fields.ack_mode()?;
        let (from, binding) = read_source(&mut fields, own_queue)?;
        let (prefetch, older) = (fields.prefetch("src-prefetch-count")?, fields.prefetch("prefetch-count")?);
        let link = LinkSpec {
            kind: read_kind(&mut fields, name)?,
            source: from,
            destination: read_destination(&mut fields)?,
            prefetch: prefetch.or(older).unwrap_or(DEFAULT_PREFETCH),
            retry: Some(fields.reconnect_delay()?).filter(|delay| !delay.is_zero()),
            keeps_user_id: true,
        };
        Ok((Self { source, destination, link: Ok(link), binding }, fields.finish()))
    }
}

fn read_queue(fields: &mut Fields, end: &str, name: ShortStr) -> Result<Declaration, String> {
    let arguments = to_table(&fields.entry.table(&format!("{end}-queue-args"))?)?;
    let must_exist = fields.entry.flag_or(&format!("{end}-predeclared"), false)?;
    Ok(Declaration { name, arguments: (!must_exist).then_some(arguments) })
}

fn read_source(fields: &mut Fields, own_queue: ShortStr) -> Result<(Source, Option<Binding>), String> {
    let consumer_arguments = to_table(&fields.entry.table("src-consumer-args")?)?;
    let [queue, exchange] =
        [fields.name("src-queue")?, fields.name("src-exchange")?].map(|it| it.filter(|it| !it.is_empty()));
    match (queue, exchange) {
        (Some(name), None) => {
            Ok((Source { queue: read_queue(fields, "src", name)?, consumer_arguments, tap: None }, None))
        }
        (None, Some(exchange)) => {
            let mut queue = read_queue(fields, "src", own_queue)?;
            queue.arguments.get_or_insert_default();
            let tap = Some(Tap { exchange, exchange_type: None, uses_own_exchange: true });
            let routing_key = fields.name("src-exchange-key")?.unwrap_or_default();
            Ok((Source { queue, consumer_arguments, tap }, Some(Binding { routing_key, arguments: FieldTable::new() })))
        }
        _ => Err("either 'src-queue' or 'src-exchange' must be given".to_owned()),
    }
}

fn read_destination(fields: &mut Fields) -> Result<Destination, String> {
    match (fields.name("dest-queue")?.filter(|name| !name.is_empty()), fields.name("dest-exchange")?) {
        (Some(_), Some(exchange)) if !exchange.is_empty() => {
            Err("'dest-queue' and 'dest-exchange' cannot both be given".to_owned())
        }
        (Some(name), _) => Ok(Destination::Queue(read_queue(fields, "dest", name)?)),
        (None, exchange) => Ok(Destination::Exchange { exchange, routing_key: fields.name("dest-exchange-key")? }),
    }
}

/// The fields without a prefix are RabbitMQ's older names.
fn read_kind(fields: &mut Fields, name: &str) -> Result<Kind, String> {
    let entry = &mut fields.entry;
    let adds_header =
        entry.flag_or("dest-add-forward-headers", false)? | entry.flag_or("add-forward-headers", false)?;
    let limit = match entry.optional_value("src-delete-after").or(entry.optional_value("delete-after")) {
        None => None,
        Some(value) if value == "never" => None,
        Some(value) if value == "queue-length" => Some(Limit::QueueLength),
        Some(value) => Some(Limit::Messages(
            integer(&value)
                .and_then(|count| count.try_into().ok())
                .ok_or("field 'src-delete-after' must be never, queue-length or a number of messages")?,
        )),
    };
    let mut properties = entry.table("publish-properties")?;
    properties.extend(entry.table("dest-publish-properties")?);
    Ok(Kind::Shovel {
        forward_header: adds_header.then(|| FieldTable::new().with("shovel-name", name).with("shovel-type", "dynamic")),
        timestamp_header: entry.flag_or("dest-add-timestamp-header", false)?,
        properties: read_properties(&properties.into())
            .map_err(|why| format!("in 'dest-publish-properties', {why}"))?
            .into(),
        limit,
    })
}

fn read_properties(value: &Value) -> Result<BasicProperties, String> {
    let mut fields = Fields::new(value)?;
    let properties = BasicProperties {
        content_type: fields.name("content_type")?,
        content_encoding: fields.name("content_encoding")?,
        headers: Some(to_table(&fields.entry.table("headers")?)?),
        delivery_mode: fields.number("delivery_mode")?,
        priority: fields.number("priority")?,
        correlation_id: fields.name("correlation_id")?,
        reply_to: fields.name("reply_to")?,
        expiration: fields.name("expiration")?,
        message_id: fields.name("message_id")?,
        timestamp: fields.number("timestamp")?,
        kind: fields.name("type")?,
        user_id: fields.name("user_id")?,
        app_id: fields.name("app_id")?,
        cluster_id: fields.name("cluster_id")?,
    };
    fields.entry.unread().next().map_or(Ok(properties), |name| Err(format!("'{name}' is not a message property")))
}
