//! Sends and receives the steps of a virtual host's move over the group port. The core decides each step (rule 11).

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tonic::{Request, Response, Status};
use understudy_core::{
    Core, MovePhase, MoveStatus, OutgoingTransfer, TransferAnswer, TransferRecord, TransferRequest, TransferStep,
};
use understudy_journal::LogReader;
use understudy_node::{ControlEvent, TransferReader};
use understudy_proto::transfers_client::TransfersClient;
use understudy_proto::transfers_server::{Transfers, TransfersServer};
use understudy_proto::{self as wire, TransferKind};
use understudy_record::{Body, Index, MAX_BODY_BYTES, MAX_META_BYTES, QueueId, Record, ShortStr};

use super::Group;
use crate::link_gate::{Paused, Reason};
use crate::peers::MAX_MESSAGE_BYTES;

/// The delay after the first failed attempt. It doubles after each failure, up to the maximum.
const FIRST_RETRY: Duration = Duration::from_millis(100);
const LONGEST_RETRY: Duration = Duration::from_secs(10);

/// The same backoff for attempts that failed after closing the virtual host's clients.
const FIRST_RETRY_AFTER_PAUSE: Duration = Duration::from_secs(5);
const LONGEST_RETRY_AFTER_PAUSE: Duration = Duration::from_secs(3600);

/// No set serves a sealed virtual host until its activation succeeds (rule 11), so that is retried without backoff.
const ACTIVATION_RETRY: Duration = Duration::from_millis(100);

/// Leaves room for the metadata that the target adds to a record.
const MAX_RECORD_META_BYTES: usize = MAX_META_BYTES / 2;

/// Runs this set's moves whenever this replica is its primary.
pub(super) async fn send_moves(group: Arc<Group>, log: LogReader) {
    let (mut changes, mut route) = (group.node.shared().links.subscribe(), group.node.shared().door.subscribe());
    let mut has_view = group.has_view.subscribe();
    loop {
        changes.mark_unchanged();
        route.mark_unchanged();
        // A stale set is suspended before it has a view.
        if *has_view.borrow_and_update()
            && let Some(status) = move_status(&group).await
        {
            run_move(&group, &log, &status).await;
            continue;
        }
        tokio::select! {
            Ok(()) = changes.changed() => {}
            Ok(()) = route.changed() => {}
            Ok(()) = has_view.changed() => {}
            else => return,
        }
    }
}

/// Repeats attempts until the move is complete or cancelled, or this replica is no longer the primary.
async fn run_move(group: &Group, log: &LogReader, status: &MoveStatus) {
    let (vhost, to) = (status.vhost.to_text(), status.to.to_text());
    let (mut retry, mut retry_after_pause, mut logged) = (FIRST_RETRY, FIRST_RETRY_AFTER_PAUSE, None);
    while let Err(Failure { reason, phase }) = run_attempt(group, log).await {
        let wait = match phase {
            MovePhase::Copying => double(&mut retry, LONGEST_RETRY),
            MovePhase::Paused => double(&mut retry_after_pause, LONGEST_RETRY_AFTER_PAUSE),
            MovePhase::Sealed => ACTIVATION_RETRY,
        };
        if phase != MovePhase::Sealed {
            tracing::warn!(
                ?vhost,
                ?to,
                ?reason,
                "an attempt to move a virtual host failed; the next starts in {wait:?}"
            );
        } else if logged.replace(reason.clone()).as_ref() != Some(&reason) {
            tracing::warn!(?vhost, ?to, ?reason, "a sealed virtual host is unavailable until its target takes over");
        }
        if tokio::time::timeout(wait, replaced(group)).await.is_ok() {
            return;
        }
    }
}

/// Doubles `wait`, up to `longest`, and returns its previous value.
fn double(wait: &mut Duration, longest: Duration) -> Duration {
    std::mem::replace(wait, longest.min(2 * *wait))
}

/// Completes when the current move is cancelled or requested again, or the primary changes.
async fn replaced(group: &Group) {
    let (mut changes, mut route) = (group.node.shared().links.subscribe(), group.node.shared().door.subscribe());
    let identify = async || move_status(group).await.map(|status| (status.vhost, status.to, status.attempts));
    let current = identify().await;
    while current.is_some() {
        tokio::select! {
            Ok(()) = changes.changed() => {}
            _ = route.changed() => return,
        }
        if identify().await != current {
            return;
        }
    }
}

/// `None` also while the set is suspended.
async fn move_status(group: &Group) -> Option<MoveStatus> {
    group.node.core().inspect(|core: &Core| core.move_status().filter(|_| !core.is_suspended())).await.flatten()
}

struct Failure {
    reason: String,
    /// The phase that the attempt had reached.
    phase: MovePhase,
}

/// Sends steps until the move is complete or cancelled, or one fails.
async fn run_attempt(group: &Group, log: &LogReader) -> Result<(), Failure> {
    let (mut answer, mut phase): (Option<TransferAnswer>, _) = (None, MovePhase::Copying);
    let mut held_links: Option<Paused> = None;
    loop {
        if held_links.is_none()
            && let Some(vhost) = group.node.core().inspect(Core::vhost_about_to_pause).await.flatten()
        {
            held_links = Some(group.link_gate().pause(Reason::Move(vhost)).await);
        }
        let outgoing = match group.node.core().ask(|reply| ControlEvent::AdvanceTransfer(answer.take(), reply)).await {
            Ok(Some(outgoing)) => outgoing,
            Ok(None) => {
                let problem = move_status(group).await.and_then(|status| status.problem);
                return problem.map_or(Ok(()), |reason| Err(Failure { reason, phase }));
            }
            Err(error) => return Err(Failure { reason: error.to_string(), phase }),
        };
        let (ticket, vhost, to) =
            (outgoing.ticket, outgoing.vhost.to_text().into_owned(), outgoing.to.to_text().into_owned());
        match outgoing.step {
            TransferStep::Begin => {
                tracing::info!(?vhost, ?to, generation = ticket.generation, "copying a virtual host to another set")
            }
            TransferStep::Activate => phase = MovePhase::Sealed,
            _ if outgoing.is_paused => phase = MovePhase::Paused,
            _ => {}
        }
        let begun: Option<ShortStr> = (outgoing.step == TransferStep::Begin).then(|| outgoing.vhost.clone());
        let mut outcome = send_step(group, log, outgoing, &to).await;
        // Not before, because beginning deletes the copy of an earlier attempt.
        if let Some(vhost) = begun.filter(|_| outcome.is_ok()) {
            outcome = group.check_room(&vhost, &to).await;
        }
        if phase == MovePhase::Sealed && outcome.is_ok() {
            tracing::info!(?vhost, ?to, "moved a virtual host");
        }
        answer = Some((ticket, outcome));
    }
}

async fn send_step(group: &Group, log: &LogReader, outgoing: OutgoingTransfer, to: &str) -> Result<(), String> {
    let from = group.own_set().and_then(|name| ShortStr::try_from(name).ok());
    let mut step = TransferReader::new(outgoing, from.ok_or("this broker runs without --group-set")?);
    loop {
        let (mut reader, target) = (log.clone(), to.to_owned());
        let read = move || {
            let request = step.next_request(&mut reader).map(|request| request.map(|it| to_wire(it, target)));
            (step, request)
        };
        let (rest, request) = tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?;
        let Some(request) = request.map_err(|error| format!("cannot read the log: {error}"))? else { return Ok(()) };
        let call = |channel| async { TransfersClient::new(channel).transfer(request).await };
        group.call(to, call).await.map_err(|status| status.message().to_owned())?;
        step = rest;
    }
}

pub(crate) struct TransferService(Arc<Group>);

impl TransferService {
    pub(crate) fn server(group: Arc<Group>) -> TransfersServer<Self> {
        TransfersServer::new(Self(group)).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }
}

#[tonic::async_trait]
impl Transfers for TransferService {
    async fn transfer(&self, request: Request<wire::TransferRequest>) -> Result<Response<wire::TransferReply>, Status> {
        let (Self(group), request) = (self, request.into_inner());
        let own = group.own_set().filter(|own| *own == request.to);
        let own =
            own.ok_or_else(|| Status::failed_precondition(format!("this broker is not in set {:?}", request.to)))?;
        let request = Box::new(from_wire(request)?);
        let is_begin = matches!(request.step, TransferStep::Begin);
        let _catalog = if is_begin { Some(group.lock_catalog().await) } else { None };
        if !group.await_view().await {
            return Err(Status::aborted(format!("set '{own}' is starting")));
        }
        if is_begin {
            let (vhost, outside) = (request.vhost.clone(), || Status::aborted(format!("set '{own}' is joining; wait")));
            let placement = group.node.inspect(move |core| core.placement(&vhost).cloned()).await?;
            let state = group.state().await?.ok_or_else(outside)?;
            state.check_arrival(placement.as_ref(), &request.from.to_text()).map_err(Status::aborted)?;
        }
        group
            .node
            .core()
            .ask(|reply| ControlEvent::ReceiveTransfer(request, reply))
            .await
            .map_err(|error| Status::aborted(error.to_string()))?;
        Ok(Response::new(wire::TransferReply {}))
    }
}

fn to_wire(TransferRequest { vhost, from, generation, step }: TransferRequest, to: String) -> wire::TransferRequest {
    let (vhost, from) = (vhost.as_bytes().to_vec().into(), from.to_text().into_owned());
    let mut request = wire::TransferRequest { vhost, from, to, generation, ..Default::default() };
    let mut arena = BytesMut::new();
    let encode = |TransferRecord { index, expires_ms, record }| {
        record.encode_meta(&mut arena);
        wire::TransferRecord {
            index: index.0,
            expires_ms,
            meta: arena.split().freeze(),
            body: record.body().to_contiguous(),
        }
    };
    let kind = match step {
        TransferStep::Begin => TransferKind::Begin,
        TransferStep::Records(records) => {
            request.records = records.into_iter().map(encode).collect();
            TransferKind::Records
        }
        TransferStep::Finish(counts) => {
            request.counts = counts
                .into_iter()
                .map(|(queue, messages)| wire::TransferCount { queue: queue.0.0, messages })
                .collect();
            TransferKind::Finish
        }
        TransferStep::Activate => TransferKind::Activate,
    };
    request.set_kind(kind);
    request
}

fn from_wire(request: wire::TransferRequest) -> Result<TransferRequest, Status> {
    let decode = |wire::TransferRecord { index, expires_ms, meta, body }| {
        if meta.len() > MAX_RECORD_META_BYTES || body.len() > MAX_BODY_BYTES {
            return Err(Status::invalid_argument("a record is too large for the log"));
        }
        let record = Record::decode(meta, Body::new(body));
        let record =
            record.map_err(|error| Status::aborted(format!("{error}; upgrade the target before the source")))?;
        Ok(TransferRecord { index: Index(index), expires_ms, record })
    };
    let step = match request.kind() {
        TransferKind::Begin => TransferStep::Begin,
        TransferKind::Records => {
            TransferStep::Records(request.records.into_iter().map(decode).collect::<Result<_, Status>>()?)
        }
        TransferKind::Finish => {
            TransferStep::Finish(request.counts.iter().map(|it| (QueueId(Index(it.queue)), it.messages)).collect())
        }
        TransferKind::Activate => TransferStep::Activate,
        TransferKind::Unspecified => return Err(Status::invalid_argument("the kind of step is unknown")),
    };
    let names = ShortStr::new(request.vhost).zip(ShortStr::try_from(request.from.as_str()).ok());
    let (vhost, from) = names.ok_or_else(|| Status::invalid_argument("a name is longer than 255 bytes"))?;
    Ok(TransferRequest { vhost, from, generation: request.generation, step })
}
