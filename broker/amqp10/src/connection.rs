//! An open connection. It passes the client's frames and the broker's events to their AMQP 1.0 sessions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use fe2o3_amqp_types::definitions::{AmqpError, ConnectionError};
use fe2o3_amqp_types::performatives::{Begin, Performative};
use understudy_protocol::extension::Answer;
use understudy_protocol::{ChannelId, Delivery, Method};
use understudy_record::Body;
use understudy_session::SessionEvent;

use crate::error::{Error, error, of_reply};
use crate::limits::MAX_SESSIONS;
use crate::session::{Context, Held, Session, StoredBody, Then};

/// Errors that its methods return close the connection.
#[derive(Default)]
pub(crate) struct Connection {
    /// By channel number, which is the same in both directions.
    sessions: BTreeMap<u16, Session>,
    /// Sessions that need [`Session::flush`].
    changed: BTreeSet<u16>,
    /// The sum over all sessions at their last flush.
    held: Held,
    /// The session that took the last piece of a stored payload. Sessions take turns.
    last_served: u16,
}

impl Connection {
    pub(crate) fn held(&self) -> Held {
        self.held
    }

    pub(crate) fn handle_frame(
        &mut self,
        number: u16,
        performative: Performative,
        payload: Bytes,
        cx: &mut Context,
    ) -> Result<(), Error> {
        match (self.session(number), performative) {
            (None, Performative::Begin(_)) if number >= MAX_SESSIONS => Err(error(
                ConnectionError::FramingError,
                format!("channel {number} exceeds the channel-max of {}", MAX_SESSIONS - 1),
            )),
            (None, Performative::Begin(begin @ Begin { remote_channel: None, .. })) => {
                self.sessions.insert(number, Session::begin(number, &begin, cx));
                Ok(())
            }
            (None, _) => Err(error(AmqpError::IllegalState, format!("no session has begun on channel {number}"))),
            (Some(session), performative) => session.handle_frame(performative, payload, cx),
        }
    }

    pub(crate) fn handle_event(&mut self, event: SessionEvent, cx: &mut Context) -> Result<(), Error> {
        match event {
            SessionEvent::Delivery(channel, delivery) => self.handle_delivery(channel, &delivery, None, cx),
            SessionEvent::ChannelOpened(channel) => cx.broker.handle_opened(channel),
            SessionEvent::Method(
                channel,
                method @ (Method::BasicAck(_)
                | Method::BasicNack(_)
                | Method::BasicCancel(_)
                | Method::TxSelectOk(_)
                | Method::TxCommitOk(_)),
            ) => self.owner(channel, cx).into_iter().for_each(|session| session.handle_method(channel, &method, cx)),
            SessionEvent::Method(channel, reply) => cx.jobs.handle_reply(channel, reply),
            SessionEvent::Return(channel, carrier) => match Answer::decode(&carrier) {
                Some(Answer::Drained { consumer_tag, drain }) => {
                    self.owner(channel, cx)
                        .into_iter()
                        .for_each(|session| session.handle_drained(&consumer_tag, drain));
                }
                Some(Answer::Xa(answer)) => {
                    if let Some(session) = self.owner(channel, cx) {
                        session.handle_xa_answer(answer, cx);
                    }
                }
                Some(Answer::RolledBack { code, text }) => {
                    if let Some(session) = self.owner(channel, cx) {
                        session.handle_rolled_back(&of_reply(code, &text), cx);
                    }
                }
                Some(answer) => cx.jobs.handle_answer(channel, answer, &mut cx.broker),
                None => {}
            },
            SessionEvent::ChannelClosed(channel) => cx.broker.handle_closed(channel),
            SessionEvent::ChannelFailed(channel, fault) => {
                let (owner, error) = (self.owner(channel, cx), of_reply(fault.code, &fault.text));
                cx.broker.handle_failed(channel);
                cx.jobs.handle_failure(channel, &error);
                match owner {
                    Some(session) => session.handle_failure(channel, fault.cause, error, cx)?,
                    None => cx.jobs.handle_failed_close(&error),
                }
            }
            event @ (SessionEvent::Blocked { .. } | SessionEvent::Unblocked) => {
                cx.is_blocked = event != SessionEvent::Unblocked;
                self.changed.extend(self.sessions.keys());
                self.sessions.values_mut().for_each(Session::review_links);
            }
            _ => {}
        }
        self.run_jobs(cx);
        Ok(())
    }

    pub(crate) fn handle_delivery(
        &mut self,
        channel: ChannelId,
        delivery: &Delivery,
        stored: Option<StoredBody>,
        cx: &mut Context,
    ) {
        if let Some(session) = self.owner(channel, cx) {
            session.handle_delivery(delivery, stored, cx);
        }
    }

    pub(crate) fn wanted_piece(&self) -> Option<(&StoredBody, usize)> {
        let mut sessions = self.sessions.range(self.last_served + 1..).chain(self.sessions.range(..=self.last_served));
        sessions.find_map(|(_, session)| session.wanted_piece())
    }

    pub(crate) fn add_piece(&mut self, place: (&StoredBody, usize), piece: &Body) {
        if let Some(number) =
            self.sessions.iter_mut().find_map(|(number, it)| it.add_piece(place, piece).then_some(*number))
        {
            self.last_served = number;
            self.changed.insert(number);
        }
    }

    /// Returns whether no job is left.
    pub(crate) fn run_jobs(&mut self, cx: &mut Context) -> bool {
        if cx.jobs.is_empty() {
            return true;
        }
        loop {
            // A job must see the effect of the dispositions before it.
            self.flush(cx);
            let Some(((number, then), report)) = cx.jobs.advance(&mut cx.broker) else { return cx.jobs.is_empty() };
            if let Then::Respond(request) = &then
                && let Some(queue) = request.deleted().filter(|_| report.error.is_none())
            {
                self.changed.extend(self.sessions.keys());
                self.sessions.values_mut().for_each(|session| session.detach_senders(queue, cx));
            }
            if let Some(session) = self.session(number) {
                session.continue_after(then, report, cx);
            }
        }
    }

    /// Sends what the sessions have gathered.
    pub(crate) fn flush(&mut self, cx: &mut Context) {
        for (discharge, state) in std::mem::take(&mut cx.outcomes) {
            if let Some(session) = self.sessions.get(&discharge.session) {
                session.answer_discharge(Some(discharge), state, cx);
            }
        }
        while let Some(number) = self.changed.pop_first() {
            let Some(session) = self.sessions.get_mut(&number) else { continue };
            let before = session.held();
            session.flush(cx);
            self.held.incoming = self.held.incoming - before.incoming + session.held().incoming;
            self.held.outgoing = self.held.outgoing - before.outgoing + session.held().outgoing;
            self.held.parked = self.held.parked - before.parked + session.held().parked;
            if session.has_ended() {
                self.sessions.remove(&number);
            }
        }
    }

    pub(crate) fn return_stranded(&mut self, cx: &mut Context) {
        cx.has_stranded = false;
        self.changed.extend(self.sessions.keys());
        self.sessions.values_mut().for_each(|session| session.return_stranded(cx));
    }

    /// Returns whether it has started a job.
    pub(crate) fn shed_backlog(&mut self, cx: &mut Context) -> bool {
        let mut has_any: bool = false;
        for (number, session) in self.sessions.iter_mut().filter(|(_, session)| session.held().outgoing > 0) {
            has_any |= session.shed_backlog(cx);
            self.changed.insert(*number);
        }
        self.flush(cx);
        has_any
    }

    pub(crate) fn stop_consumers(&mut self, is_clean: bool, cx: &mut Context) {
        self.sessions.values_mut().for_each(|session| session.stop_consumers(is_clean, cx));
    }

    /// Passes on the last settlements, and releases the messages that the client has not been sent.
    pub(crate) fn close(&mut self, cx: &mut Context) {
        cx.transactions = Default::default();
        std::mem::take(self).sessions.into_values().for_each(|mut session| session.release_unsent(cx));
    }

    fn session(&mut self, number: u16) -> Option<&mut Session> {
        self.changed.insert(number);
        self.sessions.get_mut(&number)
    }

    fn owner(&mut self, channel: ChannelId, cx: &Context) -> Option<&mut Session> {
        self.session(cx.broker.owner(channel)?)
    }
}
