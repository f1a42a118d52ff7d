//! Publishes a link's messages, and decides when a refused one is tried again.

use std::time::Duration;

use understudy_protocol::{ClientEvent, Method, PublishRef, confirm, exchange, queue};

use crate::peer::{DATA, Failure, Peer, Step};
use crate::receipts;
use crate::spec::{Destination, Kind, LinkSpec};
use crate::window::Window;

/// The shortest pause before a refused message is published again.
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// It lasts through all connections to the destination.
#[derive(Debug, Default)]
pub(crate) struct Publisher {
    /// Nothing is published before this time, so that later messages overtake a refused one as little as possible.
    paused_until: Option<Duration>,
    /// This many messages are published one at a time. One of them has made the destination close the channel, which also
    /// discards the confirms of its predecessors. They would be duplicated at every attempt.
    suspects: usize,
    /// The reason for the `basic.return` whose confirm has not come yet.
    returned: Option<String>,
    nack_reason: Option<String>,
    /// Why the destination refused a message. A later confirm clears it.
    problem: Option<String>,
    /// Lasts until `connection.unblocked`, because earlier messages are still confirmed during a block.
    blocked: Option<String>,
    /// As the destination has announced it, or named it in a refusal.
    max_body_bytes: Option<usize>,
    /// The limit for which the source's current connection has messages that are held.
    exceeded: Option<usize>,
}

impl Publisher {
    pub(crate) fn problem(&self) -> Option<&str> {
        self.blocked.as_deref().or(self.problem.as_deref())
    }

    /// Why messages are held, while the others move.
    pub(crate) fn oversized(&self) -> Option<String> {
        self.exceeded.map(|limit| {
            format!(
                "messages above its limit of {limit} bytes are held; raise that and restart the link, or move them away"
            )
        })
    }

    pub(crate) fn forget_source(&mut self) {
        self.exceeded = None;
    }

    pub(crate) fn note_connected(&mut self, peer: &Peer) {
        self.max_body_bytes = peer.max_message_bytes().or(self.max_body_bytes);
    }

    /// Whether it waits to publish a refused message again.
    pub(crate) fn is_paused(&self) -> bool {
        self.paused_until.is_some()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        self.paused_until
    }

    pub(crate) fn explain_nacks(&mut self, reason: Option<&str>) {
        self.nack_reason = reason.map(str::to_owned);
    }

    pub(crate) fn start(peer: &mut Peer, spec: &LinkSpec) {
        peer.push(Step::Data(confirm::Select { no_wait: false }.into()));
        declare(peer, spec);
    }

    pub(crate) fn note_failure(&mut self, failure: &Failure, window: &mut Window) {
        let suspects = if failure.is_refusal { window.unconfirmed() } else { 0 };
        let (max_body_bytes, exceeded) = (size_limit(failure).or(self.max_body_bytes), self.exceeded);
        *self = Self { suspects: self.suspects.max(suspects), max_body_bytes, exceeded, ..Self::default() };
        window.forget_destination();
    }

    pub(crate) fn handle(&mut self, now: Duration, event: ClientEvent, spec: &LinkSpec, window: &mut Window) {
        let (sequence, multiple, is_ack) = match event {
            ClientEvent::Method(_, Method::BasicAck(ack)) => (ack.delivery_tag.0, ack.multiple, true),
            ClientEvent::Method(_, Method::BasicNack(nack)) => (nack.delivery_tag.0, nack.multiple, false),
            ClientEvent::Return(_, returned) => {
                let (exchange, key) = (&returned.exchange, &returned.routing_key);
                self.returned = Some(format!("exchange '{exchange}' has no queue for the routing key '{key}'"));
                return window.note_return(&returned);
            }
            ClientEvent::Blocked { reason } => return self.blocked = Some(format!("publishers are blocked: {reason}")),
            ClientEvent::Unblocked => return self.blocked = None,
            _ => return,
        };
        // A destination that logs receipts sends a nack after each return.
        let returned: Option<String> = self.returned.take_if(|_| !is_ack && window.expects_receipts());
        if window.note_confirm(sequence, multiple, is_ack) {
            self.paused_until.get_or_insert(now + spec.retry.unwrap_or_default().max(MIN_PAUSE));
            let reason = if is_ack { self.returned.clone() } else { self.nack_reason.clone().or(returned) };
            self.problem = Some(reason.unwrap_or_else(|| "a message was refused; the queue may be full".to_owned()));
        } else {
            self.suspects = self.suspects.saturating_sub(1);
            self.problem.take_if(|_| self.paused_until.is_none());
        }
    }

    pub(crate) fn publish(
        &mut self,
        now: Duration,
        peer: &mut Peer,
        spec: &LinkSpec,
        window: &mut Window,
    ) -> Result<(), Failure> {
        if self.paused_until.take_if(|until| now >= *until).is_some() {
            // The queue may have been deleted.
            declare(peer, spec);
        }
        let may_publish = self.paused_until.is_none() && peer.is_idle();
        while may_publish && window.waiting() > 0 && (self.suspects == 0 || window.unconfirmed() == 0) {
            // A pull's message must stay available to the other sets.
            if spec.kind != Kind::Fragment && self.max_body_bytes.is_some_and(|limit| window.hold_if_above(limit)) {
                (self.exceeded, self.suspects) = (self.max_body_bytes, self.suspects.saturating_sub(1));
                continue;
            }
            let published = window.publish_next(|message| {
                message.delivery.into_iter().for_each(|delivery| receipts::announce(peer, delivery));
                let (exchange, routing_key) = (message.exchange.as_bytes(), message.routing_key.as_bytes());
                let (mandatory, properties, body) = (message.mandatory, message.properties.as_bytes(), &message.body);
                peer.connection().publish(DATA, &PublishRef { exchange, routing_key, mandatory, properties, body })
            });
            published.map_err(|error| Failure { is_refusal: true, ..Failure::new(error.to_string()) })?;
        }
        Ok(())
    }
}

/// Understudy, RabbitMQ and LavinMQ end this refusal with their limit.
fn size_limit(failure: &Failure) -> Option<usize> {
    let is_for_size: bool = failure.is_refusal && failure.reason.contains("PRECONDITION_FAILED - message size ");
    failure.reason.rsplit_once(" max size ").filter(|_| is_for_size)?.1.parse().ok()
}

fn declare(peer: &mut Peer, spec: &LinkSpec) {
    match &spec.destination {
        // A pull connection publishes to its channel's last declared queue.
        Destination::Queue(queue) if spec.kind == Kind::Fragment => {
            peer.push(Step::Data(
                queue::Declare { queue: queue.name.clone(), passive: true, ..Default::default() }.into(),
            ));
        }
        Destination::Queue(queue) => peer.ensure_queue(queue),
        Destination::Exchange { exchange: Some(exchange), .. } if !exchange.is_empty() => {
            let declare = exchange::Declare { exchange: exchange.clone(), passive: true, ..Default::default() };
            peer.push(Step::Call(declare.into()));
        }
        Destination::Exchange { .. } => {}
    }
}

#[cfg(test)]
mod tests {
    use understudy_protocol::{DeliveryTag, basic};

    use super::*;

    #[test]
    fn only_a_refusal_for_its_size_reveals_the_limit() {
        for (reason, expected) in [
            ("406 PRECONDITION_FAILED - message size 2000 is larger than configured max size 1000", Some(1000)),
            ("403 ACCESS_REFUSED - access to exchange ' max size 1", None),
        ] {
            assert_eq!(size_limit(&Failure { is_refusal: true, ..Failure::new(reason) }), expected);
        }
    }

    #[test]
    fn a_confirm_of_an_earlier_message_does_not_end_a_block() {
        let spec = LinkSpec::between_fragments("a".try_into().unwrap(), "b".try_into().unwrap());
        let (mut publisher, mut window) = (Publisher::default(), Window::default());
        let ack = basic::Ack { delivery_tag: DeliveryTag(1), multiple: false };
        for (event, expected) in [
            (
                ClientEvent::Blocked { reason: "low on disk".try_into().unwrap() },
                Some("publishers are blocked: low on disk"),
            ),
            (ClientEvent::Method(DATA, ack.into()), Some("publishers are blocked: low on disk")),
            (ClientEvent::Unblocked, None),
        ] {
            publisher.handle(Duration::ZERO, event, &spec, &mut window);
            assert_eq!(publisher.problem(), expected);
        }
    }
}
