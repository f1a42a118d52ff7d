//! The workload of XA branches, which is added to a scenario.
//!
//! Each `worker` publishes and consumes only in branches, and is its own transaction manager. `watch` reads the queues and the
//! table of branches after every committed record. `ledger` requires a cause for each change, and compares the answers with them.

mod ledger;
mod watch;
mod worker;

use rand::Rng;
use rand::rngs::StdRng;
use tokio::sync::oneshot::{self, error::TryRecvError};
use understudy_core::AdminCommand;
use understudy_node::{AdminOutcomes, ControlEvent};
use understudy_record::ShortStr;
use understudy_record::branch::Xid;

use self::ledger::Ledger;
use self::watch::Watch;
use self::worker::Worker;
use crate::extra::{self, Client, ExtraWorkload, Phase};
use crate::ledger::MessageId;
use crate::world::World;

const WORKERS: u8 = 3;

/// Names the message, because the record of a large one lacks the start of its body.
const ID_HEADER: &str = "xa-message";

type Context = extra::Context<Worker>;

/// A message in one queue.
type Entry = (MessageId, Queue);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Queue {
    Plain,
    Expiring,
    Purged,
    /// Takes the dead letters of the first two.
    Dead,
}

impl Queue {
    pub(crate) const ALL: [Self; 4] = [Self::Plain, Self::Expiring, Self::Purged, Self::Dead];

    pub(crate) fn name(self) -> &'static str {
        ["xa-plain", "xa-expiring", "xa-purged", "xa-dead"][self as usize]
    }

    fn short(self) -> ShortStr {
        ShortStr::from_static(self.name())
    }

    fn dead_letters(self) -> bool {
        matches!(self, Self::Plain | Self::Expiring)
    }
}

/// Probabilities that differ between runs. Slow branches block moves, and a crashed worker's session holds the queues.
struct Settings {
    large: f64,
    slow: f64,
    crash: f64,
}

pub(crate) struct BranchWorkload {
    clients: Vec<Client<Worker>>,
    context: Context,
    /// One for each set.
    watches: Vec<Watch>,
    /// The administrator's unanswered decision.
    resolution: Option<(Xid, oneshot::Receiver<Result<AdminOutcomes, String>>)>,
}

impl BranchWorkload {
    pub(crate) fn new(vhost: &'static str, mut rng: StdRng) -> Self {
        let mut mostly = |share: f64| if rng.random_bool(0.6) { share } else { 0.0 };
        let settings = Settings { large: mostly(0.2), slow: mostly(0.05), crash: mostly(0.002) };
        Self {
            clients: (0..WORKERS).map(|worker| Client::new(worker, true)).collect(),
            context: Context::new(vhost, settings, Ledger::default(), rng),
            watches: Vec::new(),
            resolution: None,
        }
    }

    /// Now and then decides a branch heuristically, on any set and in a race with its worker.
    fn administer(&mut self, sets: &mut [World]) -> Result<(), String> {
        let cx = &mut self.context;
        if let Some((xid, answer)) = &mut self.resolution {
            match answer.try_recv() {
                Err(TryRecvError::Empty) => return Ok(()),
                Ok(Ok(outcomes)) if outcomes.iter().all(Result::is_ok) => cx.ledger.check_resolved(xid)?,
                _ => {}
            }
            self.resolution = None;
        }
        let set = cx.rng.random_range(0..sets.len());
        if cx.phase == Phase::Working
            && cx.rng.random_bool(0.008)
            && let Some(primary) = sets[set].primary()
            && let Some((xid, decision)) = cx.ledger.choose_heuristic(&mut cx.rng)
        {
            let (vhost, user, decision) = (cx.vhost(), ShortStr::EMPTY, Some(decision));
            let request = AdminCommand::ResolveBranch { vhost, user, xid: xid.clone(), decision };
            let (reply, answer) = oneshot::channel();
            sets[set].control(primary, ControlEvent::Administer(vec![request], reply));
            self.resolution = Some((xid, answer));
        }
        Ok(())
    }
}

impl ExtraWorkload for BranchWorkload {
    fn step(&mut self, sets: &mut [World]) -> Result<(), String> {
        self.watches.resize_with(sets.len(), Watch::default);
        for (watch, set) in self.watches.iter_mut().zip(sets.iter_mut()) {
            watch.check(set, &self.context.vhost(), &mut self.context.ledger)?;
        }
        self.administer(sets)?;
        self.context.situations.extend(self.context.ledger.take_situations());
        self.context.step(&mut self.clients, sets)?;
        if self.context.phase == Phase::Finishing && self.awaited().is_none() {
            self.context.phase = Phase::Checked;
        }
        Ok(())
    }

    fn finish(&mut self) {
        self.context.phase = self.context.phase.max(Phase::Finishing);
    }

    fn is_checked(&self) -> bool {
        self.context.phase >= Phase::Checked
    }

    fn awaited(&self) -> Option<String> {
        self.context.awaited_by(&self.clients).or_else(|| self.context.ledger.awaited())
    }
}
