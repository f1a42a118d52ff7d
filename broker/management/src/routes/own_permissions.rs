//! What the caller's own permissions allow, so that the console offers only those actions. Topic permissions are not considered.

use bytes::Bytes;
use serde_json::{Value, json};
use understudy_core::{Account, Command, Core};
use understudy_record::ShortStr;

use super::stored::{self, Section};
use crate::error::Result;
use crate::request::call::{Call, short};
use crate::request::list;
use crate::response::{self, Response};

/// For each of the caller's virtual hosts, whether each permission covers `all` names, `some` or `none`.
pub(super) async fn in_vhosts(call: Call) -> Result<Response> {
    let rows = if call.user().account() == Account::Recorded {
        let user = short("user", call.user().name())?;
        let row = |entry: &Value| {
            let [configure, write, read] = ["configure", "write", "read"].map(|need| coverage(&entry[need]));
            json!({"vhost": entry["vhost"], "configure": configure, "write": write, "read": read})
        };
        stored::read(&call, Section::Permissions, None, Some(user)).await?.iter().map(row).collect()
    } else {
        let row =
            |vhost: &ShortStr| json!({"vhost": vhost.to_text(), "configure": "all", "write": "all", "read": "all"});
        call.primary().inspect(Core::vhost_names).await?.iter().map(row).collect()
    };
    list::respond(&call, rows).await
}

/// The queue need not exist.
pub(super) async fn on_queue(call: Call) -> Result<Response> {
    let queue = call.name("name")?;
    let (exchange, routing_key) = (ShortStr::EMPTY, ShortStr::EMPTY);
    let bind = Command::QueueBind { queue, exchange, routing_key, no_wait: false, arguments: Bytes::new() };
    evaluate(&call, bind).await
}

pub(super) async fn on_exchange(call: Call) -> Result<Response> {
    let destination = call.name("name")?;
    let (source, routing_key) = (ShortStr::EMPTY, ShortStr::EMPTY);
    let bind = Command::ExchangeBind { destination, source, routing_key, no_wait: false, arguments: Bytes::new() };
    evaluate(&call, bind).await
}

/// Checks commands without running them. A deletion needs only configure, and a binding from the default exchange only write.
/// Queues and exchanges share their patterns.
async fn evaluate(call: &Call, bind: Command) -> Result<Response> {
    let (user, name) = (call.user().connection_info(call.name("vhost")?), call.name("name")?);
    let delete = Command::QueueDelete { queue: name.clone(), if_unused: false, if_empty: false, no_wait: false };
    let check = move |core: &Core| {
        [core.check_command(&user, &delete), core.check_command(&user, &bind), core.check_read(&user, &name)]
            .map(|outcome| outcome.is_ok())
    };
    let [configure, write, read] = call.primary().inspect(check).await?;
    Ok(response::json(&json!({"configure": configure, "write": write, "read": read})))
}

/// Recognises only the usual spellings. Any other pattern counts as `some`.
fn coverage(pattern: &Value) -> &'static str {
    match pattern.as_str() {
        Some(".*" | "^.*") => "all",
        Some("" | "^$") => "none",
        _ => "some",
    }
}
