//! Queries the brokers of a running local cluster for their status.

use std::time::Duration;

use futures::future::join_all;
use understudy_proto as proto;
use understudy_record::Member;

use super::cluster_file::{BrokerEntry, ClusterFile};
use crate::control::{self, Tls};

/// A broker on loopback responds within milliseconds unless it is frozen.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Only the first status is read.
const INTERVAL_MS: u32 = 1000;

/// A broker's status, or why it could not be read.
pub(crate) type Reply = Result<proto::Status, String>;

/// Returns one reply for each broker, in the order of the file.
pub(crate) async fn statuses(file: &ClusterFile, tls: &Tls) -> Vec<Reply> {
    join_all(file.brokers.iter().map(|broker| status(broker, tls))).await
}

/// The broker with the highest epoch among those that claim to be the primary.
pub(crate) fn primary<'a>(file: &'a ClusterFile, replies: &'a [Reply]) -> Option<(&'a BrokerEntry, &'a proto::Status)> {
    let reachable = file.brokers.iter().zip(replies).filter_map(|(broker, reply)| Some((broker, reply.as_ref().ok()?)));
    reachable.filter(|(_, status)| status.role() == proto::Role::Primary).max_by_key(|(_, status)| status.epoch)
}

/// The names in a primary's in-sync set. An entry that cannot be parsed is returned unchanged.
pub(crate) fn in_sync(status: &proto::Status) -> Vec<String> {
    let name =
        |entry: &String| entry.parse::<Member>().map_or_else(|_| entry.clone(), |member| member.name.to_string());
    status.in_sync.iter().map(name).collect()
}

async fn status(broker: &BrokerEntry, tls: &Tls) -> Reply {
    let failed = |error: tonic::Status| format!("status request failed: {}", error.message());
    let reply = async {
        let mut client = control::client(broker.grpc, tls).map_err(|error| error.to_string())?;
        let stream = client.watch(proto::WatchRequest { interval_ms: INTERVAL_MS }).await.map_err(failed)?;
        let first = stream.into_inner().message().await.map_err(failed)?;
        first.ok_or_else(|| "the broker closed the stream without sending its status".to_owned())
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, reply)
        .await
        .unwrap_or_else(|_| Err(format!("no response from {} within {RESPONSE_TIMEOUT:?}", broker.grpc)))
}
