//! The stream workload, which is added to a scenario. It has nothing to do with the replication streams in `streams`.
//!
//! Every message enters all three [`Stream`]s at once, so an offset names the same message in each. The stream without retention
//! therefore shows what the others must have held. `publisher` and `reader` are the applications.
//! `watch` checks the state after every committed record, and `ledger` checks what the applications have seen.

mod application;
mod ledger;
mod publisher;
mod reader;
mod watch;

use std::ops::Range;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use understudy_record::ShortStr;

use self::application::{Role, StreamApplication};
use self::ledger::Ledger;
pub(crate) use self::watch::StreamWatch;
use crate::extra::{self, Client, ExtraWorkload, Phase};
use crate::world::World;

const EXCHANGE: &str = "streams";
const MAX_BYTES: u32 = 3000;
const MAX_AGE: Duration = Duration::from_secs(1);

/// The publishers pause this long once, so that faults and moves meet a stream that retention has emptied.
const PAUSE: Duration = Duration::from_millis(2500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stream {
    Unlimited,
    BySize,
    ByAge,
}

impl Stream {
    pub(crate) const ALL: [Self; 3] = [Self::Unlimited, Self::BySize, Self::ByAge];

    pub(crate) fn name(self) -> &'static str {
        ["stream-unlimited", "stream-by-size", "stream-by-age"][self as usize]
    }

    fn queue(self) -> ShortStr {
        ShortStr::from_static(self.name())
    }
}

type Context = extra::Context<StreamApplication>;

pub(crate) struct StreamWorkload {
    clients: Vec<Client<StreamApplication>>,
    context: Context,
}

struct Settings {
    pause: Range<Duration>,
    chunk_bytes: [i32; 3],
    large_share: f64,
    /// In this step, all publishers with confirms send several messages, which the primary gets in one turn.
    is_burst: bool,
}

impl StreamWorkload {
    pub(crate) fn new(vhost: &'static str, mut rng: StdRng) -> Self {
        let mut roles = [false, false, true].map(|transactional| Role::Publisher { transactional }).to_vec();
        roles.extend(Stream::ALL.map(Role::Reader));
        roles.extend([Stream::Unlimited, Stream::Unlimited, Stream::BySize].map(Role::NamedReader));
        let clients = roles.into_iter().map(|role| Client::new(role, rng.random_bool(0.8))).collect();
        let pause = Duration::from_millis(rng.random_range(1500..4000));
        let settings = Settings {
            pause: pause..pause + PAUSE,
            chunk_bytes: Stream::ALL.map(|_| rng.random_range(300..1500)),
            large_share: if rng.random_bool(0.5) { 0.08 } else { 0.0 },
            is_burst: false,
        };
        Self { clients, context: Context::new(vhost, settings, Ledger::new(&mut rng), rng) }
    }
}

impl ExtraWorkload for StreamWorkload {
    fn step(&mut self, sets: &mut [World]) -> Result<(), String> {
        let Self { clients, context } = self;
        // A deleter that reconnects declares the streams again.
        if context.phase != Phase::Deleting {
            sets.iter_mut().try_for_each(|set| set.check_streams(&mut context.ledger))?;
        }
        context.settings.is_burst = context.rng.random_bool(0.02);
        context.step(clients, sets)?;
        if !matches!(self.context.phase, Phase::Finishing | Phase::Reading) || self.awaited().is_some() {
            return Ok(());
        }
        if self.context.phase == Phase::Finishing {
            self.context.phase = Phase::Reading;
            self.clients.extend(Stream::ALL.map(|stream| Client::new(Role::Reader(stream), false)));
            return Ok(());
        }
        self.context.phase = Phase::Checked;
        self.context.ledger.check_at_rest(&mut sets[0].counts.situations)
    }

    fn finish(&mut self) {
        self.context.phase = self.context.phase.max(Phase::Finishing);
    }

    fn is_checked(&self) -> bool {
        self.context.phase >= Phase::Checked
    }

    /// Deletes the streams once they are checked, while they still have readers.
    fn delete(&mut self) {
        if self.context.phase == Phase::Checked {
            self.context.phase = Phase::Deleting;
            self.clients.push(Client::new(Role::Deleter, false));
        }
    }

    fn awaited(&self) -> Option<String> {
        self.context.ledger.awaited_retention().or_else(|| self.context.awaited_by(&self.clients))
    }
}
