//! Determines whether a link's old and new URIs lead to the same virtual host of the same cluster. Addresses and
//! cluster names cannot rule that out, so it declares a probe queue through one URI and looks for it through the other.

use std::time::Duration;

use understudy_definitions::links::Uri;
use understudy_link::RequestFailure;
use understudy_protocol::{FieldTable, queue};
use understudy_record::ShortStr;

use super::Host;
use super::requests::send;
use understudy_link_plan::fingerprint;

const ATTEMPTS: usize = 30;

const PAUSE: Duration = Duration::from_secs(1);

/// The probe must be missing this many times, because a declaration takes a moment to reach all RabbitMQ nodes.
const MISSES: usize = 3;

/// The probe's `x-expires`, which removes it if its deletion fails. It is longer than an attempt can take.
const EXPIRES_MS: i32 = 300_000;

/// The probe's name starts with this many bytes of the link's queue name, so that the same permissions apply.
const SHARED_BYTES: usize = 200;

/// If all attempts fail, returns the last error.
pub(super) async fn is_same_source(
    host: &Host,
    vhost: &ShortStr,
    own_queue: &ShortStr,
    [old, new]: [&[Uri]; 2],
) -> Result<bool, RequestFailure> {
    let address = |uri: &Uri| (uri.remote.as_ref().map(|it| (it.host.clone(), it.port)), uri.vhost.clone());
    if old.iter().any(|old| new.iter().any(|new| address(old) == address(new))) {
        return Ok(true);
    }
    let own = own_queue.to_text();
    // The name is deterministic, so that the next attempt deletes the probe of an interrupted one.
    let hash = fingerprint(format!("{own} {old:?}").as_bytes());
    let name = format!("{} {hash:016x}", &own[..own.floor_char_boundary(SHARED_BYTES)]);
    let name = ShortStr::try_from(name.as_str()).unwrap_or_default();
    let mut outcome = Err(RequestFailure::Failed(String::new()));
    for attempt in 0..ATTEMPTS {
        let (Some(old), Some(new)) = (old.iter().cycle().nth(attempt), new.iter().cycle().nth(attempt)) else { break };
        outcome = compare(host, vhost, &name, old, new).await;
        if outcome.is_ok() {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    outcome
}

async fn compare(host: &Host, vhost: &ShortStr, name: &ShortStr, old: &Uri, new: &Uri) -> Result<bool, RequestFailure> {
    let arguments = FieldTable::new().with("x-expires", EXPIRES_MS);
    let declare = queue::Declare { queue: name.clone(), durable: true, arguments, ..Default::default() };
    let look = queue::Declare { passive: true, ..declare.clone() };
    send(host, old, vhost, vec![declare.into()]).await?;
    let mut outcome = Ok(false);
    for _ in 0..MISSES {
        tokio::time::sleep(PAUSE).await;
        match send(host, new, vhost, vec![look.clone().into()]).await {
            Err(RequestFailure::NotFound(_)) => {}
            found => {
                outcome = found.map(|()| true);
                break;
            }
        }
    }
    // The probe's absence from the new source is evidence only if the old source still has it.
    let delete = queue::Delete { queue: name.clone(), ..Default::default() };
    send(host, old, vhost, vec![look.into(), delete.into()]).await?;
    outcome
}
