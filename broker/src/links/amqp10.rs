//! Puts an [`Adapter`] between a shovel and the socket of its AMQP 1.0 end.

use std::task::Context;
use std::time::Duration;

use bytes::BytesMut;
use understudy_amqp10::{Adapter, Terminus};
use understudy_definitions::links::Uri;
use understudy_link::{End, Link};
use understudy_net::pump::Machine;
use understudy_protocol::{ClientConfig, Output};

use super::Socket;

pub(super) struct Amqp10(Box<Adapter>);

impl Amqp10 {
    /// `None` unless `uri` is of an AMQP 1.0 end. Otherwise replaces `config` with the one for the link's connection.
    pub(super) fn of(now: Duration, uri: &Uri, end: End, config: &mut ClientConfig) -> Option<Self> {
        let (address, host) = (uri.amqp10_address()?.to_owned(), &uri.remote.as_ref()?.host);
        let terminus = if end == End::Source { Terminus::Source(address) } else { Terminus::Target(address) };
        let (adapter, own) = Adapter::new(now, std::mem::take(config), host, terminus);
        *config = own;
        Some(Self(Box::new(adapter)))
    }

    pub(super) fn adapter(&mut self) -> &mut Adapter {
        &mut self.0
    }

    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        self.0.poll_timeout()
    }

    /// Returns whether it made progress.
    pub(super) fn transfer(
        &mut self,
        context: &mut Context<'_>,
        now: Duration,
        socket: &mut Socket,
        link: &mut Link,
        end: End,
    ) -> bool {
        let may_read = link.may_read(end);
        if !may_read {
            self.0.handle_unread(now);
        }
        let has_transferred = socket.transfer(context, now, self, may_read);
        let has_exchanged = link.connection(end).is_some_and(|connection| self.0.exchange(now, connection));
        link.explain(end, self.0.problem());
        if end == End::Source && self.0.ignores_offset() {
            link.note_ignored_start();
        }
        // The link first handles the confirms that arrived before the failure.
        let failure = self.0.failure().filter(|_| !has_exchanged);
        if end == End::Source && failure.is_some_and(|it| it.is_deleted) {
            link.note_deleted_source();
        }
        failure.into_iter().for_each(|failure| link.handle_failure(now, end, &failure.reason, failure.is_refusal));
        has_transferred || has_exchanged || failure.is_some()
    }
}

impl Machine for Amqp10 {
    fn output(&mut self) -> &mut Output {
        self.0.output()
    }

    fn wanted_bytes(&self, buffer: &BytesMut) -> usize {
        self.0.wanted_bytes(buffer)
    }

    fn handle_bytes(&mut self, now: Duration, buffer: &mut BytesMut) {
        self.0.handle_bytes(now, buffer);
    }

    fn handle_eof(&mut self) {
        self.0.handle_eof();
    }
}
