//! Carries the steps of moves between the sets. The virtual hosts have queues but no messages, so no step reads the log.

use rand::Rng;
use rand::rngs::StdRng;
use understudy_core::{OutgoingTransfer, TransferAnswer, TransferItem, TransferRequest, TransferStep, TransferTicket};

use super::set::Set;
use crate::group::tasks::Tasks;
use crate::group::{SETS, check_arrival, name, set_named};

/// The state of one set's outgoing move. A step and its answer each wait for a commit.
#[derive(Default)]
pub(super) enum Move {
    #[default]
    Idle,
    Sending {
        source: (u64, usize),
        outgoing: Box<OutgoingTransfer>,
    },
    Answering {
        source: (u64, usize),
        to: usize,
        target: (u64, usize),
        ticket: TransferTicket,
    },
}

impl Move {
    pub(super) fn step(self, from: usize, sets: &mut [Set], tasks: &Tasks, rng: &mut StdRng) -> Self {
        let (Self::Sending { source, .. } | Self::Answering { source, .. }) = self else {
            let is_due = tasks.broker(from).is_some_and(|broker| broker.has_view()) && rng.random_bool(0.2);
            return if is_due { Self::advance(&mut sets[from], None) } else { self };
        };
        match sets[from].has_committed(source) {
            None => return Self::Idle,
            Some(is_committed) if !is_committed || rng.random_bool(0.5) => return self,
            Some(_) => {}
        }
        let answer = match self {
            Self::Sending { outgoing, .. } => {
                let (ticket, to) = (outgoing.ticket, set_named(outgoing.to.as_bytes()).unwrap_or(from));
                match deliver(*outgoing, from, to, sets, tasks) {
                    Ok(()) => return Self::Answering { source, to, target: sets[to].position(), ticket },
                    Err(reason) => (ticket, Err(reason)),
                }
            }
            Self::Answering { to, target, ticket, .. } => match sets[to].has_committed(target) {
                Some(false) => return self,
                Some(true) if tasks.connects(from, to) => (ticket, Ok(())),
                _ => (ticket, Err("the target does not answer".to_owned())),
            },
            Self::Idle => return self,
        };
        Self::advance(&mut sets[from], Some(answer))
    }

    fn advance(set: &mut Set, answer: Option<TransferAnswer>) -> Self {
        let outgoing = set.on_core(|core, out| core.advance_transfer(answer, out)).flatten();
        outgoing.map_or(Self::Idle, |outgoing| Self::Sending { source: set.position(), outgoing: Box::new(outgoing) })
    }
}

fn deliver(outgoing: OutgoingTransfer, from: usize, to: usize, sets: &mut [Set], tasks: &Tasks) -> Result<(), String> {
    let record = |item| if let TransferItem::Record(record) = item { Some(*record) } else { None };
    let step = match outgoing.step {
        TransferStep::Begin => TransferStep::Begin,
        TransferStep::Records(items) => TransferStep::Records(items.into_iter().filter_map(record).collect()),
        TransferStep::Finish(counts) => TransferStep::Finish(counts),
        TransferStep::Activate => TransferStep::Activate,
    };
    let request =
        TransferRequest { vhost: outgoing.vhost, from: name(SETS[from]), generation: outgoing.ticket.generation, step };
    let is_reachable = tasks.connects(from, to) && tasks.broker(to).is_some_and(|broker| broker.has_view());
    let received = is_reachable.then(|| {
        sets[to].on_core(|core, out| check_arrival(core, &request).and_then(|()| core.receive_transfer(request, out)))
    });
    received.flatten().unwrap_or_else(|| Err("the target does not answer".to_owned()))
}
