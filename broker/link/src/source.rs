//! Keeps a link's queue, bindings and consumer at the source as they should be.

use std::collections::BTreeMap;

use bytes::Bytes;
use understudy_protocol::{FieldTable, FieldValue, Method, basic, exchange, queue};
use understudy_record::ShortStr;

use crate::peer::{Peer, Step};
use crate::rewrite::Place;
use crate::spec::{Binding, Kind, LinkSpec, Source, Tap};

/// RabbitMQ's argument for a binding that a federation link has made. Its first entry says how many hops are left.
const BOUND_FROM: &str = "x-bound-from";

const CONSUMER_TAG: &str = "understudy-link";

/// By routing key and encoded arguments.
pub(crate) type Bindings = BTreeMap<(ShortStr, Bytes), Binding>;

/// The state of one connection to the source.
#[derive(Debug)]
pub(crate) struct Subscription {
    /// The link's own exchange, between the tapped exchange and the queue.
    funnel: Option<ShortStr>,
    bound: Bindings,
    consumer_arguments: FieldTable,
    is_consuming: bool,
    /// The channel's shared prefetch limit. 0: none is set.
    window: u16,
    /// The limit of a consumer that [`Self::set_allowance`] has started.
    prefetch: u16,
    /// The source has answered every step of the start, so the bindings are in effect.
    is_set_up: bool,
}

impl Subscription {
    /// Declares the queue and brings its bindings up to date.
    pub(crate) fn start(peer: &mut Peer, source: &Source, bindings: &Bindings, prefetch: u16) -> Self {
        if let Some(Tap { exchange, exchange_type, .. }) = &source.tap {
            let passive = exchange::Declare { exchange: exchange.clone(), passive: true, ..Default::default() };
            peer.push(match exchange_type.clone() {
                Some(kind) => {
                    let declare = exchange::Declare { kind, passive: false, durable: true, ..passive.clone() };
                    Step::IfMissing(passive.into(), Some(declare.into()))
                }
                None => Step::Call(passive.into()),
            });
        }
        let mut subscription = Self::start_without_bindings(peer, source, prefetch);
        match funnels(source).filter(|_| peer.has_capability("exchange_exchange_bindings")) {
            // Bindings from an earlier connection cannot be listed, only deleted with their exchange. The spare one routes
            // meanwhile, and a message that passes both reaches the queue once.
            Some([main, spare]) => {
                subscription.replace_funnel(peer, source, bindings, spare.clone(), main.clone());
                subscription.replace_funnel(peer, source, bindings, main, spare);
            }
            None => subscription.bind(peer, source, bindings),
        }
        subscription
    }

    /// Declares the queue, and does not need the tapped exchange.
    pub(crate) fn start_without_bindings(peer: &mut Peer, source: &Source, prefetch: u16) -> Self {
        peer.push(Step::Data(basic::Qos { prefetch_count: prefetch, ..Default::default() }.into()));
        peer.ensure_queue(&source.queue);
        Self {
            funnel: None,
            bound: Bindings::new(),
            consumer_arguments: source.consumer_arguments.clone(),
            is_consuming: false,
            window: 0,
            prefetch,
            is_set_up: false,
        }
    }

    pub(crate) fn with_arguments(self, consumer_arguments: FieldTable) -> Self {
        Self { consumer_arguments, ..self }
    }

    /// Removes the queue's bindings: those that this connection has made, and the `known` ones.
    pub(crate) fn unbind(&mut self, peer: &mut Peer, source: &Source, known: Bindings) {
        match funnels(source).filter(|_| peer.has_capability("exchange_exchange_bindings")) {
            Some(funnels) => {
                funnels.into_iter().for_each(|funnel| peer.push(delete_exchange(funnel)));
                (self.funnel, self.bound) = (None, Bindings::new());
            }
            None => {
                self.bound.extend(known);
                self.bind(peer, source, &Bindings::new());
            }
        }
    }

    /// Adds the missing bindings, and then removes those that are no longer wanted.
    pub(crate) fn bind(&mut self, peer: &mut Peer, source: &Source, wanted: &Bindings) {
        let Some(tap) = &source.tap else { return };
        let added = wanted.iter().filter(|(key, _)| !self.bound.contains_key(key)).map(|(_, it)| (true, it));
        let removed = self.bound.iter().filter(|(key, _)| !wanted.contains_key(key)).map(|(_, it)| (false, it));
        for (binds, binding) in added.chain(removed) {
            let method = self.change(source, tap, binding, binds);
            peer.push(if binds { Step::Call(method) } else { Step::IfMissing(method, None) });
        }
        self.bound.clone_from(wanted);
    }

    /// Makes the bindings again, because they are lost without notice if their exchange is deleted. Returns their number.
    pub(crate) fn rebind(&self, peer: &mut Peer, source: &Source) -> usize {
        let Some(tap) = &source.tap else { return 0 };
        self.bound.values().for_each(|it| peer.push(Step::IfMissing(self.change(source, tap, it, true), None)));
        self.bound.len()
    }

    pub(crate) fn is_set_up(&self) -> bool {
        self.is_set_up
    }

    pub(crate) fn is_consuming(&self) -> bool {
        self.is_consuming
    }

    /// Call it only while the peer is idle.
    pub(crate) fn set_consuming(&mut self, peer: &mut Peer, source: &Source, consumes: bool) {
        self.is_set_up = true;
        if std::mem::replace(&mut self.is_consuming, consumes) == consumes {
            return;
        }
        let consumer_tag = ShortStr::from_static(CONSUMER_TAG);
        let (queue, arguments) = (source.queue.name.clone(), self.consumer_arguments.clone());
        peer.push(Step::Data(match consumes {
            true => basic::Consume { queue, consumer_tag, arguments, ..Default::default() }.into(),
            false => basic::Cancel { consumer_tag, no_wait: false }.into(),
        }));
    }

    /// Lets the source have this many unacknowledged deliveries. Call it only while the peer is idle, and before sending
    /// acknowledgements, which would make room under the old limit.
    pub(crate) fn set_window(&mut self, peer: &mut Peer, source: &Source, window: u16) {
        if window > 0 && std::mem::replace(&mut self.window, window) != window {
            peer.push(Step::Data(basic::Qos { prefetch_count: window, global: true, ..Default::default() }.into()));
        }
        self.set_consuming(peer, source, window > 0);
    }

    /// Lets the source deliver at most `left` more messages than are confirmed. RabbitMQ's quorum queues have no shared prefetch
    /// limit, and a consumer's own is fixed, so the consumer is replaced. Call it like [`Self::set_window`].
    pub(crate) fn set_allowance(
        &mut self,
        peer: &mut Peer,
        source: &Source,
        left: u64,
        most: u16,
        has_deliveries: bool,
    ) {
        // Half, so that the consumer outlasts a few confirms.
        let prefetch = u16::try_from(left.div_ceil(2)).unwrap_or(u16::MAX).min(most);
        let consumes = match self.is_consuming {
            true => left >= self.prefetch.into() && prefetch / 2 < self.prefetch,
            false => prefetch > 0 && !has_deliveries,
        };
        if consumes && !self.is_consuming && std::mem::replace(&mut self.prefetch, prefetch) != prefetch {
            peer.push(Step::Data(basic::Qos { prefetch_count: prefetch, ..Default::default() }.into()));
        }
        self.set_consuming(peer, source, consumes);
    }

    /// Deletes the link's own queue and exchange, with any messages that were collected since the consumer ended.
    pub(crate) fn remove(&self, peer: &mut Peer, source: &Source) {
        if source.tap.is_some() {
            self.funnel.iter().for_each(|funnel| peer.push(delete_exchange(funnel.clone())));
            let delete = queue::Delete { queue: source.queue.name.clone(), ..Default::default() };
            peer.push(Step::IfMissing(delete.into(), None));
        }
    }

    fn change(&self, source: &Source, tap: &Tap, binding: &Binding, binds: bool) -> Method {
        let Binding { routing_key, arguments } = binding.clone();
        let (exchange, queue, no_wait) = (tap.exchange.clone(), source.queue.name.clone(), false);
        match (self.funnel.clone(), binds) {
            (Some(destination), true) => {
                exchange::Bind { destination, source: exchange, routing_key, no_wait, arguments }.into()
            }
            (Some(destination), false) => {
                exchange::Unbind { destination, source: exchange, routing_key, no_wait, arguments }.into()
            }
            (None, true) => queue::Bind { queue, exchange, routing_key, no_wait, arguments }.into(),
            (None, false) => queue::Unbind { queue, exchange, routing_key, arguments }.into(),
        }
    }

    fn replace_funnel(&mut self, peer: &mut Peer, source: &Source, bindings: &Bindings, new: ShortStr, old: ShortStr) {
        // Auto-delete, so that it goes with a queue that expires.
        let (exchange, kind) = (new.clone(), ShortStr::from_static("fanout"));
        let declare = exchange::Declare {
            exchange,
            kind,
            durable: true,
            auto_delete: true,
            internal: true,
            ..Default::default()
        };
        let bind = queue::Bind { queue: source.queue.name.clone(), exchange: new.clone(), ..Default::default() };
        [Method::from(declare), bind.into()].into_iter().for_each(|method| peer.push(Step::Call(method)));
        (self.funnel, self.bound) = (Some(new), Bindings::new());
        self.bind(peer, source, bindings);
        peer.push(delete_exchange(old));
    }
}

fn delete_exchange(exchange: ShortStr) -> Step {
    Step::IfMissing(exchange::Delete { exchange, ..Default::default() }.into(), None)
}

fn funnels(source: &Source) -> Option<[ShortStr; 2]> {
    let named = |suffix: &[u8]| ShortStr::new([source.queue.name.as_bytes(), suffix].concat().into());
    source.tap.as_ref().filter(|tap| tap.uses_own_exchange)?;
    Some([named(b" A")?, named(b" B")?])
}

/// The bindings to make at the source for those of the local exchange. Each federation link that passes a binding on takes one
/// hop from it, so bindings in a cycle do not keep each other alive.
pub(crate) fn upstream_bindings(spec: &LinkSpec, local: &[Binding], here: &Place) -> Bindings {
    let pass_on = |binding: &Binding| match (&spec.kind, &spec.destination) {
        (Kind::Exchange { max_hops }, crate::Destination::Exchange { exchange: Some(exchange), .. }) => {
            with_hop(binding, *max_hops, here.fields().with("exchange", exchange.clone()))
        }
        _ => Some(binding.clone()),
    };
    local.iter().filter_map(pass_on).map(|it| ((it.routing_key.clone(), it.arguments.to_bytes()), it)).collect()
}

fn with_hop(binding: &Binding, max_hops: u16, hop: FieldTable) -> Option<Binding> {
    // These modes would compare the argument with the messages' headers.
    if binding.arguments.get("x-match").and_then(FieldValue::as_str).is_some_and(|mode| mode.ends_with("-with-x")) {
        return Some(binding.clone());
    }
    let earlier = binding.arguments.get(BOUND_FROM).and_then(FieldValue::as_array).unwrap_or_default();
    let left = earlier.first().and_then(|hop| hop.as_table()?.get("hops")?.as_int());
    let hops = left.map_or(i64::MAX, |left| left.saturating_sub(1)).min(max_hops.into());
    let hops = i16::try_from(hops).ok().filter(|hops| *hops > 0)?;
    let all = [&[FieldValue::Table(hop.with("hops", FieldValue::I16(hops)))], earlier].concat();
    let arguments = binding.arguments.clone().with(BOUND_FROM, FieldValue::Array(all));
    Some(Binding { routing_key: binding.routing_key.clone(), arguments })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binding_is_passed_on_as_far_as_the_smallest_limit_allows() {
        let binding = Binding { routing_key: ShortStr::from_static("k"), arguments: FieldTable::new() };
        let hops = |limits: &[u16]| {
            limits.iter().try_fold(binding.clone(), |binding, limit| with_hop(&binding, *limit, FieldTable::new()))
        };
        assert!(hops(&[2, 9]).is_some() && hops(&[9, 1]).is_some());
        assert!(hops(&[1, 9]).is_none() && hops(&[2, 9, 9]).is_none() && hops(&[9, 1, 9]).is_none());
    }
}
