//! Attaches and detaches links.

use fe2o3_amqp_types::definitions::{
    AmqpError, ConnectionError, Handle, ReceiverSettleMode, Role, SenderSettleMode, SessionError,
};
use fe2o3_amqp_types::messaging::{DistributionMode, Source, Target, TargetArchetype, TerminusDurability};
use fe2o3_amqp_types::performatives::{Attach, Detach};
use fe2o3_amqp_types::primitives::{Array, Symbol, Value};
use fe2o3_amqp_types::transaction::TxnCapability;
use understudy_protocol::extension::{Credit, Extension};
use understudy_protocol::{FieldTable, basic, queue};
use understudy_record::ShortStr;

use super::inlet::Inlet;
use super::outlet::Outlet;
use super::publisher::Publisher;
use super::settlements::{Holder, Verdict};
use super::{Context, Link, Session, Sink, Then};
use crate::address::{self, Address};
use crate::error::{Error, error, invalid, over_limit, unsupported};
use crate::job::{Report, Step};
use crate::limits::{MAX_LINKS, MAX_REQUEST_BYTES, MAX_SESSION_LINKS};
use crate::management;

/// What a link attaches to.
pub(crate) enum Node {
    Target(Option<Address>),
    DynamicTarget,
    Consumer { tag: ShortStr, owns_queue: bool },
    Requests,
    Responses,
    Coordinator,
}

impl Session {
    /// An error closes the connection, as the specification requires.
    pub(super) fn handle_attach(&mut self, attach: Attach, cx: &mut Context) -> Result<(), Error> {
        let handle = attach.handle.0;
        if handle >= MAX_SESSION_LINKS {
            let text =
                format!("handle {handle} exceeds the handle-max of {}; use more sessions", MAX_SESSION_LINKS - 1);
            return Err(error(ConnectionError::FramingError, text));
        }
        if self.links.contains_key(&handle) {
            return Err(error(SessionError::HandleInUse, format!("handle {handle} is in use")));
        }
        let plan = match (&attach.role, attach.target.as_deref()) {
            _ if cx.links >= MAX_LINKS => Err(over_limit(format!("a connection may have {MAX_LINKS} links"))),
            _ if attach.unsettled.as_ref().is_some_and(|it| !it.is_empty()) => Err(unsupported("resumed links")),
            (Role::Receiver, _) => self.plan_source(&attach, cx),
            (_, Some(TargetArchetype::Target(target))) => plan_target(target),
            (_, Some(TargetArchetype::Coordinator(_))) => Ok((Node::Coordinator, Vec::new())),
            (_, None) => Ok((Node::Target(None), Vec::new())),
        };
        match plan {
            Ok((node, steps)) => self.start_job(steps, Then::Attach(Box::new(attach), node), cx),
            Err(error) => self.refuse_link(answer_to(attach), error, cx),
        }
        Ok(())
    }

    pub(super) fn finish_attach(&mut self, attach: Attach, node: Node, report: Report, cx: &mut Context) {
        let handle = attach.handle.0;
        let owns_queue = matches!(node, Node::DynamicTarget | Node::Consumer { owns_queue: true, .. });
        let queue = report.declared.filter(|_| owns_queue);
        self.temporary.extend(queue.clone().map(|queue| (handle, queue)));
        let is_management = matches!(node, Node::Requests | Node::Responses);
        let link = report.error.map_or_else(|| self.make_link(&attach, node, queue.clone(), cx), Err);
        let mut answer = answer_to(attach);
        let link = match link {
            Ok(link) => link,
            Err(error) => return self.refuse_link(answer, error, cx),
        };
        let dynamic_address = queue.as_ref().map(address::of_queue);
        if let Link::In(inlet, _) = &link {
            (answer.rcv_settle_mode, answer.max_message_size) =
                (ReceiverSettleMode::First, Some(inlet.max_message_bytes()));
            match &mut **answer.target.get_or_insert_with(|| Box::new(TargetArchetype::Target(Target::default()))) {
                TargetArchetype::Target(target) => target.address = dynamic_address.or(target.address.take()),
                TargetArchetype::Coordinator(coordinator) => {
                    coordinator.capabilities =
                        Some(vec![TxnCapability::LocalTransactions, TxnCapability::MultiTxnsPerSsn].into());
                }
            }
        } else if let Some(source) = &mut answer.source {
            source.address = dynamic_address.filter(|_| source.dynamic).or(source.address.take());
            source.default_outcome = Some(Verdict::Requeue.outcome());
            if is_management {
                answer.snd_settle_mode = SenderSettleMode::Settled;
            }
        }
        answer.properties = is_management.then(|| [("paired".into(), Value::Bool(true))].into_iter().collect());
        cx.frames.send(self.window.channel(), &answer);
        cx.links += 1;
        self.links.insert(handle, link);
        self.changed.insert(handle);
    }

    /// The answer waits until the broker has handled the link's messages and settlements. An error ends the session.
    pub(super) fn handle_detach(&mut self, detach: Detach, cx: &mut Context) -> Result<(), Error> {
        let handle = detach.handle.0;
        self.link(handle)?;
        let Some(link) = self.links.remove(&handle).filter(|link| !matches!(link, Link::Failed)) else { return Ok(()) };
        if matches!(&link, Link::Out(outlet) if outlet.settles_late()) {
            cx.has_stranded |= self.settlements.pass(Holder::Link(handle), Holder::Detached);
        }
        let barrier = match link {
            Link::In(_, Sink::Publisher(_)) => Some(Step::AwaitCloses),
            _ => self.settlements.channel().map(Step::barrier),
        };
        self.dismantle(handle, link, cx);
        self.settlements.flush(&mut cx.broker);
        self.start_job(barrier, Then::Detach(detach), cx);
        Ok(())
    }

    pub(super) fn fail_link(&mut self, handle: u32, error: Error, cx: &mut Context) {
        if let Some(link) = self.links.insert(handle, Link::Failed).filter(|link| !matches!(link, Link::Failed)) {
            if let Link::In(inlet, _) = &link
                && let Some(Ok(transaction)) = inlet.transaction().map(|id| self.transactions.find(id))
            {
                transaction.fail(&error);
            }
            self.dismantle(handle, link, cx);
            self.send_detach(handle, error, cx);
        }
    }

    pub(super) fn dismantle(&mut self, handle: u32, link: Link, cx: &mut Context) {
        cx.links -= usize::from(!matches!(link, Link::Failed));
        self.responses.take_if(|responses| *responses == handle);
        match link {
            Link::In(_, Sink::Publisher(publisher)) => {
                self.publishers.remove(&publisher.channel());
                cx.broker.close(publisher.channel());
            }
            Link::In(_, Sink::Coordinator) => self.transactions.roll_back_link(handle, &mut self.settlements),
            Link::Out(mut outlet) => {
                let consumer = outlet.consumer_tag().and_then(|tag| self.consumers.remove_entry(tag));
                if let Some(((consumer_tag, _), channel)) = consumer.zip(self.settlements.channel()) {
                    cx.broker.send(channel, basic::Cancel { consumer_tag, no_wait: true });
                }
                outlet.release_unsent(&mut self.window, &mut self.settlements);
                self.settlements.requeue(Holder::Link(handle));
            }
            Link::In(_, Sink::Management) | Link::Failed => {}
        }
        if let Some(queue) = self.temporary.remove(&handle) {
            self.start_job([Step::call(queue::Delete { queue, ..Default::default() })], Then::Nothing, cx);
        }
    }

    fn plan_source(&mut self, attach: &Attach, cx: &mut Context) -> Result<(Node, Vec<Step>), Error> {
        let source = attach.source.as_deref().ok_or_else(|| error(AmqpError::NotFound, "the link has no source"))?;
        if source.address.as_deref() == Some(management::ADDRESS) {
            let is_taken = self.responses.map(|_| over_limit("a session may have one receiver of /management"));
            return is_taken.map_or(Ok((Node::Responses, Vec::new())), Err);
        }
        // The new link must get those messages first.
        while cx.has_stranded && self.settlements.expire_detached() {}
        let (queue, mut steps) = match source_address(source)? {
            None => (ShortStr::EMPTY, vec![Step::declare_temporary()]),
            Some(Address::Queue { name, creates: false }) => (name, Vec::new()),
            Some(ref address @ Address::Queue { ref name, .. }) => {
                (name.clone(), vec![Step::Require(Extension::DescribeQueue { queue: name.clone() }, address.clone())])
            }
            Some(address) => {
                let (exchange, key) = address.route();
                let bind = queue::Bind { exchange, routing_key: key.unwrap_or_default(), ..Default::default() };
                (ShortStr::EMPTY, vec![Step::declare_temporary(), Step::call(bind)])
            }
        };
        let name = &attach.name[..attach.name.floor_char_boundary(200)];
        let tag = ShortStr::new(format!("{name}#{}", cx.serial()).into()).unwrap_or_default();
        let (owns_queue, arguments) = (queue.is_empty(), Credit::default().add_to(consumer_arguments(attach)?));
        let consume = basic::Consume { queue, consumer_tag: tag.clone(), arguments, ..Default::default() };
        steps.push(Step::Call(self.settlements.open(self.window.channel(), &mut cx.broker)?, consume.into()));
        Ok((Node::Consumer { tag, owns_queue }, steps))
    }

    fn make_link(
        &mut self,
        attach: &Attach,
        node: Node,
        queue: Option<ShortStr>,
        cx: &mut Context,
    ) -> Result<Link, Error> {
        let handle = attach.handle.0;
        let inlet = |max_bytes| Inlet::new(handle, attach.initial_delivery_count.unwrap_or(0), max_bytes);
        let address = match node {
            Node::Target(address) => address,
            Node::DynamicTarget => queue.map(|name| Address::Queue { name, creates: false }),
            Node::Requests => return Ok(Link::In(inlet(MAX_REQUEST_BYTES), Sink::Management)),
            Node::Coordinator => return Ok(Link::In(inlet(MAX_REQUEST_BYTES), Sink::Coordinator)),
            Node::Responses => {
                self.responses = Some(handle);
                return Ok(Link::Out(Outlet::new(attach, None)));
            }
            Node::Consumer { tag, .. } => {
                self.consumers.insert(tag.clone(), handle);
                return Ok(Link::Out(Outlet::new(attach, Some(tag))));
            }
        };
        let channel = cx.broker.open(self.window.channel())?;
        self.publishers.insert(channel, handle);
        Ok(Link::In(inlet(cx.max_message_bytes), Sink::Publisher(Publisher::new(channel, address, &mut cx.broker))))
    }

    /// An attach without a terminus tells the client that a detach follows (AMQP 1.0, section 2.6.3).
    fn refuse_link(&mut self, answer: Attach, error: Error, cx: &mut Context) {
        let handle = answer.handle.0;
        cx.frames.send(self.window.channel(), &Attach { source: None, target: None, ..answer });
        self.dismantle(handle, Link::Failed, cx);
        self.links.insert(handle, Link::Failed);
        self.send_detach(handle, error, cx);
    }

    fn send_detach(&self, handle: u32, error: Error, cx: &mut Context) {
        cx.frames.send(self.window.channel(), &Detach { handle: Handle(handle), closed: true, error: Some(error) });
    }
}

fn plan_target(target: &Target) -> Result<(Node, Vec<Step>), Error> {
    Ok(match target.address.as_deref() {
        _ if has(&target.capabilities, "temporary-topic") => return Err(unsupported("temporary topics")),
        _ if target.dynamic => (Node::DynamicTarget, vec![Step::declare_temporary()]),
        None | Some("") => (Node::Target(None), Vec::new()),
        Some(management::ADDRESS) => (Node::Requests, Vec::new()),
        Some(text) => {
            let address = Address::parse(text, has(&target.capabilities, "topic"))?;
            let check = Step::require_target(&address);
            (Node::Target(Some(address)), vec![check])
        }
    })
}

/// `None` for a dynamic source. Ignoring any of the refused options would give the client the wrong messages.
fn source_address(source: &Source) -> Result<Option<Address>, Error> {
    if source.filter.as_ref().is_some_and(|filters| !filters.is_empty()) {
        return Err(unsupported("filters, selectors and no-local"));
    }
    if source.dynamic {
        return Ok(None);
    }
    let text = source.address.as_deref().ok_or_else(|| invalid("a source needs an address unless it is dynamic"))?;
    let copies = matches!(source.distribution_mode, Some(DistributionMode::Copy));
    let outlives_link = !matches!(source.durable, TerminusDurability::None) || has(&source.capabilities, "shared");
    match Address::parse(text, has(&source.capabilities, "topic"))? {
        Address::Queue { .. } if copies => Err(unsupported("queue browsers")),
        Address::Exchange { .. } | Address::Topic(_) if outlives_link => {
            Err(unsupported("durable and shared subscriptions"))
        }
        address => Ok(Some(address)),
    }
}

fn consumer_arguments(attach: &Attach) -> Result<FieldTable, Error> {
    let priority: i64 = match attach.properties.as_ref().and_then(|it| it.get(&Symbol::from("rabbitmq:priority"))) {
        None => return Ok(FieldTable::new()),
        Some(Value::Int(priority)) => (*priority).into(),
        Some(Value::Uint(priority)) => (*priority).into(),
        Some(Value::Long(priority)) => *priority,
        Some(_) => return Err(invalid("rabbitmq:priority must be an int")),
    };
    Ok(FieldTable::new().with("x-priority", priority))
}

fn answer_to(attach: Attach) -> Attach {
    let sends = attach.role == Role::Receiver;
    Attach {
        role: if sends { Role::Sender } else { Role::Receiver },
        initial_delivery_count: sends.then_some(0),
        unsettled: None,
        incomplete_unsettled: false,
        max_message_size: None,
        offered_capabilities: None,
        desired_capabilities: None,
        properties: None,
        ..attach
    }
}

fn has(capabilities: &Option<Array<Symbol>>, name: &str) -> bool {
    capabilities.iter().flat_map(|all| all.iter()).any(|capability| capability.as_str() == name)
}
