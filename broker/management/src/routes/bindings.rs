//! Bindings. Lists include each queue's implicit binding to the default exchange.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::HeaderValue;
use http::header::LOCATION;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use understudy_core::{BindingDefinition, Command};
use understudy_definitions::from_arguments;
use understudy_record::{Binding, Destination, ShortStr};

use super::{queues, vhosts};
use crate::error::{ApiError, Result};
use crate::request::call::{Call, arguments, short};
use crate::request::list::{self, Row};
use crate::response::{self, Response};
use crate::sets;

/// `~` is escaped, because it separates the routing key from the hash of the arguments.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED.remove(b'~');

pub(super) async fn list(call: Call) -> Result<Response> {
    list::respond(&call, all(&call).await?).await
}

pub(super) async fn from_exchange(call: Call) -> Result<Response> {
    super::exchanges::warn_if_missing(&call, "name").await?;
    let (source, mut bindings) = (call.exchange("name")?, all(&call).await?);
    bindings.retain(|binding| binding.source == source);
    list::respond(&call, bindings).await
}

pub(super) async fn to_exchange(call: Call) -> Result<Response> {
    super::exchanges::warn_if_missing(&call, "name").await?;
    list::respond(&call, to_destination(&call, false).await?).await
}

pub(super) async fn of_queue(call: Call) -> Result<Response> {
    queues::find(&call).await?.ok_or_else(ApiError::not_found)?;
    list::respond(&call, to_destination(&call, true).await?).await
}

pub(super) async fn between(call: Call) -> Result<Response> {
    super::exchanges::warn_if_missing(&call, "source").await?;
    if !is_to_queue(&call)? {
        super::exchanges::warn_if_missing(&call, "name").await?;
    } else if queues::find(&call).await?.is_none() {
        call.warn(&format!("there is no queue '{}'", call.name("name")?));
    }
    list::respond(&call, matching(&call).await?).await
}

pub(super) async fn get(call: Call) -> Result<Response> {
    Ok(list::respond_with_one(&call, find(&call).await?.to_json()))
}

pub(super) async fn create(call: Call) -> Result<Response> {
    let mut fields = call.fields()?;
    let (source, destination) = (call.exchange("source")?, call.name("name")?);
    let (routing_key, arguments) =
        (short("routing_key", &fields.text_or("routing_key", "")?)?, arguments(&mut fields)?);
    let key = properties_key(&routing_key, &arguments);
    let location =
        [destination.as_bytes(), key.as_bytes()].map(|part| percent_encode(part, ESCAPED_IN_PATH).to_string());
    let bind = match is_to_queue(&call)? {
        true => Command::QueueBind { queue: destination, exchange: source, routing_key, no_wait: false, arguments },
        false => Command::ExchangeBind { destination, source, routing_key, no_wait: false, arguments },
    };
    sets::declare(&call, bind).await?;
    let mut response = response::put(false);
    response.headers_mut().insert(LOCATION, HeaderValue::try_from(location.join("/")).map_err(ApiError::internal)?);
    Ok(response)
}

pub(super) async fn delete(call: Call) -> Result<Response> {
    let BindingDefinition { source, destination, to_queue, routing_key, arguments, .. } = find(&call).await?;
    let unbind = match to_queue {
        true => Command::QueueUnbind { queue: destination, exchange: source, routing_key, arguments },
        false => Command::ExchangeUnbind { destination, source, routing_key, no_wait: false, arguments },
    };
    call.connect().await?.call(unbind).await?;
    Ok(response::no_content())
}

/// In the path's virtual host, or in all that the user sees.
async fn all(call: &Call) -> Result<Vec<BindingDefinition>> {
    let vhosts = vhosts::visible(call).await?;
    let snapshots = call.primary().describe(&vhosts, |core, vhost| {
        let bindings: Box<dyn Iterator<Item = Binding> + Send> = Box::new(core.bindings(&vhost));
        Some((vhost, bindings))
    });
    let (snapshots, queues) = (snapshots.await?, queues::visible(call).await?);
    let resolve = move || {
        let names: HashMap<_, _> = queues.iter().map(|queue| (queue.figures.id, &queue.figures.name)).collect();
        let mut all: Vec<_> = queues.iter().map(|queue| implicit(&queue.figures.vhost, &queue.figures.name)).collect();
        for (vhost, bindings) in snapshots {
            all.extend(bindings.filter_map(|binding| {
                let destination = match &binding.destination {
                    Destination::Queue(id) => (*names.get(id)?).clone(),
                    Destination::Exchange(name) => name.clone(),
                };
                Some(define(&vhost, destination, binding))
            }));
        }
        sorted(all)
    };
    call.compute(resolve).await
}

/// The bindings to the queue or exchange that the path names.
async fn to_destination(call: &Call, to_queue: bool) -> Result<Vec<BindingDefinition>> {
    let (vhost, name) = (call.name("vhost")?, call.name("name")?);
    let destination = match to_queue {
        true => queues::find(call).await?.map(Destination::Queue),
        false => Some(Destination::Exchange(name.clone())),
    };
    let Some(destination) = destination else { return Ok(Vec::new()) };
    let within = vhost.clone();
    let bindings = call.primary().inspect(move |core| core.bindings_to(&within, &destination)).await?;
    let bindings = bindings.into_iter().map(|binding| define(&vhost, name.clone(), binding));
    Ok(sorted(bindings.chain(to_queue.then(|| implicit(&vhost, &name))).collect()))
}

/// The bindings between the path's source and destination.
async fn matching(call: &Call) -> Result<Vec<BindingDefinition>> {
    let (source, mut bindings) = (call.exchange("source")?, to_destination(call, is_to_queue(call)?).await?);
    bindings.retain(|binding| binding.source == source);
    Ok(bindings)
}

async fn find(call: &Call) -> Result<BindingDefinition> {
    let (key, mut bindings) = (call.text("key")?, matching(call).await?);
    // Some clients send the plain routing key.
    let is_plain =
        |binding: &BindingDefinition| binding.arguments.is_empty() && binding.routing_key.as_bytes() == key.as_bytes();
    let exact = bindings.iter().position(|binding| properties_key(&binding.routing_key, &binding.arguments) == key);
    let place = exact.or_else(|| bindings.iter().position(is_plain)).ok_or_else(ApiError::not_found)?;
    Ok(bindings.swap_remove(place))
}

fn is_to_queue(call: &Call) -> Result<bool> {
    match call.text("kind")?.as_str() {
        "q" => Ok(true),
        "e" => Ok(false),
        _ => Err(ApiError::not_found()),
    }
}

fn define(vhost: &ShortStr, destination: ShortStr, binding: Binding) -> BindingDefinition {
    let (to_queue, Binding { source, routing_key, arguments, .. }) =
        (matches!(binding.destination, Destination::Queue(_)), binding);
    BindingDefinition { vhost: vhost.clone(), source, destination, to_queue, routing_key, arguments }
}

fn implicit(vhost: &ShortStr, queue: &ShortStr) -> BindingDefinition {
    let (vhost, destination, routing_key) = (vhost.clone(), queue.clone(), queue.clone());
    BindingDefinition {
        vhost,
        source: ShortStr::EMPTY,
        destination,
        to_queue: true,
        routing_key,
        arguments: Bytes::new(),
    }
}

fn sorted(mut bindings: Vec<BindingDefinition>) -> Vec<BindingDefinition> {
    fn key(it: &BindingDefinition) -> impl Ord {
        (&it.vhost, &it.source, &it.destination, &it.routing_key, &it.arguments)
    }
    bindings.sort_unstable_by(|one, other| key(one).cmp(&key(other)));
    bindings
}

/// Tells apart the bindings between one source and one destination.
fn properties_key(routing_key: &ShortStr, arguments: &Bytes) -> String {
    let key = percent_encode(routing_key.as_bytes(), ESCAPED);
    match arguments.is_empty() {
        true if routing_key.is_empty() => "~".to_owned(),
        true => key.to_string(),
        false => format!("{key}~{}", URL_SAFE_NO_PAD.encode(&Sha256::digest(arguments)[..9])),
    }
}

impl Row for BindingDefinition {
    const IS_PLACED: bool = true;

    fn vhost(&self) -> &[u8] {
        self.vhost.as_bytes()
    }

    fn to_json(&self) -> Value {
        json!({
            "vhost": self.vhost.to_text(),
            "source": self.source.to_text(),
            "destination": self.destination.to_text(),
            "destination_type": if self.to_queue { "queue" } else { "exchange" },
            "routing_key": self.routing_key.to_text(),
            "arguments": from_arguments(&self.arguments),
            "properties_key": properties_key(&self.routing_key, &self.arguments),
        })
    }
}
