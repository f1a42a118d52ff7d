//! Requests in a spread virtual host. The catalog adds its topology to every set, but removes nothing, so a removal visits all.

use http::StatusCode;
use understudy_core::{Command, Core};
use understudy_proto::admin_change::Change;
use understudy_proto::{BindingDefinition, ExchangeDefinition, QueueDefinition};
use understudy_record::ShortStr;

use super::Routed;
use super::scope::InSpread;
use crate::error::{ApiError, Result};
use crate::request::call::Call;
use crate::response::Response;
use crate::state::placement::Location;

impl Routed<'_> {
    pub(super) async fn in_spread_vhost(&self, in_spread: InSpread, successor: Option<String>) -> Result<Response> {
        let own = self.members.own.as_str();
        match in_spread {
            InSpread::Chosen => self.relay(self.chosen_set()?.unwrap_or(own)).await,
            InSpread::Publish => self.relay(successor.as_deref().unwrap_or(own)).await,
            InSpread::Messages(tool) => self.in_fragments(tool).await,
            InSpread::All(merge) => self.gather(merge).await,
            InSpread::Removal => {
                // Until the first set has settled, the catalog would create the object again.
                let first = self.relay(&self.members.first).await?;
                match first.status().is_success() || first.status() == StatusCode::NOT_FOUND {
                    true => self.change_in_each(Some(first)).await,
                    false => Ok(first),
                }
            }
        }
    }
}

/// Whether the path's virtual host is spread.
pub(crate) async fn is_spread(call: &Call) -> Result<bool> {
    if call.members().is_none() {
        return Ok(false);
    }
    let vhost = call.name("vhost")?;
    call.primary().inspect(move |core| matches!(Location::read(core, &vhost), Location::Spread { .. })).await
}

/// Declares a queue or an exchange, or binds, with the user's permissions. In a spread virtual host it does so in every set.
pub(crate) async fn declare(call: &Call, command: Command) -> Result<()> {
    if !is_spread(call).await? {
        return call.connect().await?.call(command).await.map(drop);
    }
    let user = call.user().connection_info(call.name("vhost")?);
    let check = move |core: &Core| {
        core.check_command(&user, &command)?;
        change(core, &user.vhost, command)
    };
    call.administer(vec![call.primary().inspect(check).await??]).await
}

fn change(core: &Core, vhost: &ShortStr, command: Command) -> Result<Change> {
    let bytes = |name: ShortStr| name.bytes().clone();
    let bind = |source: ShortStr, destination: ShortStr, to_queue, routing_key, arguments| {
        require(core, vhost, &source, false)?;
        require(core, vhost, &destination, to_queue)?;
        let [source, destination, routing_key] = [source, destination, routing_key].map(bytes);
        let vhost = vhost.to_string();
        Ok(Change::Bind(BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments }))
    };
    let vhost = vhost.to_string();
    match command {
        Command::QueueDeclare { name, durable, auto_delete, arguments, .. } => {
            Ok(Change::DeclareQueue(QueueDefinition { vhost, name: bytes(name), durable, auto_delete, arguments }))
        }
        Command::ExchangeDeclare { name, kind, durable, auto_delete, internal, arguments, .. } => {
            let (name, r#type) = (bytes(name), kind.to_string());
            let exchange = ExchangeDefinition { vhost, name, r#type, durable, auto_delete, internal, arguments };
            Ok(Change::DeclareExchange(exchange))
        }
        Command::QueueBind { queue, exchange, routing_key, arguments, .. } => {
            bind(exchange, queue, true, routing_key, arguments)
        }
        Command::ExchangeBind { destination, source, routing_key, arguments, .. } => {
            bind(source, destination, false, routing_key, arguments)
        }
        _ => Err(ApiError::internal("the command is no declaration")),
    }
}

/// The catalog's refusals all look alike, but a missing end of a binding must be a 404.
fn require(core: &Core, vhost: &ShortStr, name: &ShortStr, is_queue: bool) -> Result<()> {
    let (kind, exists) = match is_queue {
        true => ("queue", core.find_queue(vhost, name).is_some()),
        false => ("exchange", name.is_empty() || core.describe_exchange(vhost, name).is_some()),
    };
    let missing =
        || ApiError::new(StatusCode::NOT_FOUND, "not_found", format!("no {kind} '{name}' in vhost '{vhost}'"));
    exists.then_some(()).ok_or_else(missing)
}
