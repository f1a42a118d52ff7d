//! The exchanges, queues and bindings that a connection has declared, for an automatic failover to declare again.
//!
//! It records only what the broker has confirmed, and forgets what the broker deletes as a consequence of this
//! connection's actions. It does not learn of other clients' changes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use understudy_protocol::{FieldTable, Method, exchange, queue};
use understudy_record::ShortStr;

#[derive(Clone, Debug, Default)]
pub(crate) struct Topology {
    exchanges: BTreeMap<ShortStr, exchange::Declare>,
    /// By current name. The declaration of a server-named queue has an empty name.
    queues: BTreeMap<ShortStr, queue::Declare>,
    bindings: BTreeSet<Binding>,
    /// The current name for each former name of a server-named queue.
    renamed: BTreeMap<ShortStr, ShortStr>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Binding {
    source: ShortStr,
    to_queue: bool,
    destination: ShortStr,
    routing_key: ShortStr,
    /// Encoded in the order of the names, so that equal tables compare equal.
    arguments: Bytes,
}

impl Topology {
    pub(crate) fn exchanges(&self) -> impl Iterator<Item = &exchange::Declare> {
        self.exchanges.values()
    }

    pub(crate) fn queues(&self) -> impl Iterator<Item = (&ShortStr, &queue::Declare)> {
        self.queues.iter()
    }

    pub(crate) fn bindings(&self) -> impl Iterator<Item = Method> {
        self.bindings.iter().cloned().map(|Binding { source, to_queue, destination, routing_key, arguments }| {
            let (arguments, no_wait) = (FieldTable::from_bytes(&arguments).unwrap_or_default(), false);
            match to_queue {
                true => queue::Bind { queue: destination, exchange: source, routing_key, no_wait, arguments }.into(),
                false => exchange::Bind { destination, source, routing_key, no_wait, arguments }.into(),
            }
        })
    }

    /// The name that the queue has now.
    pub(crate) fn current_name<'a>(&'a self, name: &'a ShortStr) -> &'a ShortStr {
        self.renamed.get(name).unwrap_or(name)
    }

    pub(super) fn has_renamed_queues(&self) -> bool {
        !self.renamed.is_empty()
    }

    /// Replaces a former queue name in a request.
    pub(crate) fn translate(&self, method: &mut Method) {
        let name = match method {
            Method::QueueDeclare(it) => &mut it.queue,
            Method::QueueBind(it) => &mut it.queue,
            Method::QueueUnbind(it) => &mut it.queue,
            Method::QueuePurge(it) => &mut it.queue,
            Method::QueueDelete(it) => &mut it.queue,
            Method::BasicConsume(it) => &mut it.queue,
            Method::BasicGet(it) => &mut it.queue,
            _ => return,
        };
        *name = self.current_name(name).clone();
    }

    /// Records a request that the broker has answered with `reply`.
    pub(super) fn record(&mut self, request: Method, reply: &Method) {
        match (request, reply) {
            (Method::ExchangeDeclare(it), _) if !it.passive => drop(self.exchanges.insert(it.exchange.clone(), it)),
            (Method::ExchangeDelete(it), _) => self.forget_exchange(&it.exchange),
            (Method::QueueDeclare(it), Method::QueueDeclareOk(ok)) if !it.passive => {
                self.queues.entry(ok.queue.detached()).or_insert(it);
            }
            (Method::QueueDelete(it), _) => self.forget_queue(&it.queue),
            (Method::QueueBind(it), _) => {
                self.bindings.insert(Binding::new(it.exchange, true, it.queue, it.routing_key, &it.arguments));
            }
            (Method::ExchangeBind(it), _) => {
                self.bindings.insert(Binding::new(it.source, false, it.destination, it.routing_key, &it.arguments));
            }
            (Method::QueueUnbind(it), _) => {
                let removed = Binding::new(it.exchange, true, it.queue, it.routing_key, &it.arguments);
                self.forget_bindings(|binding| *binding == removed);
            }
            (Method::ExchangeUnbind(it), _) => {
                let removed = Binding::new(it.source, false, it.destination, it.routing_key, &it.arguments);
                self.forget_bindings(|binding| *binding == removed);
            }
            _ => {}
        }
    }

    pub(super) fn rename_queue(&mut self, old: &ShortStr, new: &ShortStr) {
        let Some(declare) = self.queues.remove(old) else { return };
        self.queues.insert(new.clone(), declare);
        let moved: Vec<_> = self.bindings.extract_if(.., |it| it.to_queue && it.destination == *old).collect();
        self.bindings.extend(moved.into_iter().map(|binding| Binding { destination: new.clone(), ..binding }));
        self.renamed.values_mut().filter(|name| *name == old).for_each(|name| *name = new.clone());
        self.renamed.insert(old.clone(), new.clone());
    }

    pub(super) fn is_auto_delete(&self, queue: &ShortStr) -> bool {
        self.queues.get(queue).is_some_and(|declare| declare.auto_delete)
    }

    pub(super) fn forget_queue(&mut self, name: &ShortStr) {
        self.queues.remove(name);
        self.renamed.retain(|_, current| current != name);
        self.forget_bindings(|binding| binding.to_queue && binding.destination == *name);
    }

    fn forget_exchange(&mut self, name: &ShortStr) {
        self.exchanges.remove(name);
        self.forget_bindings(|it| it.source == *name || (!it.to_queue && it.destination == *name));
    }

    /// Also forgets the auto-delete exchanges that lose their last binding.
    fn forget_bindings(&mut self, is_removed: impl Fn(&Binding) -> bool) {
        let sources: BTreeSet<_> = self.bindings.extract_if(.., |it| is_removed(it)).map(|it| it.source).collect();
        for source in sources {
            let is_auto_delete = self.exchanges.get(&source).is_some_and(|declare| declare.auto_delete);
            if is_auto_delete && !self.bindings.iter().any(|binding| binding.source == source) {
                self.forget_exchange(&source);
            }
        }
    }
}

impl Binding {
    fn new(source: ShortStr, to_queue: bool, destination: ShortStr, routing_key: ShortStr, table: &FieldTable) -> Self {
        let sorted: BTreeMap<_, _> = table.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        let arguments = sorted.into_iter().collect::<FieldTable>().to_bytes();
        Self { source, to_queue, destination, routing_key, arguments }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &'static str) -> ShortStr {
        ShortStr::from_static(text)
    }

    /// A server-named queue, bound to an auto-delete exchange.
    fn subscription() -> Topology {
        let mut topology = Topology::default();
        let ok = queue::DeclareOk { queue: name("amq.gen-1"), ..Default::default() }.into();
        let exchange = exchange::Declare { exchange: name("news"), auto_delete: true, ..Default::default() };
        let bind = queue::Bind { queue: name("amq.gen-1"), exchange: name("news"), ..Default::default() };
        for request in [exchange.into(), queue::Declare::default().into(), bind.into()] {
            topology.record(request, &ok);
        }
        topology
    }

    #[test]
    fn bindings_and_former_names_follow_a_renamed_queue() {
        let mut topology = subscription();
        topology.rename_queue(&name("amq.gen-1"), &name("amq.gen-2"));
        topology.rename_queue(&name("amq.gen-2"), &name("amq.gen-3"));
        assert_eq!(topology.current_name(&name("amq.gen-1")), &name("amq.gen-3"));
        assert_eq!(topology.current_name(&name("amq.gen-2")), &name("amq.gen-3"));
        let bind = queue::Bind { queue: name("amq.gen-3"), exchange: name("news"), ..Default::default() };
        assert_eq!(topology.bindings().collect::<Vec<_>>(), [bind.into()]);
    }

    #[test]
    fn a_deleted_queue_takes_its_bindings_and_their_auto_delete_exchange() {
        let mut topology = subscription();
        assert_eq!((topology.exchanges().count(), topology.queues().count(), topology.bindings().count()), (1, 1, 1));
        topology.forget_queue(&name("amq.gen-1"));
        assert_eq!((topology.exchanges().count(), topology.queues().count(), topology.bindings().count()), (0, 0, 0));
    }
}
