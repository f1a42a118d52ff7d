//! What the caller's own permissions allow, so that the console offers only those actions. Topic permissions are not considered.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde_json::{Value, json};
use understudy_core::{Account, Command, Core};
use understudy_record::ShortStr;

use super::stored::{self, Section};
use crate::error::Result;
use crate::request::call::Call;
use crate::request::list;
use crate::response::{self, Response};

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Coverage {
    #[default]
    None,
    Some,
    All,
}

/// For each of the caller's virtual hosts, whether each permission covers `all` names, `some` or `none`.
pub(super) async fn in_vhosts(call: Call) -> Result<Response> {
    let rows = if call.user().account() == Account::Recorded {
        let mut widest: BTreeMap<String, [Coverage; 3]> = BTreeMap::new();
        for user in Vec::from_iter(call.user().principal().grantees()) {
            for entry in stored::read(&call, Section::Permissions, None, Some(user)).await? {
                let known = widest.entry(entry["vhost"].as_str().unwrap_or_default().to_owned()).or_default();
                for (known, need) in known.iter_mut().zip(["configure", "write", "read"]) {
                    *known = coverage(&entry[need]).max(*known);
                }
            }
        }
        let row = |(vhost, [configure, write, read]): (String, [Coverage; 3])| json!({"vhost": vhost, "configure": configure, "write": write, "read": read});
        widest.into_iter().map(row).collect()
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
fn coverage(pattern: &Value) -> Coverage {
    match pattern.as_str() {
        Some(".*" | "^.*") => Coverage::All,
        Some("" | "^$") => Coverage::None,
        _ => Coverage::Some,
    }
}
