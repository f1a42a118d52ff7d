//! Both ends of the `Repairs` service. The journal decides what to ask for, and which answers count.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use understudy_journal::{CopyRequest, Peers};
use understudy_node::Settings;
use understudy_proto::repairs_client::RepairsClient;
use understudy_proto::repairs_server::{Repairs, RepairsServer};
use understudy_proto::{RepairReply, RepairRequest, WantedMessage};
use understudy_record::{Epoch, Index, LogId, Position, ReplicaName};

use super::{Dialer, MAX_MESSAGE_BYTES, Source};
use crate::config::Config;

/// For connecting to a peer and getting one answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A peer that has failed is left alone for as long as the attempt took, and this much more.
const PAUSE: Duration = Duration::from_millis(200);

/// Requests that are answered at once. Each holds up to 32 messages.
const MAX_READS: usize = 1;

/// `None` if it cannot answer now.
pub(crate) type Answer = dyn Fn(&CopyRequest) -> Option<Bytes> + Send + Sync;

pub(crate) struct RepairService {
    name: ReplicaName,
    answer: Arc<Answer>,
    reads: Arc<Semaphore>,
}

impl RepairService {
    pub(crate) fn server(name: ReplicaName, answer: Arc<Answer>) -> RepairsServer<Self> {
        RepairsServer::new(Self { name, answer, reads: Semaphore::new(MAX_READS).into() })
    }
}

#[tonic::async_trait]
impl Repairs for RepairService {
    async fn copy(&self, request: Request<RepairRequest>) -> Result<Response<RepairReply>, Status> {
        if !["", self.name.as_str()].contains(&request.get_ref().replica.as_str()) {
            return Err(Status::failed_precondition(format!("this address belongs to {}", self.name)));
        }
        let request: CopyRequest =
            from_wire(request.get_ref()).ok_or_else(|| Status::invalid_argument("a log ID has 16 bytes"))?;
        let (answer, permit) = (self.answer.clone(), self.reads.clone().acquire_owned().await);
        let read = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            Some(Response::new(RepairReply { frames: answer(&request)? }))
        });
        read.await.ok().flatten().ok_or_else(|| Status::unavailable("the log cannot be read now; try again"))
    }
}

/// The other replicas of this cluster.
pub(crate) struct ClusterPeers {
    config: Arc<Config>,
    settings: watch::Receiver<Settings>,
    dialer: Dialer,
    runtime: Handle,
    contacts: Mutex<BTreeMap<ReplicaName, Contact>>,
}

#[derive(Clone)]
enum Contact {
    Open(Channel),
    FailedUntil(Instant),
}

impl ClusterPeers {
    pub(crate) fn new(config: Arc<Config>, settings: watch::Receiver<Settings>, dialer: Dialer) -> Self {
        Self { config, settings, dialer, runtime: Handle::current(), contacts: Mutex::default() }
    }

    fn names(&self) -> Vec<ReplicaName> {
        self.settings.borrow().replicas.iter().filter(|name| **name != self.config.name).cloned().collect()
    }

    fn contacts(&self) -> MutexGuard<'_, BTreeMap<ReplicaName, Contact>> {
        self.contacts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Peers for ClusterPeers {
    fn count(&self) -> usize {
        self.names().len()
    }

    fn ask(&self, peer: usize, request: &CopyRequest) -> Option<Bytes> {
        let (name, began): (ReplicaName, Instant) = (self.names().into_iter().nth(peer)?, Instant::now());
        let open: Option<Channel> = match self.contacts().get(&name).cloned() {
            Some(Contact::FailedUntil(end)) if began < end => return None,
            Some(Contact::Open(channel)) => Some(channel),
            _ => None,
        };
        let (request, address): (RepairRequest, String) =
            (to_wire(request, name.as_str()), self.config.address_of(&name)?);
        let (dialer, target): (Dialer, ReplicaName) = (self.dialer.clone(), name.clone());
        let answer: Option<(Channel, Bytes)> = wait_for(&self.runtime, async move {
            let call =
                |channel: Channel| async { copy(channel.clone(), request.clone()).await.map(|it| (channel, it)) };
            if let Some(channel) = open
                && let Ok(answer) = call(channel).await
            {
                return Some(answer);
            }
            dialer.call(&target, &address, call).await.ok()
        });
        let failed = || Contact::FailedUntil(Instant::now() + began.elapsed() + PAUSE);
        self.contacts()
            .insert(name, answer.as_ref().map_or_else(failed, |(channel, _)| Contact::Open(channel.clone())));
        answer.map(|(_, frames)| frames)
    }
}

/// A standby's only peer: the primary of its source, which repairs its own copy when it is asked for a damaged one.
pub(crate) struct SourcePeer {
    source: Arc<Source>,
    runtime: Handle,
    channel: Mutex<Option<Channel>>,
}

impl SourcePeer {
    pub(crate) fn new(source: Source) -> Self {
        Self { source: source.into(), runtime: Handle::current(), channel: Mutex::default() }
    }
}

impl Peers for SourcePeer {
    fn count(&self) -> usize {
        1
    }

    fn ask(&self, _: usize, request: &CopyRequest) -> Option<Bytes> {
        let mut kept = self.channel.lock().unwrap_or_else(PoisonError::into_inner);
        let (source, request, open) = (self.source.clone(), to_wire(request, ""), kept.take());
        let (channel, frames): (Channel, Bytes) = wait_for(&self.runtime, async move {
            let channel: Channel = if let Some(open) = open { open } else { source.connect().await.ok()?.0 };
            copy(channel.clone(), request).await.ok().map(|frames| (channel, frames))
        })?;
        *kept = Some(channel);
        Some(frames)
    }
}

/// Blocks this thread, which must not be one that runs tasks. `None` after [`TIMEOUT`], or once the runtime has stopped.
fn wait_for<T: Send + 'static>(runtime: &Handle, task: impl Future<Output = Option<T>> + Send + 'static) -> Option<T> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let running = runtime.spawn(async move { _ = sender.send(task.await) });
    receiver.recv_timeout(TIMEOUT).inspect_err(|_| running.abort()).ok()?
}

async fn copy(channel: Channel, request: RepairRequest) -> Result<Bytes, String> {
    let reply = RepairsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).copy(request).await;
    Ok(reply.map_err(|status| status.message().to_owned())?.into_inner().frames)
}

fn to_wire(request: &CopyRequest, replica: &str) -> RepairRequest {
    let (log, positions, first_record): (&LogId, &[Position], u64) = match request {
        CopyRequest::Messages { log, positions } => (log, positions, 0),
        CopyRequest::Records { log, from } | CopyRequest::Unverified { log, index: from } => (log, &[], from.0),
    };
    let messages = positions.iter().map(|it| WantedMessage { epoch: it.epoch.0, index: it.index.0 }).collect();
    let unverified: bool = matches!(request, CopyRequest::Unverified { .. });
    RepairRequest {
        log_id: log.0.to_be_bytes().to_vec().into(),
        messages,
        first_record,
        replica: replica.into(),
        unverified,
    }
}

fn from_wire(request: &RepairRequest) -> Option<CopyRequest> {
    let log: LogId = LogId(u128::from_be_bytes(request.log_id[..].try_into().ok()?));
    let positions = request.messages.iter().map(|it| Position::new(Epoch(it.epoch), Index(it.index))).collect();
    Some(match request.messages.is_empty() {
        true if request.unverified => CopyRequest::Unverified { log, index: Index(request.first_record) },
        true => CopyRequest::Records { log, from: Index(request.first_record) },
        false => CopyRequest::Messages { log, positions },
    })
}
