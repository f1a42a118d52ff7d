//! Has the group do what one command in a spread virtual host needs, before the core gets it (rules 14 and 15). The core names each
//! [`SpreadStep`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout_at};
use understudy_core::{
    AdminCommand, BindingDefinition, ChannelId, Command, ConnectionId, Core, SpreadObject, SpreadStep,
};
use understudy_node::Upload;
use understudy_proto as wire;
use understudy_proto::admin_change::Change;
use understudy_proto::admin_outcome::Kind;
use understudy_proto::spread_request::Action;
use understudy_record::ShortStr;

use crate::amqp::Amqp;
use crate::group::Group;

/// Long enough for a failover of any set.
const TIMEOUT: Duration = Duration::from_secs(30);

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The longest time between two checks whether the connection's earlier commands have been carried out.
const MAX_TURN_PAUSE: Duration = Duration::from_millis(32);

pub(super) struct Request {
    amqp: Arc<Amqp>,
    vhost: ShortStr,
    origin: (ConnectionId, ChannelId),
    command: Command,
    upload: Arc<Upload>,
    /// Generated names derive from this.
    random: u128,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The virtual host is not spread.
    Ordinary,
    /// The core may have the command: the group has done its part, or the core refuses it.
    Decided,
    /// The core would accept the command, although another set may lack its object or may delete it.
    Undecided,
}

/// The replies to a count or a purge so far, by set.
type Replies = BTreeMap<String, wire::SpreadReply>;

impl Request {
    pub(super) fn new(
        amqp: Arc<Amqp>,
        vhost: ShortStr,
        origin: (ConnectionId, ChannelId),
        command: Command,
        upload: Arc<Upload>,
        random: u128,
    ) -> Self {
        Self { amqp, vhost, origin, command, upload, random }
    }

    pub(super) async fn run(self: Arc<Self>) -> Outcome {
        let (mut is_everywhere, mut is_claimed) = (!self.command.changes_topology(), false);
        let (mut deadline, mut refusal, mut problem) = (None, None::<String>, None::<String>);
        loop {
            let (state, step) = match self.next_step().await {
                Ok(read) => read,
                Err(outcome) => return outcome,
            };
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + TIMEOUT);
            let step = step.filter(|step| !(is_claimed && is_claim(step)));
            let adds = matches!(step, Some(SpreadStep::Add(_) | SpreadStep::AddTemporary(_)));
            match &step {
                None if is_everywhere || Group::is_settled(&state, &self.vhost.to_text()) => return Outcome::Decided,
                Some(step @ (SpreadStep::Remove { .. } | SpreadStep::Purge(_))) => {
                    return self.finish(self.remove(step, deadline).await).await;
                }
                _ => {}
            }
            if let Some(why) = refusal.take().filter(|_| adds) {
                return self.finish(Err(why)).await;
            }
            if let Some(problem) = problem.take() {
                if Instant::now() + RETRY_PAUSE >= deadline {
                    tracing::warn!(
                        "cannot make a client's declaration in the spread vhost '{}': {problem}",
                        self.vhost
                    );
                    return if adds { Outcome::Decided } else { Outcome::Undecided };
                }
                sleep(RETRY_PAUSE).await;
            }
            let claims = step.as_ref().is_some_and(is_claim);
            is_everywhere &= !adds;
            match in_time(deadline, self.ask_first_set(step)).await {
                Ok(Some(why)) if adds => refusal = Some(why.trim_start_matches("PRECONDITION_FAILED - ").to_owned()),
                Ok(_) if claims => is_claimed = true,
                Ok(_) => {
                    (is_everywhere, is_claimed) = (true, is_claimed || adds);
                    problem = Some("this set has not received the catalog".to_owned());
                }
                Err(reason) => problem = Some(reason),
            }
        }
    }

    /// Returns the text of the group state and the step, once the core has carried out the connection's earlier commands. An unbind
    /// must not overtake a publish, for example.
    async fn next_step(self: &Arc<Self>) -> Result<(String, Option<SpreadStep>), Outcome> {
        let mut pause = Duration::from_millis(1);
        loop {
            let this = self.clone();
            let read = move |core: &Core| {
                let state = core.group().filter(|_| core.is_spread(&this.vhost))?.to_owned();
                Some(this.upload.is_idle().then(|| (state, core.spread_step(this.origin, &this.command, this.random))))
            };
            // A replica that is no longer the primary answers nothing.
            match self.amqp.core.inspect(read).await.ok_or(Outcome::Decided)?.ok_or(Outcome::Ordinary)? {
                Some(read) => return Ok(read),
                None => sleep(pause).await,
            }
            pause = MAX_TURN_PAUSE.min(pause * 2);
        }
    }

    /// Without a step, waits until every set has what this one has. Returns the reason for a refusal.
    async fn ask_first_set(&self, step: Option<SpreadStep>) -> Result<Option<String>, String> {
        let (group, unknown) = (&self.amqp.group, "the step is not one for the first set");
        let action = match step {
            None => return group.await_declarations().await.map(|()| None),
            Some(SpreadStep::Add(command)) => {
                let outcomes = group.administer(vec![to_wire(command).ok_or(unknown)?]).await?;
                return Ok(outcomes.into_iter().find(|it| it.kind() == Kind::Refused).map(|refusal| refusal.why));
            }
            Some(SpreadStep::AddTemporary(command)) => Action::Declare(to_wire(command).ok_or(unknown)?),
            Some(SpreadStep::Probe(queue)) if self.has_not_ended(&queue).await? => return Ok(None),
            Some(SpreadStep::Probe(object) | SpreadStep::Claim { object, is_review: true }) => {
                Action::Review(object.key())
            }
            Some(SpreadStep::Claim { object, .. }) => Action::Claim(object.key()),
            Some(_) => return Err(unknown.to_owned()),
        };
        Ok(group.ask_spread(None, action).await?.refusal)
    }

    /// See [`SpreadStep::Probe`]. `false` also if a set does not answer.
    async fn has_not_ended(&self, queue: &SpreadObject) -> Result<bool, String> {
        let (group, mut is_unconsumed) = (&self.amqp.group, true);
        let (sets, mut replies) = (group.sets_with_fragments()?, FuturesUnordered::new());
        for set in &sets {
            replies.push(group.ask_spread(Some(set), Action::Count(queue.key())));
        }
        while let Some(reply) = replies.next().await {
            let reply = reply.unwrap_or_default();
            if reply.consumers > 0 {
                return Ok(true);
            }
            is_unconsumed &= reply.unconsumed;
        }
        Ok(is_unconsumed)
    }

    /// Makes a removal or a purge. Returns the number of messages, or the text of the client's error.
    async fn remove(&self, step: &SpreadStep, deadline: Instant) -> Result<u64, String> {
        let mut replies = Replies::new();
        loop {
            match in_time(deadline, self.try_remove(step, &mut replies)).await {
                Ok(Some(refusal)) => return Err(refusal),
                Ok(None) => return Ok(replies.values().map(|reply| reply.messages).fold(0, u64::saturating_add)),
                Err(problem) if Instant::now() + RETRY_PAUSE >= deadline => {
                    return Err(format!(
                        "the change may be incomplete; repeat it when all sets are available: {problem}"
                    ));
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Returns the reason for a refusal.
    async fn try_remove(&self, step: &SpreadStep, replies: &mut Replies) -> Result<Option<String>, String> {
        let SpreadStep::Remove { object, if_unused } = step else {
            let SpreadStep::Purge(queue) = step else { return Ok(None) };
            return self.ask_each_set(Action::Purge(queue.key()), replies).await;
        };
        if let SpreadObject::Queue { vhost, name } = object {
            if let Some(refusal) = self.ask_each_set(Action::Count(object.key()), replies).await? {
                return Ok(Some(refusal));
            }
            if *if_unused && replies.values().any(|reply| reply.consumers > 0) {
                return Ok(Some(format!("queue '{name}' in vhost '{vhost}' in use")));
            }
        }
        Ok(self.amqp.group.ask_spread(None, Action::Remove(object.key())).await?.refusal)
    }

    /// Asks the sets that have not replied yet. Returns the reason for a refusal.
    async fn ask_each_set(&self, action: Action, replies: &mut Replies) -> Result<Option<String>, String> {
        let (group, mut problem) = (&self.amqp.group, None);
        let mut sets = group.sets_with_fragments()?;
        // The command itself purges this set's fragment.
        let is_left = |set: &str| matches!(action, Action::Purge(_)) && Some(set) == group.own_set();
        sets.retain(|set| !replies.contains_key(set) && !is_left(set));
        let calls: Vec<_> = sets.iter().map(|set| group.ask_spread(Some(set), action.clone())).collect();
        let outcomes = join_all(calls).await;
        for (set, outcome) in sets.into_iter().zip(outcomes) {
            match outcome {
                Ok(reply) if reply.refusal.is_some() => return Ok(reply.refusal),
                Ok(reply) => _ = replies.insert(set, reply),
                Err(reason) => problem = Some(reason),
            }
        }
        problem.map_or(Ok(None), Err)
    }

    /// Tells the core the number of removed messages, or the text of the command's error.
    async fn finish(&self, outcome: Result<u64, String>) -> Outcome {
        let connection = self.origin.0;
        self.amqp.core.inspect(move |core| core.finish_spread_step(connection, outcome)).await;
        Outcome::Decided
    }
}

fn is_claim(step: &SpreadStep) -> bool {
    matches!(step, SpreadStep::Claim { .. } | SpreadStep::Probe(_))
}

async fn in_time<T>(deadline: Instant, call: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    timeout_at(deadline, call).await.unwrap_or_else(|_| Err(format!("no answer within {TIMEOUT:?}")))
}

fn to_wire(command: AdminCommand) -> Option<wire::AdminChange> {
    let (text, bytes) = (|name: ShortStr| name.to_text().into_owned(), |name: ShortStr| name.bytes().clone());
    let change = match command {
        AdminCommand::DeclareQueue { vhost, name, durable, auto_delete, arguments } => {
            Change::DeclareQueue(wire::QueueDefinition {
                vhost: text(vhost),
                name: bytes(name),
                durable,
                auto_delete,
                arguments,
            })
        }
        AdminCommand::DeclareExchange { vhost, name, kind, durable, auto_delete, internal, arguments } => {
            let (kind, arguments) = kind.declaration(&arguments);
            let (vhost, name, r#type) = (text(vhost), bytes(name), kind.to_owned());
            Change::DeclareExchange(wire::ExchangeDefinition {
                vhost,
                name,
                r#type,
                durable,
                auto_delete,
                internal,
                arguments,
            })
        }
        AdminCommand::Bind(BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments }) => {
            let (vhost, [source, destination, routing_key]) =
                (text(vhost), [source, destination, routing_key].map(bytes));
            Change::Bind(wire::BindingDefinition { vhost, source, destination, to_queue, routing_key, arguments })
        }
        _ => return None,
    };
    Some(wire::AdminChange { change: Some(change) })
}
