//! Plans the calls that attach a receiver to its source.

use fe2o3_amqp_types::definitions::AmqpError;
use fe2o3_amqp_types::messaging::{DistributionMode, TerminusDurability};
use fe2o3_amqp_types::performatives::Attach;
use fe2o3_amqp_types::primitives::{Symbol, Value};
use understudy_protocol::extension::{Credit, Extension, QueueInfo};
use understudy_protocol::{FieldTable, basic, queue, stream};
use understudy_record::ShortStr;

use super::attach::{Node, Plan, plan_name};
use super::{Context, Session};
use crate::address::{self, Address, Hint, Name, has};
use crate::error::{Error, error, invalid, over_limit, unsupported};
use crate::filters::Filters;
use crate::job::{Step, is_stream};
use crate::management;
use crate::stream_filters::{self, ONLY_FOR_STREAMS};
use crate::subscription::{Definition, Subscription};

/// A subscription that is not durable ends with its last consumer, which may leave between two calls of a new one.
const MAX_ATTEMPTS: u8 = 8;

/// Ends the tag of a consumer with a stored offset, so that its deliveries are recognised even after its link has gone.
pub(super) const STORED_OFFSET_MARK: &str = "s";

/// How a consumer relates to its queue.
pub(crate) enum Reading {
    Queue,
    Stream,
    Copies,
    /// The queue ends with the link.
    Temporary,
    Subscription(Joining),
}

/// A receiver's request for a subscription.
#[derive(Clone)]
pub(crate) struct Joining {
    pub(super) subscription: Subscription,
    /// `None` if the link has no source, and so asks for the subscription as it is.
    wanted: Option<Definition>,
    attempts: u8,
}

impl Joining {
    /// Also checks the source, so that a request that will be refused replaces nothing.
    fn look_up(self) -> Plan {
        let check = self.wanted.as_ref().map(|wanted| wanted.require_source(self.subscription.queue.clone()));
        let describe = Step::call(Extension::DescribeQueue { queue: self.subscription.queue.clone() });
        (
            Node::Subscription(Self { attempts: self.attempts + 1, ..self }),
            check.into_iter().chain([describe]).collect(),
        )
    }
}

impl Session {
    /// `resolved` is the meaning of the source's [`Name`], once that has been looked up.
    pub(super) fn plan_source(
        &mut self,
        attach: &Attach,
        resolved: Option<(Address, Option<ShortStr>)>,
        cx: &mut Context,
    ) -> Result<Plan, Error> {
        // The new link must get those messages first.
        while cx.has_stranded && self.settlements.expire_detached() {}
        let Some(source) = attach.source.as_deref() else { return look_up(attach, None, true, cx) };
        let (filters, hint) = (Filters::parse(source.filter.as_ref())?, Hint::of_capabilities(&source.capabilities));
        let stream_arguments: FieldTable = stream_filters::to_arguments(source.filter.as_ref())?;
        let needs_stream: bool = !stream_arguments.is_empty();
        let (resolved, topic): (Option<Address>, Option<ShortStr>) =
            resolved.map_or((None, None), |it| (Some(it.0), it.1));
        let address = match source.address.as_deref() {
            _ if source.dynamic => None,
            _ if resolved.is_some() => resolved,
            Some(text) if let Some(name) = Name::of(text, hint) => return Ok(plan_name(name)),
            Some(management::ADDRESS) if needs_stream || filters != Filters::default() => {
                return Err(unsupported("filters on /management"));
            }
            Some(management::ADDRESS) => {
                let is_taken = self.responses.map(|_| over_limit("a session may have one receiver of /management"));
                return is_taken.map_or(Ok((Node::Responses, Vec::new())), Err);
            }
            Some(text) => Some(Address::parse(text, hint)?),
            None => return Err(invalid("a source needs an address unless it is dynamic")),
        };
        let (exchange, key) = address.as_ref().map(Address::route).unwrap_or_default();
        let (key, is_shared) = (key.unwrap_or_default(), has(&source.capabilities, "shared"));
        if filters.no_local && (exchange != address::topic_exchange() || is_shared) {
            return Err(unsupported("no-local filters on anything but an unshared subscription to amq.topic"));
        }
        let mut consume = basic::Consume { arguments: filters.to_arguments(cx.origin), ..Default::default() };
        let (reading, steps) = match address {
            Some(Address::Queue { creates, .. }) => {
                let (mut before, after): (Vec<Step>, Vec<Step>) = queue_checks(&key, creates, needs_stream);
                before.extend(topic.map(|routing_key| {
                    let (queue, exchange) = (key.clone(), address::topic_exchange());
                    Step::call(queue::Bind { queue, exchange, routing_key, ..Default::default() })
                }));
                consume.queue = key;
                stream_arguments.iter().for_each(|(name, value)| consume.arguments.insert(name.clone(), value.clone()));
                let copies = matches!(source.distribution_mode, Some(DistributionMode::Copy));
                let reading: Reading = if copies { Reading::Copies } else { Reading::Queue };
                let (node, steps): Plan = self.add_consume(before, attach, consume, reading, cx)?;
                return Ok((node, steps.into_iter().chain(after).collect()));
            }
            _ if needs_stream => return Err(unsupported(ONLY_FOR_STREAMS)),
            None => (Reading::Temporary, vec![Step::declare_temporary(hint)]),
            Some(_) => {
                filters.check_for_binding()?;
                let hint: Hint = if exchange == address::topic_exchange() { Hint::Topic } else { hint };
                let definition = Definition { exchange, key, filters, is_shared };
                let is_durable = !matches!(source.durable, TerminusDurability::None);
                if is_durable || is_shared {
                    return look_up(attach, Some(definition), is_durable, cx);
                }
                consume.arguments = FieldTable::new();
                let bind = definition.bind(ShortStr::EMPTY, cx.origin);
                (Reading::Temporary, vec![Step::declare_temporary(hint), Step::call(bind)])
            }
        };
        self.add_consume(steps, attach, consume, reading, cx)
    }

    /// Continues after the lookup. As JMS requires, an unused subscription with another topic or selector is replaced.
    pub(super) fn plan_subscription(
        &mut self,
        attach: &mut Attach,
        joining: Joining,
        found: Option<&QueueInfo>,
        cx: &mut Context,
    ) -> Result<Plan, Error> {
        let Joining { subscription, wanted, .. } = joining.clone();
        let stored = found.map(|queue| subscription.check(queue, wanted.as_ref())).transpose()?;
        let missing = || error(AmqpError::NotFound, format!("no durable subscription '{}'", attach.name));
        let definition = wanted.as_ref().or(stored.as_ref()).ok_or_else(missing)?;
        let reading = Reading::Subscription(joining);
        let (queue, exclusive) = (subscription.queue.clone(), !definition.is_shared);
        let consume = basic::Consume { queue: queue.clone(), exclusive, ..Default::default() };
        if wanted.is_none() {
            attach.source = Some(Box::new(definition.to_source()));
            return self.add_consume(Vec::new(), attach, consume, reading, cx);
        }
        let declare = || Step::call(subscription.declare(definition));
        let delete = stored.as_ref().filter(|stored| *stored != definition).map(|_| Step::call(subscription.delete()));
        let (node, mut steps) =
            self.add_consume(delete.into_iter().chain([declare()]).collect(), attach, consume, reading, cx)?;
        // Until it has this consumer, another client can replace the queue. So check it again, and bind it only then.
        steps.extend([declare(), Step::call(definition.bind(queue, cx.origin))]);
        Ok((node, steps))
    }

    /// Cancels the consumer of a failed attach. Returns a plan if another attempt may succeed.
    pub(super) fn withdraw(&mut self, node: Node, cause: Error, cx: &mut Context) -> Result<Plan, Error> {
        let Node::Consumer { tag, reading } = node else { return Err(cause) };
        self.cancel(&tag, cx);
        let Reading::Subscription(joining) = reading else { return Err(cause) };
        let may_have_ended = cause.condition == AmqpError::NotFound.into() && !joining.subscription.is_durable;
        if may_have_ended && joining.attempts < MAX_ATTEMPTS { Ok(joining.look_up()) } else { Err(cause) }
    }

    pub(super) fn cancel(&mut self, tag: &ShortStr, cx: &mut Context) {
        if let Some(((consumer_tag, _), channel)) = self.consumers.remove_entry(tag).zip(self.settlements.channel()) {
            cx.broker.send(channel, basic::Cancel { consumer_tag, no_wait: true });
        }
    }

    /// Registers the consumer already, so that its cancellation during the job is noticed.
    fn add_consume(
        &mut self,
        mut steps: Vec<Step>,
        attach: &Attach,
        consume: basic::Consume,
        reading: Reading,
        cx: &mut Context,
    ) -> Result<Plan, Error> {
        let name = &attach.name[..attach.name.floor_char_boundary(200)];
        let mark: &str = if consume.arguments.contains(stream::OFFSET_NAME) { STORED_OFFSET_MARK } else { "" };
        let tag = ShortStr::new(format!("{name}#{}{mark}", cx.serial()).into()).unwrap_or_default();
        let credit = if matches!(reading, Reading::Copies) { Credit::for_browser() } else { Credit::default() };
        let arguments = credit.add_to(match priority(attach)? {
            // A stream refuses the argument.
            0 => consume.arguments,
            priority => consume.arguments.with("x-priority", priority),
        });
        let consume = basic::Consume { consumer_tag: tag.clone(), arguments, ..consume };
        steps.push(Step::Call(self.settlements.open(self.window.channel(), &mut cx.broker)?, consume.into()));
        self.consumers.insert(tag.clone(), attach.handle.0);
        Ok((Node::Consumer { tag, reading }, steps))
    }
}

/// The steps before and after the consume. They find out whether the queue is a stream, which is certain only afterwards:
/// until it has the consumer, another client can replace it unnoticed.
fn queue_checks(queue: &ShortStr, creates: Option<Hint>, needs_stream: bool) -> (Vec<Step>, Vec<Step>) {
    let describe = || Extension::DescribeQueue { queue: queue.clone() };
    let require = |creates: Option<Hint>| Step::require(describe(), &Address::Queue { name: queue.clone(), creates });
    if needs_stream {
        // Also check beforehand, because cancelling the consumer could delete an auto-delete queue.
        let check = || vec![require(None), Step::RefuseIf(|queue| !is_stream(queue), unsupported(ONLY_FOR_STREAMS))];
        return (check(), check());
    }
    (Vec::from_iter(creates.map(|_| require(creates))), vec![Step::call(describe())])
}

/// The links of a shared subscription have its name up to a `|`.
fn look_up(attach: &Attach, wanted: Option<Definition>, is_durable: bool, cx: &Context) -> Result<Plan, Error> {
    let capabilities = attach.source.as_ref().map_or(&attach.desired_capabilities, |source| &source.capabilities);
    let is_shared = has(capabilities, "shared");
    let client = if is_shared && has(capabilities, "global") { "" } else { &cx.container_id };
    let name = attach.name.split('|').next().filter(|_| is_shared).unwrap_or(&attach.name);
    Ok(Joining { subscription: Subscription::named(client, name, is_durable)?, wanted, attempts: 0 }.look_up())
}

fn priority(attach: &Attach) -> Result<i64, Error> {
    match attach.properties.as_ref().and_then(|it| it.get(&Symbol::from("rabbitmq:priority"))) {
        None => Ok(0),
        Some(Value::Int(priority)) => Ok((*priority).into()),
        Some(Value::Uint(priority)) => Ok((*priority).into()),
        Some(Value::Long(priority)) => Ok(*priority),
        Some(_) => Err(invalid("rabbitmq:priority must be an int")),
    }
}
