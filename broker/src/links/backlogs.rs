//! Reads the other sets' fragments for [`Rounds`], which decides what a fragment with busy consumers pulls. One call to each set
//! covers all queues whose round has ended, and needs no link.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::task::JoinHandle;
use tonic::{Request, Response, Status};
use understudy_core::Core;
use understudy_link::{Backlog, Reading, Rounds};
use understudy_proto::fragment_backlogs_client::FragmentBacklogsClient;
use understudy_proto::fragment_backlogs_server::{FragmentBacklogs, FragmentBacklogsServer};
use understudy_proto::{FragmentBacklog, FragmentName, ReadBacklogsReply, ReadBacklogsRequest};
use understudy_record::{QueueId, ShortStr};

use super::Host;

/// The shortest time between two calls to a set.
const INTERVAL: Duration = Duration::from_millis(500);

/// A set that does not answer in this time misses the round.
const TIMEOUT: Duration = Duration::from_secs(2);

/// In one call: about a millisecond of the core thread, and at most 1 MiB.
const MAX_QUEUES: usize = 2000;

/// How long a round continues without consumers. Some workers subscribe again for every message.
const KEEP_UNUSED: Duration = Duration::from_secs(60);

/// A local queue that may receive messages.
pub(super) struct Fragment {
    pub(super) id: QueueId,
    pub(super) vhost: ShortStr,
    pub(super) name: ShortStr,
}

/// The rounds of this set's fragments.
#[derive(Default)]
pub(super) struct Survey {
    queues: BTreeMap<QueueId, Surveyed>,
    asked_at: Duration,
    pending: Option<Pending>,
}

#[derive(Default)]
struct Surveyed {
    rounds: Rounds<ShortStr>,
    used_at: Duration,
    asked_at: Duration,
}

struct Pending {
    /// The queues that were asked for, as they were at that moment.
    own: Vec<(QueueId, Reading)>,
    answers: JoinHandle<Vec<(ShortStr, Vec<FragmentBacklog>)>>,
}

impl Survey {
    /// `used` are the fragments that have consumers. This does not wait for another set.
    pub(super) async fn advance(
        &mut self,
        now: Duration,
        host: &Arc<Host>,
        used: &[(Fragment, Reading)],
        sets: &[ShortStr],
    ) {
        if let Some(Pending { own, answers }) = self.pending.take_if(|pending| pending.answers.is_finished()) {
            self.begin_rounds(now, &own, &answers.await.unwrap_or_default());
        }
        if self.pending.is_some() || now < self.asked_at + INTERVAL {
            return;
        }
        self.asked_at = now;
        let mut due = Vec::new();
        for (fragment, reading) in used {
            let queue = self.queues.entry(fragment.id).or_default();
            queue.used_at = now;
            due.extend(queue.rounds.is_due(now, *reading).then_some((queue.asked_at, fragment, *reading)));
        }
        self.queues.retain(|_, queue| now < queue.used_at + KEEP_UNUSED);
        if due.is_empty() || sets.is_empty() {
            return;
        }
        due.sort_by_key(|(asked_at, ..)| *asked_at);
        due.truncate(MAX_QUEUES);
        let name = |it: &Fragment| FragmentName { vhost: it.vhost.bytes().clone(), name: it.name.bytes().clone() };
        let request = ReadBacklogsRequest { queues: due.iter().map(|(_, fragment, _)| name(fragment)).collect() };
        let calls = Vec::from_iter(sets.iter().map(|set| ask(host.clone(), set.clone(), request.clone())));
        let own = due.iter().map(|(_, fragment, reading)| (fragment.id, *reading)).collect();
        self.pending = Some(Pending { own, answers: tokio::spawn(join_all(calls)) });
    }

    /// See [`Rounds::wanted`].
    pub(super) fn wanted(&self, now: Duration, into: QueueId, from: &ShortStr) -> u64 {
        self.queues.get(&into).map_or(0, |queue| queue.rounds.wanted(now, from))
    }

    pub(super) fn note_pulled(&mut self, into: QueueId, from: &ShortStr, messages: u64) {
        self.queues.get_mut(&into).into_iter().for_each(|queue| queue.rounds.note_pulled(from, messages));
    }

    fn begin_rounds(&mut self, now: Duration, own: &[(QueueId, Reading)], sets: &[(ShortStr, Vec<FragmentBacklog>)]) {
        for (at, (id, reading)) in own.iter().enumerate() {
            let Some(queue) = self.queues.get_mut(id) else { continue };
            let others = sets.iter().filter_map(|(set, backlogs)| {
                let FragmentBacklog { ready, taken, handed_out } = *backlogs.get(at)?;
                Some((set.clone(), Backlog { ready, taken, handed_out }))
            });
            queue.rounds.begin(now, *reading, others.collect());
            queue.asked_at = now;
        }
    }
}

/// The list is empty if the set is down.
async fn ask(host: Arc<Host>, set: ShortStr, request: ReadBacklogsRequest) -> (ShortStr, Vec<FragmentBacklog>) {
    let name = set.to_text().into_owned();
    let call = host.group.call(&name, |channel| async move {
        FragmentBacklogsClient::new(channel).read(request).await.map(|reply| reply.into_inner().backlogs)
    });
    (set, tokio::time::timeout(TIMEOUT, call).await.ok().and_then(Result::ok).unwrap_or_default())
}

pub(crate) struct BacklogService(Arc<Host>);

impl BacklogService {
    pub(crate) fn server(host: Arc<Host>) -> FragmentBacklogsServer<Self> {
        FragmentBacklogsServer::new(Self(host))
    }
}

#[tonic::async_trait]
impl FragmentBacklogs for BacklogService {
    async fn read(&self, request: Request<ReadBacklogsRequest>) -> Result<Response<ReadBacklogsReply>, Status> {
        let (queues, not_primary) = (request.into_inner().queues, "this replica is not serving as the primary");
        if queues.len() > MAX_QUEUES {
            return Err(Status::invalid_argument(format!("ask for at most {MAX_QUEUES} queues at a time")));
        }
        if !self.0.core.is_serving() {
            return Err(Status::unavailable(not_primary));
        }
        let backlogs = self.0.core.inspect(move |core| read_backlogs(core, queues)).await;
        Ok(Response::new(ReadBacklogsReply { backlogs: backlogs.ok_or_else(|| Status::unavailable(not_primary))? }))
    }
}

fn read_backlogs(core: &Core, queues: Vec<FragmentName>) -> Vec<FragmentBacklog> {
    let taken = BTreeMap::from_iter(core.fragment_demands().into_iter().map(|demand| (demand.queue, demand.taken)));
    let read = |vhost: Bytes, name: Bytes| {
        let vhost = ShortStr::new(vhost).filter(|vhost| core.is_spread(vhost))?;
        let figures = core.queue_figures(core.find_queue(&vhost, &ShortStr::new(name)?)?)?;
        let taken = taken.get(&figures.id).copied().unwrap_or(0);
        Some(FragmentBacklog { ready: figures.ready, taken, handed_out: figures.traffic.delivered })
    };
    queues.into_iter().map(|queue| read(queue.vhost, queue.name).unwrap_or_default()).collect()
}
