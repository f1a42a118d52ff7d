//! Exchanges. The default exchange is not in the core's state, and is added here.

use std::borrow::Cow;

use serde_json::{Value, json};
use understudy_core::{AdminCommand, AppliedPolicies, Command, Core, ExchangeDescription};
use understudy_definitions::{from_arguments, from_table};
use understudy_record::{ExchangeKind, ShortStr};

use super::vhosts;
use crate::error::{ApiError, Result};
use crate::model::accounting;
use crate::request::call::{Call, arguments, short};
use crate::request::list::{self, Row};
use crate::response::{self, Response};
use crate::sets;

enum Exchange {
    Default { vhost: ShortStr },
    Named { description: Box<ExchangeDescription>, delayed: Option<u64> },
}

pub(super) async fn list(call: Call) -> Result<Response> {
    let vhost = call.optional("vhost");
    let mut names = call.primary().inspect(move |core| core.exchange_names(vhost.as_ref())).await?;
    names.retain(|(vhost, _)| call.user().sees(vhost.as_bytes()) && call.lists(vhost.as_bytes()));
    names.extend(vhosts::visible(&call).await?.into_iter().map(|vhost| (vhost, ShortStr::EMPTY)));
    names.sort_unstable();
    list::respond(&call, call.primary().describe(&names, describe).await?).await
}

pub(super) async fn get(call: Call) -> Result<Response> {
    let mut exchange: Value = find(&call).await?.ok_or_else(ApiError::not_found)?.to_json();
    let (vhost, name): (ShortStr, ShortStr) = (call.name("vhost")?, call.exchange("name")?);
    let read =
        move |core: &Core| core.find_delay_queue(&vhost, &name).and_then(|id| core.contents(id).zip(core.balance(id)));
    if let Some((contents, balance)) = call.primary().inspect(read).await? {
        exchange["contents"] = accounting::contents(&[contents]);
        exchange["message_balance"] = accounting::balance(&balance);
    }
    Ok(list::respond_with_one(&call, exchange))
}

pub(super) async fn put(call: Call) -> Result<Response> {
    let mut fields = call.fields()?;
    let (name, existed) = (call.exchange("name")?, find(&call).await?.is_some());
    if fields.flag_or("passive", false)? {
        return if existed { Ok(response::no_content()) } else { Err(ApiError::not_found()) };
    }
    let (kind, arguments) = (short("type", &fields.text_or("type", "direct")?)?, arguments(&mut fields)?);
    let [durable, auto_delete, internal] = ["durable", "auto_delete", "internal"].map(|it| fields.flag_or(it, false));
    let (durable, auto_delete, internal) = (durable?, auto_delete?, internal?);
    if let Some((kind, arguments)) = ExchangeKind::of_declaration(kind.as_bytes(), &arguments) {
        let (vhost, name) = (call.name("vhost")?, name.clone());
        let defined = AdminCommand::DeclareExchange { vhost, name, kind, durable, auto_delete, internal, arguments };
        defined.warning().iter().for_each(|warning| call.warn(warning));
    }
    let declare = Command::ExchangeDeclare {
        name,
        kind,
        passive: false,
        durable,
        auto_delete,
        internal,
        no_wait: false,
        arguments,
    };
    sets::declare(&call, declare).await?;
    Ok(response::put(existed))
}

pub(super) async fn delete(call: Call) -> Result<Response> {
    find(&call).await?.ok_or_else(ApiError::not_found)?;
    let if_unused = call.condition(&mut *call.fields()?, "if-unused")?;
    let delete = Command::ExchangeDelete { name: call.exchange("name")?, if_unused, no_wait: false };
    call.connect().await?.call(delete).await?;
    Ok(response::no_content())
}

/// RabbitMQ lists no bindings for a missing exchange instead of failing, and tools rely on that.
pub(super) async fn warn_if_missing(call: &Call, placeholder: &str) -> Result<()> {
    let (vhost, name) = (call.name("vhost")?, call.exchange(placeholder)?);
    let warning = format!("there is no exchange '{name}'");
    if call.primary().inspect(move |core| describe(core, (vhost, name)).is_none()).await? {
        call.warn(&warning);
    }
    Ok(())
}

async fn find(call: &Call) -> Result<Option<Exchange>> {
    let key = (call.name("vhost")?, call.exchange("name")?);
    call.primary().inspect(move |core| describe(core, key)).await
}

fn describe(core: &Core, (vhost, name): (ShortStr, ShortStr)) -> Option<Exchange> {
    if name.is_empty() {
        return Some(Exchange::Default { vhost });
    }
    let description = Box::new(core.describe_exchange(&vhost, &name)?);
    Some(Exchange::Named { description, delayed: core.delayed_messages(&vhost, &name) })
}

/// Adds the names of the policies that apply, if any do.
fn add_policies(object: &mut Value, policies: &AppliedPolicies) {
    for (field, name) in [("policy", &policies.policy), ("operator_policy", &policies.operator_policy)] {
        name.iter().for_each(|name| object[field] = name.to_text().into());
    }
    object["effective_policy_definition"] = from_table(&policies.definition).into();
}

impl Row for Exchange {
    const IS_PLACED: bool = true;

    fn vhost(&self) -> &[u8] {
        match self {
            Self::Default { vhost } => vhost.as_bytes(),
            Self::Named { description, .. } => description.vhost.as_bytes(),
        }
    }

    fn to_json(&self) -> Value {
        let (mut object, policies) = match self {
            Self::Default { vhost } => (
                json!({
                    "name": "", "vhost": vhost.to_text(), "type": ExchangeKind::Direct.name(), "durable": true,
                    "auto_delete": false, "internal": false, "arguments": {},
                }),
                &AppliedPolicies::default(),
            ),
            Self::Named { description, delayed } => {
                let ExchangeDescription { vhost, spec, policies } = &**description;
                let (kind, arguments) = spec.kind.declaration(&spec.arguments);
                let mut object = json!({
                    "name": spec.name.to_text(), "vhost": vhost.to_text(), "type": kind, "durable": spec.durable,
                    "auto_delete": spec.auto_delete, "internal": spec.internal, "arguments": from_arguments(&arguments),
                });
                delayed.iter().for_each(|count| object["messages_delayed"] = (*count).into());
                (object, policies)
            }
        };
        add_policies(&mut object, policies);
        object
    }

    fn name(&self) -> Cow<'_, str> {
        match self {
            Self::Default { .. } => "".into(),
            Self::Named { description, .. } => description.spec.name.to_text(),
        }
    }
}
