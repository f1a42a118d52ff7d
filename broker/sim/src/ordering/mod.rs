//! The workload of delayed retry and ordering keys, which is added to a scenario.
//!
//! Each `worker` publishes to one queue of each mode, and consumes from both. `watch` reads the queues after every committed
//! record, and `ledger` compares each delivery with them. `witnesses` decides whether a wrong delivery went to a live session.

mod ledger;
mod watch;
mod witnesses;
mod worker;

use rand::Rng;
use rand::rngs::StdRng;
use tokio::sync::oneshot;
use understudy_core::AdminCommand;
use understudy_node::ControlEvent;
use understudy_record::{Index, ShortStr};

use self::ledger::Ledger;
use self::watch::Watch;
use self::worker::Worker;
use crate::extra::{self, Client, ExtraWorkload, Phase};
use crate::world::World;

const WORKERS: u8 = 4;

/// Names the message, because the record of a large one lacks the start of its body.
const ID_HEADER: &str = "keyed-message";

/// The delay after the first failure. It grows with each further one.
const DELAY_MS: u64 = 150;

/// The failure after so many drops the message.
const DELIVERY_LIMIT: u32 = 3;

type Context = extra::Context<Worker>;

/// An ordering key. The last messages of the serial queue wait behind one of [`STUCK_KEY`].
type Key = u8;

const STUCK_KEY: Key = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Queue {
    Serial,
    Consumer,
}

impl Queue {
    pub(crate) const ALL: [Self; 2] = [Self::Serial, Self::Consumer];

    pub(crate) fn name(self) -> &'static str {
        ["keys-serial", "keys-consumer"][self as usize]
    }

    fn short(self) -> ShortStr {
        ShortStr::from_static(self.name())
    }
}

/// What differs between runs.
struct Settings {
    /// All workers have sessions, never crash and keep their consumers. No key may then change its owner.
    is_steady: bool,
    keys: Key,
    large: f64,
}

pub(crate) struct OrderingWorkload {
    clients: Vec<Client<Worker>>,
    context: Context,
    /// One for each set.
    watches: Vec<Watch>,
}

impl OrderingWorkload {
    pub(crate) fn new(vhost: &'static str, mut rng: StdRng) -> Self {
        let (is_steady, keys): (bool, Key) = (rng.random_bool(0.35), rng.random_range(3..12));
        let settings = Settings { is_steady, keys, large: if rng.random_bool(0.4) { 0.1 } else { 0.0 } };
        let direct: u8 = if is_steady { 0 } else { rng.random_range(0..3) };
        Self {
            clients: (0..WORKERS).map(|worker| Client::new(worker, worker >= direct)).collect(),
            context: Context::new(vhost, settings, Ledger::new(is_steady), rng),
            watches: Vec::new(),
        }
    }

    /// Now and then retries a queue's waiting messages at once.
    fn administer(&mut self, sets: &mut [World]) {
        let cx: &mut Context = &mut self.context;
        let (set, queue) = (cx.rng.random_range(0..sets.len()), Queue::ALL[cx.rng.random_range(0..Queue::ALL.len())]);
        if cx.phase == Phase::Working
            && cx.rng.random_bool(0.004)
            && let Some(primary) = sets[set].primary()
        {
            let messages: Vec<Index> = self.watches[set].choose_retries(queue, &mut cx.ledger);
            let request = AdminCommand::RetryNow { vhost: cx.vhost(), queue: queue.short(), messages };
            sets[set].control(primary, ControlEvent::Administer(vec![request], oneshot::channel().0));
        }
    }
}

impl ExtraWorkload for OrderingWorkload {
    fn step(&mut self, sets: &mut [World]) -> Result<(), String> {
        self.watches.resize_with(sets.len(), Watch::default);
        for (watch, set) in self.watches.iter_mut().zip(sets.iter_mut()) {
            watch.check(set, &self.context.vhost(), &mut self.context.ledger)?;
        }
        self.administer(sets);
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
        self.context.ledger.awaited().or_else(|| self.context.awaited_by(&self.clients))
    }
}
