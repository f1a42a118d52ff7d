//! Shows where a publish would go. It observes the routing that publishes use, and changes nothing.

use understudy_protocol::Properties;
use understudy_record::{Destination, ExchangeKind, QueueId, ShortStr};

use crate::command::Publish;
use crate::policy::selection::Target;
use crate::primary::Primary;
use crate::routing::batch::RoutingBatch;
use crate::routing::cc_bcc;
use crate::routing::exchange::Routed;
use crate::state::vhost::{Hop, Vhost};

/// Of each list in a trace.
const MAX_ITEMS: usize = 200;

#[derive(Clone, Debug, Default)]
pub struct RouteTrace {
    /// Those that would store the message.
    pub queues: Vec<ShortStr>,
    pub steps: Vec<RouteStep>,
    /// Sentences about what else would happen.
    pub notes: Vec<String>,
    pub is_truncated: bool,
}

#[derive(Clone, Debug)]
pub struct RouteStep {
    pub exchange: ShortStr,
    pub kind: ExchangeKind,
    /// As it was declared.
    pub type_name: &'static str,
    /// `binding`, `alternate`, `default`, or `none` if the exchange passes the message to nothing.
    pub via: &'static str,
    pub destination: Option<ShortStr>,
    pub to_queue: bool,
    pub binding_key: Option<ShortStr>,
}

impl RouteTrace {
    fn note(&mut self, sentence: impl FnOnce() -> String) {
        self.is_truncated |= self.notes.len() == MAX_ITEMS;
        self.notes.extend((self.notes.len() < MAX_ITEMS).then(sentence));
    }
}

impl Primary {
    pub(crate) fn trace(&self, vhost: &Vhost, publish: &Publish) -> Result<RouteTrace, String> {
        let Publish { exchange, routing_key, properties, .. } = publish;
        let parsed: Properties = Properties::from_raw(properties.clone());
        self.check_properties(&parsed).map_err(|it| it.text())?;
        let (more_keys, _) = cc_bcc::of(&parsed, false).map_err(|it| it.text())?;
        let (batch, mut trace) = (RoutingBatch::at(self.cx.time.wall_ms), RouteTrace::default());
        let routed = Routed::new(routing_key, &more_keys, properties, &batch);
        if vhost.exchanges.get(exchange).is_some_and(|it| it.spec.internal) {
            trace.note(|| format!("Exchange '{exchange}' is internal, so clients cannot publish to it."));
        }
        for (target, name) in [(Target::Exchange, exchange), (Target::Classic, routing_key)] {
            if (target == Target::Classic) == exchange.is_empty()
                && let Some(upstream) = self.state.proxy_upstream(vhost.id, target, name)
            {
                trace.note(|| {
                    format!("'{name}' matches a proxy policy. Routes at upstream '{upstream}' are not shown.")
                });
            }
        }
        let observe = |name: &ShortStr, hop: Hop<'_>| self.add_step(&mut trace, vhost, name, hop);
        let targets: Vec<QueueId> = vhost.route_observed(exchange, &routed, self.state.work(), observe);
        if routed.has_exhausted_selectors() {
            return Err("a publish would be refused: the subscribers' selectors take too long for it".to_owned());
        }
        if routed.is_too_costly() {
            return Err("a publish would be refused: routing it takes too long".to_owned());
        }
        let mut accepting: Vec<QueueId> = targets.clone();
        self.router().remove_duplicates(&mut accepting, properties, &batch);
        let full: Vec<QueueId> = self.router().remove_full(&mut accepting, 1);
        trace.is_truncated |= targets.len() > MAX_ITEMS;
        for queue in targets.iter().take(MAX_ITEMS).filter_map(|id| self.state.queue(*id)) {
            let name: &ShortStr = &queue.spec.name;
            if full.binary_search(&queue.id).is_ok() {
                trace.note(|| format!("Queue '{name}' is full and would reject it, so the publisher gets a nack."));
            } else if accepting.binary_search(&queue.id).is_err() {
                trace.note(|| format!("Queue '{name}' would drop it as a duplicate."));
            } else if !queue.is_internal() {
                trace.queues.push(name.clone());
                if !queue.is_stream() && !queue.rejects_publishes() && queue.overflows(1, 1) {
                    trace.note(|| format!("Queue '{name}' is full, and would drop or dead-letter its oldest message."));
                }
                if self.state.is_paused(queue.id) {
                    trace.note(|| format!("Queue '{name}' is paused."));
                }
            }
        }
        if targets.is_empty() {
            trace.note(|| "It reaches no queue here. It would be dropped, or returned if it is mandatory.".to_owned());
        }
        trace.queues.sort_unstable();
        Ok(trace)
    }

    fn add_step(&self, trace: &mut RouteTrace, vhost: &Vhost, name: &ShortStr, hop: Hop<'_>) {
        if trace.steps.len() == MAX_ITEMS {
            trace.is_truncated = true;
            return;
        }
        let queue = |id: QueueId| self.state.queue(id).map(|queue| queue.spec.name.clone());
        let (via, destination, to_queue) = match hop {
            Hop::Named(id) => ("default", queue(id), true),
            Hop::Binding(binding) => match &binding.destination {
                Destination::Queue(id) => ("binding", queue(*id), true),
                Destination::Exchange(next) => ("binding", Some(next.clone()), false),
            },
            Hop::Alternate(next) => ("alternate", Some(next.clone()), false),
            Hop::Nowhere => ("none", None, false),
            Hop::Missing => return trace.note(|| format!("The alternate exchange '{name}' does not exist.")),
            Hop::Duplicate => return trace.note(|| format!("Exchange '{name}' would treat it as a duplicate.")),
            Hop::Delayed => {
                return trace
                    .note(|| format!("It would wait in exchange '{name}'. Omit x-delay to see where it goes then."));
            }
        };
        let binding_key = if let Hop::Binding(binding) = hop { Some(binding.routing_key.clone()) } else { None };
        let spec = vhost.exchanges.get(name).map(|it| &it.spec);
        let kind: ExchangeKind = spec.map_or(ExchangeKind::Direct, |it| it.kind);
        let type_name: &str = spec.map_or(kind.name(), |it| kind.declaration(&it.arguments).0);
        trace.steps.push(RouteStep {
            exchange: name.clone(),
            kind,
            type_name,
            via,
            destination,
            to_queue,
            binding_key,
        });
    }
}
