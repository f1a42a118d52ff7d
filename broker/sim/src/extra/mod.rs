//! What the workloads of [`Extra`] share. A run adds at most one of them to its scenario.
//!
//! `client` connects their applications, and `reference` shows them the state after every committed record.

mod client;
mod reference;

use std::time::Duration;

use rand::rngs::StdRng;
use understudy_protocol::{FieldTable, Method, exchange, queue};
use understudy_record::ShortStr;
use understudy_session::Request;

pub(crate) use self::client::{Application, Client, Source};
pub(crate) use self::reference::{Origin, Reference, has_committed_state, id_in_header, served_queue};
use crate::bit_rot::BitRot;
use crate::branches::BranchWorkload;
use crate::memory_limit::MemoryLimit;
use crate::ordering::OrderingWorkload;
use crate::report::Situation;
use crate::scenario::Scenario;
use crate::slow_replicas::SlowReplicas;
use crate::small_volumes::SmallVolumes;
use crate::stream_queues::StreamWorkload;
use crate::world::{Happening, World};

/// A workload for one of its [scenarios](Self::scenarios).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extra {
    Streams,
    /// The branches of distributed transactions.
    Xa,
    /// A small memory allowance, for the standard clients.
    Memory,
    /// Flipped bits on all replicas.
    BitRot,
    /// Volumes that the standard clients fill.
    SmallVolumes,
    /// A backup or a primary that is much slower than the others.
    SlowReplicas,
    /// Delayed retry and ordering keys.
    Ordering,
}

impl Extra {
    pub const ALL: &[Self] =
        &[Self::Streams, Self::Xa, Self::Memory, Self::BitRot, Self::SmallVolumes, Self::SlowReplicas, Self::Ordering];

    /// The scenarios that support it.
    pub fn scenarios(self) -> &'static [Scenario] {
        match self {
            Self::Streams | Self::Xa | Self::Ordering => Scenario::WITH_EXTRAS,
            Self::Memory | Self::BitRot => &[Scenario::Standard, Scenario::Elections],
            Self::SmallVolumes | Self::SlowReplicas => &[Scenario::Standard],
        }
    }

    /// The command-line flag that selects it.
    pub fn flag(self) -> &'static str {
        ["--streams", "--xa", "--memory", "--bit-rot", "--small-volumes", "--slow-replicas", "--ordering"]
            [self as usize]
    }

    pub(crate) fn start(self, vhost: &'static str, rng: StdRng) -> Box<dyn ExtraWorkload> {
        match self {
            Self::Streams => Box::new(StreamWorkload::new(vhost, rng)),
            Self::Xa => Box::new(BranchWorkload::new(vhost, rng)),
            Self::Memory => Box::new(MemoryLimit::new(rng)),
            Self::BitRot => Box::new(BitRot::new(rng)),
            Self::SmallVolumes => Box::new(SmallVolumes::new(rng)),
            Self::SlowReplicas => Box::new(SlowReplicas::new(rng)),
            Self::Ordering => Box::new(OrderingWorkload::new(vhost, rng)),
        }
    }
}

pub(crate) trait ExtraWorkload {
    /// `sets` are the clusters that can own the virtual host.
    fn step(&mut self, sets: &mut [World]) -> Result<(), String>;

    /// Stops publishing. The final checks run as soon as nothing is [awaited](Self::awaited).
    fn finish(&mut self);

    fn is_checked(&self) -> bool;

    /// Removes the messages that remain after the final checks.
    fn delete(&mut self) {}

    /// What keeps the current phase from ending.
    fn awaited(&self) -> Option<String>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Working,
    /// The applications publish nothing more, and wait for their answers.
    Finishing,
    /// All readers catch up, and new ones read each stream from its start.
    Reading,
    Checked,
    Deleting,
}

/// What the applications of a workload share.
pub(crate) struct Context<A: Application> {
    vhost: &'static str,
    numbers: u64,
    pub(crate) rng: StdRng,
    pub(crate) now: Duration,
    pub(crate) phase: Phase,
    pub(crate) settings: A::Settings,
    pub(crate) ledger: A::Ledger,
    /// Of the application that is taking its step.
    pub(crate) requests: Vec<Request>,
    pub(crate) situations: Vec<Situation>,
}

impl<A: Application> Context<A> {
    pub(crate) fn new(vhost: &'static str, settings: A::Settings, ledger: A::Ledger, rng: StdRng) -> Self {
        let (now, phase) = (Duration::ZERO, Phase::Working);
        Self { vhost, numbers: 0, rng, now, phase, settings, ledger, requests: Vec::new(), situations: Vec::new() }
    }

    pub(crate) fn step(&mut self, clients: &mut [Client<A>], sets: &mut [World]) -> Result<(), String> {
        self.now = sets[0].schedule.now;
        for client in clients {
            client.step(sets, self).map_err(|why| format!("{client}: {why}"))?;
        }
        self.situations.drain(..).for_each(|situation| sets[0].counts.situations.note(situation));
        Ok(())
    }

    pub(crate) fn awaited_by(&self, clients: &[Client<A>]) -> Option<String> {
        clients.iter().find_map(|client| Some(format!("{client} awaits {}", client.awaited(self)?)))
    }

    pub(crate) fn vhost(&self) -> ShortStr {
        ShortStr::from_static(self.vhost)
    }

    pub(crate) fn new_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(crate) fn send(&mut self, method: impl Into<Method>) {
        self.requests.push(Request::Method(method.into()));
    }

    pub(crate) fn declare_queue(&mut self, queue: ShortStr, arguments: FieldTable) {
        self.send(queue::Declare { queue, durable: true, arguments, ..Default::default() });
    }

    pub(crate) fn declare_fanout(&mut self, name: &'static str, queues: impl IntoIterator<Item = ShortStr>) {
        let [exchange, kind] = [name, "fanout"].map(ShortStr::from_static);
        self.send(exchange::Declare { exchange: exchange.clone(), kind, durable: true, ..Default::default() });
        for queue in queues {
            self.send(queue::Bind { queue, exchange: exchange.clone(), ..Default::default() });
        }
    }
}

impl World {
    /// For a single cluster. A group steps its workload itself.
    pub(crate) fn extra_step(&mut self) -> Result<(), String> {
        let Some(mut workload) = self.extra.take() else { return Ok(()) };
        let pause = self.span(1..12);
        self.schedule.after(pause, Happening::Extra);
        let outcome = workload.step(std::slice::from_mut(self));
        self.extra = Some(workload);
        outcome
    }
}
