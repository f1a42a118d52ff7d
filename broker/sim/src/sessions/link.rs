//! The TCP connections between the clients and the brokers. Each direction keeps its order. A link can stall, break after any
//! byte, and end at its two ends at very different times.

use std::time::Duration;

use bytes::Bytes;
use rand::Rng;
use understudy_record::Epoch;

use super::server::Input;
use super::{ClientId, Step};
use crate::network::Place;
use crate::report::Situation;
use crate::world::{ForProcess, Happening, World};

/// The position in the list of all links of a run.
pub(crate) type LinkId = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    ToBroker,
    ToClient,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) client: ClientId,
    pub(super) place: Place,
    /// The epoch that the broker reported when the client chose it.
    pub(super) epoch: Epoch,
    pub(super) opened_at: Duration,
    /// Nothing more is sent, and no end is passed on.
    is_broken: bool,
    ways: [Way; 2],
}

#[derive(Clone, Copy, Debug, Default)]
struct Way {
    /// Nothing arrives before then.
    arrives_at: Duration,
    /// The link breaks after so many more bytes.
    bytes_left: Option<usize>,
}

impl Link {
    pub(super) fn new(client: ClientId, place: Place, epoch: Epoch, opened_at: Duration) -> Self {
        Self { client, place, epoch, opened_at, is_broken: false, ways: [Way::default(); 2] }
    }
}

impl World {
    pub(super) fn transmit(&mut self, id: LinkId, direction: Direction, mut bytes: Bytes) {
        let link = &mut self.sessions.links[id];
        if link.is_broken || bytes.is_empty() {
            return;
        }
        let left = &mut link.ways[direction as usize].bytes_left;
        bytes.truncate(left.unwrap_or(usize::MAX));
        *left = left.map(|left| left - bytes.len());
        let breaks = *left == Some(0);
        let first = if self.rng.random_bool(0.1) { self.rng.random_range(0..=bytes.len()) } else { 0 };
        for piece in [bytes.split_to(first), bytes].into_iter().filter(|piece| !piece.is_empty()) {
            self.pass_on(id, direction, Some(piece), Duration::ZERO);
        }
        if breaks {
            self.break_client_link(id);
        }
    }

    /// One end closes its socket. The other learns of it `after` this time, behind the bytes that are on their way.
    pub(super) fn hang_up(&mut self, id: LinkId, direction: Direction, after: Duration) {
        if !self.sessions.links[id].is_broken {
            self.pass_on(id, direction, None, after);
        }
    }

    /// The link breaks within the next bytes of one direction.
    pub(super) fn plan_cut(&mut self, id: LinkId) {
        let direction = self.rng.random_range(0..2);
        self.sessions.links[id].ways[direction].bytes_left = Some(self.rng.random_range(0..400));
    }

    pub(super) fn stall_link(&mut self, id: LinkId, direction: Direction, span: Duration) {
        let way = &mut self.sessions.links[id].ways[direction as usize];
        way.arrives_at = way.arrives_at.max(self.schedule.now + span);
    }

    /// Each end notices at once or late. The broker may not notice until the clients stop.
    pub(super) fn break_client_link(&mut self, id: LinkId) {
        if std::mem::replace(&mut self.sessions.links[id].is_broken, true) {
            return;
        }
        self.tell(|_| format!("client link {id} breaks"));
        self.counts.situations.note(Situation::LinkCut);
        let after = if self.rng.random_bool(0.7) { Duration::ZERO } else { self.span(0..1_000) };
        self.pass_on(id, Direction::ToClient, None, after);
        match self.rng.random_range(0..10) {
            0..2 if !self.sessions.is_finishing => self.counts.situations.note(Situation::LinkHalfOpen),
            2..5 => {
                let after = self.span(0..3_000);
                self.pass_on(id, Direction::ToBroker, None, after);
            }
            _ => self.pass_on(id, Direction::ToBroker, None, Duration::ZERO),
        }
    }

    /// The brokers notice their broken links at last, as they would by missed heartbeats.
    pub(super) fn end_broken_links(&mut self) {
        let broken = self.sessions.servers.keys().copied().filter(|id| self.sessions.links[*id].is_broken);
        for id in broken.collect::<Vec<_>>() {
            self.pass_on(id, Direction::ToBroker, None, Duration::ZERO);
        }
    }

    /// `None` is the end of the stream.
    fn pass_on(&mut self, id: LinkId, direction: Direction, bytes: Option<Bytes>, after: Duration) {
        let (now, delay) = (self.schedule.now, self.delay());
        let Link { place, ways, .. } = &mut self.sessions.links[id];
        let way = &mut ways[direction as usize];
        way.arrives_at = way.arrives_at.max(now + after + delay);
        let happening = match (direction, bytes) {
            (Direction::ToBroker, bytes) => {
                Happening::To(*place, ForProcess::Link(id, bytes.map_or(Input::End, Input::Bytes)))
            }
            (Direction::ToClient, bytes) => Happening::Session(Step::Receive { link: id, sent_at: now, bytes }),
        };
        self.schedule.at(way.arrives_at, happening);
    }
}
