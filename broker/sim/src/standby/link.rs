//! The standby's connection to one process of the cluster. Each direction keeps its order, and has a delay of its own.

use std::collections::VecDeque;
use std::time::Duration;

use rand::Rng;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};
use understudy_node::{BacklogReply, BacklogRequest, Event, FollowerEvent, ObserverEvent, ToPrimary, UpstreamEvent};
use understudy_replication::{Backlog, PrimaryMessage, Resume, StreamId};

use super::Standby;
use crate::network::Place;
use crate::report::Situation;
use crate::world::{ForProcess, Happening, World};

pub(super) struct Link {
    /// The standby's number for it.
    number: u64,
    stream: StreamId,
    source: Place,
    /// Towards the source, and back. They differ, so that a chunk can overtake the records and the other way round.
    up: Duration,
    down: Duration,
    words: mpsc::UnboundedReceiver<ToPrimary>,
    messages: Option<mpsc::UnboundedReceiver<PrimaryMessage>>,
    arriving: VecDeque<(Duration, UpstreamEvent)>,
    fetches: Vec<(BacklogRequest, oneshot::Receiver<Result<BacklogReply, String>>)>,
}

fn closed(reason: &str) -> UpstreamEvent {
    UpstreamEvent::Closed { reset: true, reason: reason.into() }
}

impl World {
    /// Mostly reaches the primary, and sometimes any other replica, which may still take itself for one.
    pub(super) fn dial_source(&mut self, standby: &mut Standby, number: u64) {
        let any = self.rng.random_range(0..self.machines.len());
        let machine = self.primary().filter(|_| self.rng.random_bool(0.8)).unwrap_or(any);
        let Some(process) = self.machines[machine].process.as_ref().map(|process| process.key) else {
            return standby.handle(self.schedule.now, Event::Upstream(number, closed("not reached")));
        };
        let (sender, words) = mpsc::unbounded_channel();
        let (up, down) = (self.span(1..60), self.span(1..60));
        standby.link = Some(Link {
            number,
            stream: StreamId(self.network.number()),
            source: Place { machine, process },
            up,
            down,
            words,
            messages: None,
            arriving: [(self.schedule.now + up + down, UpstreamEvent::Connected(sender))].into(),
            fetches: Vec::new(),
        });
    }

    pub(super) fn hang_up_source(&mut self, standby: &mut Standby) {
        if let Some(link) = standby.link.take() {
            self.send_to_source(&link, FollowerEvent::Closed);
        }
    }

    /// Half of the time, the source does not learn of it.
    pub(super) fn break_standby_link(&mut self, standby: &mut Standby) {
        let Some(link) = standby.link.take() else { return };
        if self.rng.random_bool(0.5) {
            self.send_to_source(&link, FollowerEvent::Closed);
        }
        standby.handle(self.schedule.now, Event::Upstream(link.number, closed("the link broke")));
    }

    pub(super) fn send_for_standby(&mut self, standby: &mut Standby) {
        let Some(link) = &mut standby.link else { return };
        while let Ok(word) = link.words.try_recv() {
            let event = match word {
                ToPrimary::Hello(hello, _) => {
                    let (sender, messages) = mpsc::unbounded_channel();
                    link.messages = Some(messages);
                    ObserverEvent::Hello(hello, standby.filter.clone().map(Box::new), sender)
                }
                ToPrimary::Acknowledge(ack, _) => ObserverEvent::Acknowledge(ack),
                ToPrimary::CaughtUp(floor) => ObserverEvent::CaughtUp(floor),
                ToPrimary::Leaving(reason, _) => ObserverEvent::Leaving(reason),
                ToPrimary::Fetch { epoch, sync_id, queues } => {
                    for (queue, from) in queues {
                        self.fetch_from_source(link, BacklogRequest { epoch, sync_id, queue, from });
                    }
                    continue;
                }
            };
            self.send_to_source(link, FollowerEvent::Observer(event));
        }
    }

    pub(super) fn receive_for_standby(&mut self, standby: &mut Standby) {
        let now = self.schedule.now;
        let Some(link) = &mut standby.link else { return };
        while let Some(messages) = &mut link.messages {
            let event = match messages.try_recv() {
                Ok(message) => UpstreamEvent::Message(message),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => {
                    link.messages = None;
                    closed("the stream ended")
                }
            };
            if let UpstreamEvent::Message(PrimaryMessage::Welcome(welcome)) = &event {
                match welcome.resume {
                    Resume::After(_) => self.counts.situations.note(Situation::StandbyResumed),
                    Resume::SameBase(_) => self.counts.situations.note(Situation::StandbySnapshotResumed),
                    Resume::Base => {}
                }
            }
            link.arriving.push_back((now + link.down, event));
        }
        let mut events = Vec::new();
        for (request, mut answer) in std::mem::take(&mut link.fetches) {
            let BacklogRequest { sync_id, queue, from, .. } = request;
            match answer.try_recv() {
                Ok(Ok(BacklogReply { as_of, frames, messages, bytes, next, done })) => {
                    let backlog = Backlog { sync_id, queue, as_of, frames, messages, bytes, from, next, done };
                    events.push(UpstreamEvent::Backlog(backlog, oneshot::channel().0));
                    if !done {
                        self.fetch_from_source(link, BacklogRequest { from: next, ..request });
                    }
                }
                Err(oneshot::error::TryRecvError::Empty) => link.fetches.push((request, answer)),
                Ok(Err(_)) | Err(oneshot::error::TryRecvError::Closed) => events.push(closed("a fetch failed")),
            }
        }
        events.extend(std::iter::from_fn(|| link.arriving.pop_front_if(|(at, _)| *at <= now)).map(|(_, event)| event));
        let number = link.number;
        events.into_iter().for_each(|event| standby.handle(now, Event::Upstream(number, event)));
    }

    fn fetch_from_source(&mut self, link: &mut Link, request: BacklogRequest) {
        let (reply, answer) = oneshot::channel();
        link.fetches.push((request, answer));
        match self.uses_donors() {
            true => self.fetch_from_donor(link.source, request, reply, link.up),
            false => self.send_to_source(link, FollowerEvent::Backlog { request, reply }),
        }
    }

    fn send_to_source(&mut self, link: &Link, event: FollowerEvent) {
        let event = Box::new(Event::Follower(link.stream, event));
        self.schedule.after(link.up, Happening::To(link.source, ForProcess::Event(event)));
    }
}
