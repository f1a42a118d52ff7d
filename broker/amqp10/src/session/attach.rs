//! Attaches and detaches links.

use fe2o3_amqp_types::definitions::{
    AmqpError, ConnectionError, Handle, ReceiverSettleMode, Role, SenderSettleMode, SessionError,
};
use fe2o3_amqp_types::messaging::{Target, TargetArchetype};
use fe2o3_amqp_types::performatives::{Attach, Detach};
use fe2o3_amqp_types::primitives::Value;
use fe2o3_amqp_types::transaction::TxnCapability::{LocalTransactions, MultiSsnsPerTxn, MultiTxnsPerSsn};
use understudy_protocol::queue;
use understudy_record::ShortStr;

use super::inlet::Inlet;
use super::outlet::Outlet;
use super::publisher::Publisher;
use super::settlements::{Holder, Verdict};
use super::sources::{Joining, Reading};
use super::transaction::Transaction;
use super::{Context, Link, Session, Sink, Then, xa};
use crate::address::{self, Address, Hint, Name};
use crate::error::{Error, error, over_limit, unsupported};
use crate::job::{Report, Step, is_stream};
use crate::limits::{MAX_HANDLES, MAX_LINKS, MAX_REQUEST_BYTES};
use crate::management;

pub(super) type Plan = (Node, Vec<Step>);

/// What a link attaches to.
pub(crate) enum Node {
    Target(Option<Address>),
    DynamicTarget(Hint),
    Consumer {
        tag: ShortStr,
        reading: Reading,
    },
    /// It is being looked up. A second plan follows.
    Subscription(Joining),
    /// The same for its address.
    Name(Name),
    Requests,
    Responses,
    Coordinator,
    Xa,
}

impl Session {
    /// An error closes the connection, as the specification requires.
    pub(super) fn handle_attach(&mut self, attach: Attach, cx: &mut Context) -> Result<(), Error> {
        let handle = attach.handle.0;
        if handle >= MAX_HANDLES {
            let text = format!("handle {handle} exceeds the handle-max of {}", MAX_HANDLES - 1);
            return Err(error(ConnectionError::FramingError, text));
        } else if cx.handles >= MAX_HANDLES as usize {
            return Err(over_limit(format!(
                "{MAX_HANDLES} handles are in use; detach the links that the server has ended"
            )));
        }
        // RabbitMQ's Python client does not answer the detach of a refused link.
        if let Some(Link::Failed) = self.links.get(&handle) {
            self.links.remove(&handle);
        } else if self.links.contains_key(&handle) {
            return Err(error(SessionError::HandleInUse, format!("handle {handle} is in use")));
        }
        let plan = match (&attach.role, attach.target.as_deref()) {
            _ if cx.links >= MAX_LINKS => Err(over_limit(format!("a connection may have {MAX_LINKS} links"))),
            _ if attach.unsettled.as_ref().is_some_and(|it| !it.is_empty()) => Err(unsupported("resumed links")),
            (Role::Receiver, _) => self.plan_source(&attach, None, cx),
            (_, Some(TargetArchetype::Target(target))) => plan_target(target, self.has_coordinator),
            (_, Some(TargetArchetype::Coordinator(_))) => Ok((Node::Coordinator, Vec::new())),
            (_, None) => Ok((Node::Target(None), Vec::new())),
        };
        self.follow_plan(attach, plan, cx);
        Ok(())
    }

    pub(super) fn finish_attach(&mut self, mut attach: Attach, mut node: Node, report: Report, cx: &mut Context) {
        let handle = attach.handle.0;
        if let Node::Consumer { reading: reading @ Reading::Queue, .. } = &mut node
            && report.queue.as_ref().is_some_and(is_stream)
        {
            *reading = Reading::Stream;
        }
        let owns_queue = matches!(node, Node::DynamicTarget(_) | Node::Consumer { reading: Reading::Temporary, .. });
        let queue = report.declared.filter(|_| owns_queue);
        self.temporary.extend(queue.clone().map(|queue| (handle, queue)));
        let cancelled =
            self.links.remove(&handle).map(|_| error(AmqpError::ResourceDeleted, "the link's consumer was cancelled"));
        let plan = match (report.error.or(cancelled), node) {
            (None, Node::Name(name)) if attach.role == Role::Receiver => {
                self.plan_source(&attach, Some(name.resolve(report.name)), cx)
            }
            (None, Node::Name(name)) => Ok(plan_address(name.resolve(report.name).0, self.has_coordinator)),
            (Some(error), node) => self.withdraw(node, error, cx),
            (None, Node::Subscription(joining)) => {
                self.plan_subscription(&mut attach, joining, report.queue.as_ref(), cx)
            }
            (None, node) => return self.accept_link(attach, node, queue, cx),
        };
        self.follow_plan(attach, plan, cx);
    }

    /// `queue` is the link's temporary queue. That of a temporary topic only supplies the topic's name.
    fn accept_link(&mut self, attach: Attach, node: Node, queue: Option<ShortStr>, cx: &mut Context) {
        let (handle, is_management) = (attach.handle.0, matches!(node, Node::Requests | Node::Responses));
        let is_topic = matches!(node, Node::DynamicTarget(Hint::Topic));
        let dynamic_address = queue.as_ref().map(if is_topic { address::of_topic } else { address::of_queue });
        let link = self.make_link(&attach, node, queue, cx);
        let mut answer = answer_to(attach);
        let link = match link {
            Ok(link) => link,
            Err(error) => return self.refuse_link(answer, error, cx),
        };
        if let Link::In(inlet, _) = &link {
            (answer.rcv_settle_mode, answer.max_message_size) =
                (ReceiverSettleMode::First, Some(inlet.max_message_bytes()));
            match &mut **answer.target.get_or_insert_with(|| Box::new(TargetArchetype::Target(Target::default()))) {
                TargetArchetype::Target(target) => target.address = dynamic_address.or(target.address.take()),
                TargetArchetype::Coordinator(coordinator) => {
                    coordinator.capabilities = Some(vec![LocalTransactions, MultiTxnsPerSsn, MultiSsnsPerTxn].into());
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
        self.list(&answer, &link, cx);
        self.links.insert(handle, link);
        self.changed.insert(handle);
    }

    /// The answer waits until the broker has handled the link's messages and settlements. An error ends the session.
    pub(super) fn handle_detach(&mut self, detach: Detach, cx: &mut Context) -> Result<(), Error> {
        let handle = detach.handle.0;
        self.link(handle)?;
        let Some(link) = self.links.remove(&handle).filter(|link| !matches!(link, Link::Failed)) else { return Ok(()) };
        match &link {
            Link::Out(_) if detach.error.is_some() => {}
            Link::Out(outlet) if outlet.settles_late() => {
                cx.has_stranded |= self.settlements.pass(Holder::Link(handle), Holder::Detached);
            }
            Link::Out(_) => self.settlements.give_back(Holder::Link(handle), Verdict::Release),
            Link::In(..) | Link::Failed => {}
        }
        let barrier = match link {
            Link::In(_, Sink::Publisher(_)) => Some(Step::AwaitCloses),
            _ => self.settlements.channel().map(Step::barrier),
        };
        let unsubscribe = self.durable.get(&handle).filter(|_| detach.closed && detach.error.is_none());
        let steps = barrier.into_iter().chain(unsubscribe.map(|subscription| Step::call(subscription.delete())));
        if matches!(&link, Link::Out(outlet) if outlet.reads_stream()) {
            // The offset that is stored at the cancel must include the earlier outcomes.
            self.settlements.flush(&mut cx.broker);
        }
        self.dismantle(handle, link, cx);
        self.settlements.flush(&mut cx.broker);
        self.start_job(steps, Then::Detach(detach), cx);
        Ok(())
    }

    pub(super) fn fail_link(&mut self, handle: u32, error: Error, cx: &mut Context) {
        if let Some(link) = self.links.insert(handle, Link::Failed).filter(|link| !matches!(link, Link::Failed)) {
            if let Link::In(inlet, _) = &link
                && let Some(Ok(transaction)) = inlet.transaction().map(|id| cx.transactions.find(id))
            {
                transaction.fail(&error);
            }
            self.dismantle(handle, link, cx);
            self.send_detach(handle, error, cx);
        }
    }

    pub(super) fn dismantle(&mut self, handle: u32, link: Link, cx: &mut Context) {
        if !matches!(link, Link::Failed) {
            cx.links -= 1;
            self.unlist(handle, cx);
        }
        self.responses.take_if(|responses| *responses == handle);
        match link {
            Link::In(_, Sink::Publisher(publisher)) => {
                self.publishers.remove(&publisher.channel());
                cx.broker.close(publisher.channel());
            }
            Link::In(_, Sink::Coordinator) => {
                let open: Vec<Transaction> = cx.transactions.take_of((self.window.channel(), handle));
                open.into_iter().for_each(|transaction| self.roll_back(transaction, cx));
            }
            Link::Out(mut outlet) => {
                outlet.consumer_tag().into_iter().for_each(|tag| self.cancel(tag, cx));
                self.durable.remove(&handle);
                outlet.release_unsent(&mut self.window, &mut self.settlements);
                self.settlements.give_back(Holder::Link(handle), Verdict::Requeue);
            }
            Link::In(_, Sink::Management | Sink::Xa) | Link::Failed => {}
        }
        if let Some(queue) = self.temporary.remove(&handle) {
            self.start_job([Step::call(queue::Delete { queue, ..Default::default() })], Then::Nothing, cx);
        }
    }

    fn follow_plan(&mut self, attach: Attach, plan: Result<Plan, Error>, cx: &mut Context) {
        match plan {
            Ok((node, steps)) => self.start_job(steps, Then::Attach(Box::new((attach, node))), cx),
            Err(error) => self.refuse_link(answer_to(attach), error, cx),
        }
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
            Node::DynamicTarget(Hint::Topic) => queue.map(Address::Topic),
            Node::DynamicTarget(_) => queue.map(|name| Address::Queue { name, creates: None }),
            Node::Requests => return Ok(Link::In(inlet(MAX_REQUEST_BYTES), Sink::Management)),
            Node::Coordinator => {
                self.has_coordinator = true;
                return Ok(Link::In(inlet(MAX_REQUEST_BYTES), Sink::Coordinator));
            }
            Node::Xa => {
                self.uses_xa = true;
                return Ok(Link::In(inlet(MAX_REQUEST_BYTES), Sink::Xa));
            }
            Node::Responses => {
                self.responses = Some(handle);
                return Ok(Link::Out(Outlet::new(attach, None)));
            }
            Node::Consumer { tag, reading } => {
                cx.keeps_credit = false;
                let outlet = Outlet::new(attach, Some(tag)).reading(&reading);
                if let Reading::Subscription(Joining { subscription, .. }) = reading
                    && subscription.is_durable
                {
                    self.durable.insert(handle, subscription);
                }
                return Ok(Link::Out(outlet));
            }
            Node::Subscription(_) | Node::Name(_) => {
                return Err(error(AmqpError::InternalError, "a lookup is unfinished"));
            }
        };
        let channel = cx.broker.open(self.window.channel())?;
        self.publishers.insert(channel, handle);
        Ok(Link::In(
            inlet(cx.max_message_bytes),
            Sink::Publisher(Box::new(Publisher::new(channel, address, &mut cx.broker))),
        ))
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

/// A JMS session with a coordinator sends only in transactions.
fn plan_target(target: &Target, is_transacted: bool) -> Result<Plan, Error> {
    let hint = Hint::of_capabilities(&target.capabilities);
    Ok(match target.address.as_deref() {
        _ if target.dynamic => (Node::DynamicTarget(hint), vec![Step::declare_temporary(hint)]),
        None | Some("") => (Node::Target(None), Vec::new()),
        Some(management::ADDRESS) => (Node::Requests, Vec::new()),
        Some(xa::ADDRESS) => (Node::Xa, Vec::new()),
        Some(text) if let Some(name) = Name::of(text, hint) => plan_name(name),
        Some(text) => plan_address(Address::parse(text, hint)?, is_transacted),
    })
}

pub(super) fn plan_name(name: Name) -> Plan {
    let lookup: Step = Step::describe(&name);
    (Node::Name(name), vec![lookup])
}

fn plan_address(address: Address, is_transacted: bool) -> Plan {
    let check: Step = Step::require_target(&address.to_check(is_transacted));
    (Node::Target(Some(address)), vec![check])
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
