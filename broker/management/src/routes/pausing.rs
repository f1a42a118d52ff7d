//! Pausing and resuming a queue's deliveries.

use understudy_core::{AdminCommand, Command};

use crate::error::{ApiError, Result};
use crate::model::accounting;
use crate::request::call::Call;
use crate::response::{self, Response};

/// Needs the same permission as deleting the queue. Answers once the change is committed.
pub(super) async fn set<const PAUSES: bool>(call: Call) -> Result<Response> {
    let (vhost, name) = (call.name("vhost")?, call.name("name")?);
    let user = call.user().connection_info(vhost.clone());
    let configure = Command::QueueDelete { queue: name.clone(), if_unused: false, if_empty: false, no_wait: false };
    call.primary().inspect(move |core| core.check_command(&user, &configure)).await??;
    let id = super::queues::find(&call).await?.ok_or_else(ApiError::not_found)?;
    let contents = call.primary().inspect(move |core| core.contents(id)).await?.filter(|_| PAUSES);
    contents.as_ref().and_then(accounting::pause_warning).into_iter().for_each(|warning| call.warn(warning));
    let request = AdminCommand::PauseQueue { vhost, queue: name, pauses: PAUSES };
    call.api().host().apply_locally(call.user().name(), call.client_address(), request).await?;
    Ok(response::no_content())
}
