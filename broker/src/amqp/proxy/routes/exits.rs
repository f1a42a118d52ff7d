//! Keeps a client from reaching the upstream's other objects through a proxy's dead-letter or alternate exchange.

use understudy_core::Core;
use understudy_protocol::{FieldTable, Method, ReplyCode, exchange, queue};
use understudy_record::ShortStr;

use super::{Object, Place, Refusal, Routes};

impl Routes {
    /// A declaration whose messages would go on to an object that is no proxy of the same upstream creates nothing. It is returned
    /// as a passive one if the upstream has the object already.
    pub(in crate::amqp::proxy) async fn confine(&self, place: &Place, method: Method) -> Result<Method, Refusal> {
        let Some(exit) = exit_of(&method) else { return Ok(method) };
        let (vhost, asked, upstream) = (self.client.vhost.clone(), exit.clone(), place.name.clone());
        let is_proxy = move |core: &Core| {
            Some(upstream.as_str())
                == match &asked {
                    Object::Queue(name) => core.queue_proxy(&vhost, name).filter(|_| !name.is_empty()),
                    Object::Exchange(name) => core.exchange_proxy(&vhost, name),
                }
        };
        if self.inspect(is_proxy).await? {
            return Ok(method);
        }
        let text = || {
            let exit: String = match &exit {
                Object::Queue(name) if name.is_empty() => "a queue that their routing key names".to_owned(),
                Object::Queue(name) => format!("queue '{name}'"),
                Object::Exchange(name) => format!("exchange '{name}'"),
            };
            format!(
                "a new proxy cannot pass messages on to {exit} unless that is a proxy of the same upstream; extend the \
                 policy, or declare the object at upstream '{}'",
                place.name
            )
        };
        match self.ask(place, passive(&method, true)).await {
            Ok(()) => Ok(passive(&method, false)),
            Err(Refusal { code: ReplyCode::NotFound, .. }) => {
                Err(Refusal { code: ReplyCode::AccessRefused, text: text() })
            }
            Err(refusal) => Err(refusal),
        }
    }
}

/// The object that gets a declared one's dead letters or unroutable messages. With the default exchange, that is a queue, which has
/// no name if it depends on the message.
fn exit_of(method: &Method) -> Option<Object> {
    let name = |arguments: &FieldTable, key: &str| ShortStr::new(arguments.get(key)?.as_bytes()?.clone());
    let (exchange, key): (ShortStr, Option<ShortStr>) = match method {
        Method::QueueDeclare(it) if !it.passive => {
            (name(&it.arguments, "x-dead-letter-exchange")?, name(&it.arguments, "x-dead-letter-routing-key"))
        }
        Method::ExchangeDeclare(it) if !it.passive => (name(&it.arguments, "alternate-exchange")?, None),
        _ => return None,
    };
    Some(if exchange.is_empty() { Object::Queue(key.unwrap_or_default()) } else { Object::Exchange(exchange) })
}

/// `has_reply` overrides `no_wait`.
fn passive(declaration: &Method, has_reply: bool) -> Method {
    match declaration.clone() {
        Method::QueueDeclare(it) => queue::Declare { passive: true, no_wait: it.no_wait && !has_reply, ..it }.into(),
        Method::ExchangeDeclare(it) => {
            exchange::Declare { passive: true, no_wait: it.no_wait && !has_reply, ..it }.into()
        }
        other => other,
    }
}
