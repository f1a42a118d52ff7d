//! The `amq.failover` exchange. A queue gets a message that describes the in-sync replicas when it is bound, and whenever they
//! or the primary change. Its bindings and messages are ordinary records; only the broker publishes to it.

use bytes::Bytes;
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};
use understudy_record::{Binding, Body, Destination, Message, QueueId, ShortStr};

use crate::effect::Outputs;
use crate::primary::Primary;
use crate::routing::batch::RoutedMessage;
use crate::routing::exchange::FAILOVER;

/// The content of an `amq.failover` message. Each list starts with the primary's entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub epoch: u64,
    pub primary: String,
    /// The names of the in-sync replicas.
    pub in_sync: Vec<String>,
    /// `HOST:PORT` of their unencrypted AMQP listeners, as far as known.
    pub hosts: Vec<String>,
    /// The same for their TLS listeners.
    pub tls_hosts: Vec<String>,
}

impl Membership {
    /// The encoded message properties.
    fn properties(&self) -> Bytes {
        let array = |items: &[String]| FieldValue::Array(items.iter().map(|item| item.as_str().into()).collect());
        let plain = self.hosts.iter().map(|host| format!("amqp://{host}"));
        let urls: Vec<_> = plain.chain(self.tls_hosts.iter().map(|host| format!("amqps://{host}"))).collect();
        let headers = FieldTable::new()
            .with("epoch", FieldValue::I64(self.epoch.cast_signed()))
            .with("primary", self.primary.as_str())
            .with("in_sync", array(&self.in_sync))
            .with("hosts", array(&self.hosts))
            .with("tls_hosts", array(&self.tls_hosts))
            .with(FAILOVER, array(&urls));
        BasicProperties { headers: Some(headers), ..BasicProperties::default() }.encode().as_bytes().clone()
    }
}

impl Primary {
    /// Writes one message for each virtual host that has bound queues, unless nothing has changed.
    pub(crate) fn announce(&mut self, membership: Membership, out: &mut Outputs) {
        if self.membership.as_ref() == Some(&membership) {
            return;
        }
        self.membership = Some(membership);
        let name = ShortStr::from_static(FAILOVER);
        // The copy that a move is making must have only the source's messages.
        let vhosts = self.state.vhosts().iter().filter(|vhost| !vhost.is_staged());
        let bound: Vec<_> = vhosts.map(|vhost| vhost.queues_bound_to(&name)).collect();
        bound.into_iter().filter(|queues| !queues.is_empty()).for_each(|queues| self.write_announcement(queues, out));
    }

    /// The queue that `binding` subscribes to announcements, if it does.
    pub(in crate::primary) fn announced_to(binding: &Binding) -> Option<QueueId> {
        match binding.destination {
            Destination::Queue(queue) if binding.source.as_bytes() == FAILOVER.as_bytes() => Some(queue),
            _ => None,
        }
    }

    /// A full queue that rejects publishes misses the message.
    pub(in crate::primary) fn write_announcement(&mut self, mut targets: Vec<QueueId>, out: &mut Outputs) {
        self.router().remove_full(&mut targets, 0);
        let Some(membership) = self.membership.as_ref().filter(|_| !targets.is_empty()) else { return };
        let message = Message {
            exchange: ShortStr::from_static(FAILOVER),
            routing_key: ShortStr::default(),
            properties: membership.properties(),
            persistent: false,
            parts: None,
            body: Body::default(),
        };
        self.write_publish(RoutedMessage { message, targets, seen: Vec::new() }, out);
    }
}
