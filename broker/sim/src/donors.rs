//! `--snapshot-source=backup`, in two of three runs of the `standby` scenario: the primary plans a chunk, a backup reads it, and
//! the primary sends it after any failure. Resyncing backups and the standby both fetch in this way.
//!
//! There is no check here. The scrub and the comparison of states at the end find a wrong snapshot.

use std::time::Duration;

use rand::Rng;
use rand::seq::IndexedRandom;
use tokio::sync::oneshot::{self, error::TryRecvError};
use understudy_node::{BacklogReply, BacklogRequest, BacklogSender, ChunkPlans, Event, FollowerEvent};
use understudy_replication::StreamId;

use crate::network::Place;
use crate::report::Situation;
use crate::scenario::Scenario;
use crate::world::{ForProcess, Happening, World};

/// A frozen primary or donor is given up after this time.
const TIMEOUT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(1);

/// The fetch of one chunk.
#[derive(Debug)]
pub(crate) struct DonorFetch {
    primary: Place,
    request: BacklogRequest,
    reply: BacklogSender,
    deadline: Duration,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Planning(oneshot::Receiver<Result<ChunkPlans, String>>),
    Reading(oneshot::Receiver<Result<BacklogReply, String>>),
}

impl World {
    pub(crate) fn uses_donors(&self) -> bool {
        self.plan.scenario == Scenario::Standby && !self.seed.is_multiple_of(3)
    }

    /// The request reaches the primary after `delay`.
    pub(crate) fn fetch_from_donor(
        &mut self,
        primary: Place,
        request: BacklogRequest,
        reply: BacklogSender,
        delay: Duration,
    ) {
        let (plan, planned) = oneshot::channel();
        self.send_fetch_event(primary, delay, FollowerEvent::PlanBacklogs(vec![request], plan));
        let deadline = self.schedule.now + delay + TIMEOUT;
        let fetch = DonorFetch { primary, request, reply, deadline, stage: Stage::Planning(planned) };
        self.schedule.after(delay + POLL, Happening::Donor(Box::new(fetch)));
    }

    pub(crate) fn poll_donor(&mut self, mut fetch: Box<DonorFetch>) {
        let is_pending = match &mut fetch.stage {
            Stage::Planning(planned) => match planned.try_recv() {
                Ok(Ok(plans)) => self.ask_donor(plans).map(|stage| fetch.stage = stage).is_some(),
                outcome => matches!(outcome, Err(TryRecvError::Empty)),
            },
            Stage::Reading(read) => match read.try_recv() {
                Ok(Ok(chunk)) => {
                    if !chunk.frames.is_empty() {
                        self.counts.situations.note(Situation::DonorChunk);
                    }
                    _ = fetch.reply.send(Ok(chunk));
                    return;
                }
                outcome => matches!(outcome, Err(TryRecvError::Empty)),
            },
        };
        if is_pending && self.schedule.now < fetch.deadline {
            return self.schedule.after(POLL, Happening::Donor(fetch));
        }
        if let Stage::Reading(_) = fetch.stage {
            self.counts.situations.note(Situation::DonorFailed);
        }
        let (DonorFetch { primary, request, reply, .. }, delay) = (*fetch, self.delay());
        self.send_fetch_event(primary, delay, FollowerEvent::Backlog { request, reply });
    }

    /// Some plans arrive late, when the donor may have compacted its log, restarted or followed another primary.
    fn ask_donor(&mut self, mut plans: ChunkPlans) -> Option<Stage> {
        let donor = plans.donors.choose(&mut self.rng)?.clone();
        let machine = self.place_of(&donor.name)?;
        let place = Place { machine, process: self.machines[machine].process.as_ref()?.key };
        let delay = if self.rng.random_bool(0.05) { self.span(10..800) } else { self.delay() };
        let (reply, read) = oneshot::channel();
        if self.rng.random_bool(0.03) {
            // The connection to the donor breaks, which drops the reply.
            return Some(Stage::Reading(read));
        }
        let (chunks, accepted) = (vec![(plans.chunks.pop()?, reply)], oneshot::channel().0);
        self.send_fetch_event(place, delay, FollowerEvent::ReadPlanned { donor, chunks, accepted });
        Some(Stage::Reading(read))
    }

    fn send_fetch_event(&mut self, to: Place, delay: Duration, event: FollowerEvent) {
        let event = Box::new(Event::Follower(StreamId(0), event));
        self.schedule.after(delay, Happening::To(to, ForProcess::Event(event)));
    }
}
