//! Permission checks, as in RabbitMQ. A user's patterns select the queues and exchanges of a virtual host that it may
//! *configure*, *write* to and *read* from. Topic permissions select the routing keys that it may write and read at a
//! topic exchange.
//!
//! | Operation | Required permissions |
//! | --- | --- |
//! | Declare (unless passive) or delete a queue or an exchange | configure |
//! | Declare a queue passively | any of the three on the queue, or what a publish to it needs |
//! | Create a queue with `x-dead-letter-exchange` | also read on the queue, write on that exchange |
//! | Create an exchange with `alternate-exchange` | also read on the exchange, write on the alternate |
//! | Bind, unbind | write on the destination, read on the source and on the routing key there |
//! | Publish | write on the exchange and on the routing keys there |
//! | Consume, get, purge | read on the queue |
//!
//! The default exchange is checked as `amq.default`, and a bridge as its proxy. A pattern matches anywhere in a name unless it is anchored, and an
//! empty pattern matches only the empty name. Routing keys are unrestricted unless a topic permission names the
//! exchange.
//!
//! A topic permission for `amq.default` selects the queues that a user may send to by name.
//!
//! A new dead-letter exchange, alternate exchange or binding to an exchange needs the topic permission for every routing key that
//! it can carry there: the `x-dead-letter-routing-key`, or else all.
//!
//! A delay exchange of AMQP 1.0 passes its messages to one target. Declaring it and writing to it are checked as writing to
//! that target. A binding from it, or any other declaration, would divert other users' messages and needs full access.
//!
//! A client with several [roles](Principal) may do what any one of them may do.
//!
//! Each connection caches the names and routing keys it was allowed, so a repeated publish costs one table lookup. A user with full
//! access needs no lookup. The caches are cleared when a permission changes.

use std::hash::Hash;

use hashbrown::HashSet;
use understudy_protocol::extension::{DELAY_EXCHANGE_PREFIX, delay_exchange_arguments};
use understudy_protocol::{FieldTable, Properties};
use understudy_record::{Destination, ExchangeKind, Permission, ShortStr, VhostId};

use crate::arguments::{self, ALTERNATE_EXCHANGE, DEAD_LETTER_EXCHANGE, DEAD_LETTER_ROUTING_KEY};
use crate::bounds::MAX_MATCH_MICROSECONDS;
use crate::command::{Command, RESERVED_PREFIX, bridged_name, is_pseudo_queue, is_reply_queue};
use crate::error::{self, Failure};
use crate::policy::pattern::pattern_error;
use crate::policy::pattern_cache::matches_all;
use crate::policy::pcre::commented_text;
use crate::policy::selection::Target;
use crate::principal::Principal;
use crate::routing::cc_bcc;
use crate::routing::exchange::Exchange;
use crate::state::State;
use crate::work::Work;

/// Allowed names that one connection caches per [`Need`]. A full cache is cleared, so a connection that cycles through
/// more exchanges than this repeats some pattern matches.
const MAX_REMEMBERED: usize = 1024;

const DEFAULT_EXCHANGE: &str = "amq.default";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Configure,
    Write,
    Read,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Exchange,
    Queue,
}

/// The permissions of one connection.
#[derive(Debug)]
pub(crate) enum Access {
    All,
    By(Box<Restricted>),
}

#[derive(Debug)]
pub(crate) struct Restricted {
    /// The stored users whose permissions apply.
    grantees: Box<[ShortStr]>,
    has_topic_permissions: bool,
    /// The allowed names, indexed by [`Need`].
    names: [HashSet<ShortStr>; 3],
    /// The exchanges and routing keys that may be written, and those that may be read.
    topics: [HashSet<(ShortStr, ShortStr)>; 2],
}

/// # Errors
/// If the pattern is invalid.
pub(crate) fn check_pattern(text: &str, state: &State) -> Result<(), String> {
    check_expanded(text, text, state)
}

/// Errors quote `text`.
fn check_expanded(text: &str, expanded: &str, state: &State) -> Result<(), String> {
    let text = commented_text(text).unwrap_or_else(|| text.to_owned());
    let regex = state.permission_patterns().compile(expanded, state.work());
    regex.map(drop).map_err(|why| invalid_permission_pattern(&text, &why))
}

pub(crate) fn invalid_permission_pattern(text: &str, why: &str) -> String {
    format!("'{text}' is not a valid pattern: {}", pattern_error(why))
}

/// Replaces `{username}` and `{vhost}` with these names, escaped so that they match literally.
fn expand(pattern: &str, user: &ShortStr, vhost: &ShortStr) -> String {
    if !pattern.contains('{') {
        return pattern.to_owned();
    }
    let literal = |name: &ShortStr| regex::escape(&name.to_text());
    pattern.replace("{username}", &literal(user)).replace("{vhost}", &literal(vhost))
}

/// A topic pattern with a stand-in for the names, as it is validated.
pub(crate) fn with_sample_names(text: &str) -> String {
    let name = ShortStr::from_static("name");
    expand(text, &name, &name)
}

pub(crate) fn check_topic_pattern(text: &str, state: &State) -> Result<(), String> {
    check_expanded(text, &with_sample_names(text), state)
}

/// Indexed by [`Need`].
fn patterns(permission: &Permission) -> [&str; 3] {
    [&permission.configure, &permission.write, &permission.read]
}

fn permits(state: &State, user: &ShortStr, vhost: VhostId, need: Need, name: &ShortStr) -> bool {
    let is_match = |text| state.permission_patterns().is_match(text, name.as_bytes(), state.work());
    state.accounts().permission(user, vhost).is_some_and(|it| is_match(patterns(it)[need as usize]))
}

fn remember<T: Eq + Hash>(cache: &mut HashSet<T>, allowed: T) {
    if cache.len() >= MAX_REMEMBERED {
        cache.clear();
    }
    cache.insert(allowed);
}

/// The target that the name of a delay exchange stands for.
pub(crate) fn delay_target(name: &ShortStr) -> Option<ShortStr> {
    match name.as_bytes().strip_prefix(DELAY_EXCHANGE_PREFIX)? {
        target if target == DEFAULT_EXCHANGE.as_bytes() => Some(ShortStr::EMPTY),
        target => ShortStr::new(target.to_vec().into()),
    }
}

fn declares_delay_exchange(command: &Command) -> bool {
    let Command::ExchangeDeclare { name, kind, durable: true, auto_delete: false, internal: false, arguments, .. } =
        command
    else {
        return false;
    };
    ExchangeKind::from_name(kind.as_bytes()) == Some(ExchangeKind::DelayedMessage)
        && delay_target(name).is_some_and(|target| arguments::encode(&delay_exchange_arguments(target)) == arguments)
}

/// One command's checks.
pub(super) struct Check<'a> {
    restricted: &'a mut Restricted,
    state: &'a State,
    vhost: VhostId,
    user: &'a str,
}

impl Check<'_> {
    pub(super) fn of(&mut self, need: Need, kind: Kind, name: &ShortStr) -> Result<(), Failure> {
        if let Some(target) = delay_target(name).filter(|_| kind == Kind::Exchange && need != Need::Configure) {
            let known = self.state.vhost(self.vhost).exchanges.get(&target);
            let is_open = known.is_some_and(|it| !it.spec.internal && delay_target(&target).is_none());
            return match need == Need::Write && (is_open || target.is_empty()) {
                true => self.of(need, kind, &target),
                false => Err(error::access_refused(&self.object(kind, name), self.user)),
            };
        }
        let default = ShortStr::from_static(DEFAULT_EXCHANGE);
        let name = if kind == Kind::Exchange && name.is_empty() { &default } else { name };
        let proxy = bridged_name(name);
        let name = proxy.as_ref().unwrap_or(name);
        match self.allows(need, name) {
            true => Ok(()),
            false => Err(error::access_refused(&self.object(kind, name), self.user)),
        }
    }

    fn allows(&mut self, need: Need, name: &ShortStr) -> bool {
        let Restricted { grantees, names, .. } = &mut *self.restricted;
        if names[need as usize].contains(name) {
            return true;
        }
        let is_allowed = grantees.iter().any(|user| permits(self.state, user, self.vhost, need, name));
        if is_allowed {
            remember(&mut names[need as usize], name.detached());
        }
        is_allowed
    }

    fn object(&self, kind: Kind, name: &ShortStr) -> String {
        let vhost = self.state.vhost(self.vhost).name();
        match kind {
            Kind::Exchange => error::exchange(vhost, name),
            Kind::Queue => error::queue(vhost, name),
        }
    }

    /// `need` is `Write` or `Read`.
    pub(super) fn of_topics(
        &mut self,
        need: Need,
        exchange: &ShortStr,
        keys: impl FnOnce() -> Result<Vec<ShortStr>, Failure>,
    ) -> Result<(), Failure> {
        self.of_keys(need, exchange, false, || keys().map(Some))
    }

    /// `keys` returns `None` for any key. `is_lasting`: the permission also counts if the exchange does not exist yet.
    fn of_keys(
        &mut self,
        need: Need,
        exchange: &ShortStr,
        is_lasting: bool,
        keys: impl FnOnce() -> Result<Option<Vec<ShortStr>>, Failure>,
    ) -> Result<(), Failure> {
        let target = delay_target(exchange);
        let exchange = target.as_ref().unwrap_or(exchange);
        let proxy = bridged_name(exchange);
        let exchange = proxy.as_ref().unwrap_or(exchange);
        let (names_queues, default): (bool, ShortStr) = (exchange.is_empty(), ShortStr::from_static(DEFAULT_EXCHANGE));
        let exchange = if names_queues { &default } else { exchange };
        let Restricted { grantees, has_topic_permissions: true, topics, .. } = &mut *self.restricted else {
            return Ok(());
        };
        let (state, vhost) = (self.state, self.vhost);
        let topic_permission = |user: &ShortStr| state.accounts().topic_permission(user, vhost, exchange);
        if grantees.iter().all(|user| topic_permission(user).is_none()) {
            return Ok(());
        }
        let here = self.state.vhost(self.vhost);
        // The type of a proxy is not known here.
        let may_be_topic = || is_lasting || self.state.proxy_upstream(self.vhost, Target::Exchange, exchange).is_some();
        if !names_queues && !here.exchanges.get(exchange).map_or_else(may_be_topic, Exchange::is_topic) {
            return Ok(());
        }
        let remembered = &mut topics[usize::from(need == Need::Read)];
        // One pattern for each user that may use the exchange. `None` allows any key.
        let key_patterns = || -> Vec<Option<String>> {
            let person = ShortStr::try_from(Principal::parse(self.user).person()).unwrap_or_default();
            let users =
                grantees.iter().filter(|user| grantees.len() == 1 || permits(state, user, vhost, need, exchange));
            let texts = users
                .map(|user| topic_permission(user).map(|it| if need == Need::Read { &it.read } else { &it.write }));
            texts.map(|text| Some(expand(text?, &person, here.name()))).collect()
        };
        let Some(keys) = keys()? else {
            if key_patterns().iter().any(|it| it.as_deref().is_none_or(matches_all)) {
                return Ok(());
            }
            let object: String = self.object(Kind::Exchange, exchange);
            return Err(error::access_refused(&format!("a route with any routing key to {object}"), self.user));
        };
        // A message can have a thousand keys, each of which may be expensive.
        let (work, mut expanded) = (Work::default(), None);
        let mut is_allowed = |key: &ShortStr| {
            if remembered.contains(&(exchange.clone(), key.clone())) {
                return true;
            }
            let is_match = |pattern: &String| {
                work.units() <= MAX_MATCH_MICROSECONDS
                    && state.permission_patterns().is_match(pattern, key.as_bytes(), &work)
            };
            let is_allowed =
                expanded.get_or_insert_with(key_patterns).iter().any(|it| it.as_ref().is_none_or(is_match));
            if is_allowed {
                remember(remembered, (exchange.detached(), key.detached()));
            }
            is_allowed
        };
        let refused = keys.into_iter().find(|key| !is_allowed(key));
        self.state.work().add(work.units());
        refused.map_or(Ok(()), |key| {
            let object = match work.units() > MAX_MATCH_MICROSECONDS {
                true => "routing keys that take too long to match (simplify the topic permission)".to_owned(),
                false if names_queues => format!("queue '{key}'"),
                false => format!("topic '{key}'"),
            };
            let object = format!("{object} in {}", self.object(Kind::Exchange, exchange));
            Err(error::access_refused(&object, self.user))
        })
    }

    /// For a new queue or exchange whose `arguments` may make it pass messages on to another exchange.
    pub(super) fn of_forwarding(&mut self, kind: Kind, name: &ShortStr, arguments: &FieldTable) -> Result<(), Failure> {
        let text = |argument: &str| arguments.get(argument).and_then(|it| ShortStr::new(it.as_bytes()?.clone()));
        let (target, key): (Option<ShortStr>, Option<ShortStr>) = match kind {
            // An empty alternate exchange gets no messages.
            Kind::Exchange => (text(ALTERNATE_EXCHANGE).filter(|it| !it.is_empty()), None),
            Kind::Queue => (text(DEAD_LETTER_EXCHANGE), text(DEAD_LETTER_ROUTING_KEY)),
        };
        let Some(target) = target else { return Ok(()) };
        self.of(Need::Read, kind, name)?;
        self.of(Need::Write, Kind::Exchange, &target)?;
        self.of_route(&target, key)
    }

    /// For every new route into an exchange. Without a `key` it carries the publishers' own, which may be any.
    fn of_route(&mut self, target: &ShortStr, key: Option<ShortStr>) -> Result<(), Failure> {
        self.of_keys(Need::Write, target, true, || Ok(key.map(|key| vec![key])))
    }

    /// For a binding that takes messages into the exchange `destination`. Repeating one gives no further access.
    fn of_exchange_binding(
        &mut self,
        destination: &ShortStr,
        source: &ShortStr,
        key: &ShortStr,
    ) -> Result<(), Failure> {
        self.of_binding(Kind::Exchange, destination, source, key)?;
        self.of_route(destination, None).or_else(|refusal| {
            let destination = Destination::Exchange(destination.clone());
            let mut known = self.state.bindings_to(self.vhost, &destination).inspect(|_| self.state.work().add(1));
            if known.any(|it| (&it.source, &it.routing_key) == (source, key)) { Ok(()) } else { Err(refusal) }
        })
    }

    /// Senders ask whether their queue exists, as shovels do, and often have no permission on its own name.
    fn of_passive_declaration(&mut self, queue: &ShortStr) -> Result<(), Failure> {
        let default: ShortStr = ShortStr::EMPTY;
        let may_send = |check: &mut Self| {
            check.of(Need::Write, Kind::Exchange, &default).is_ok()
                && check.of_topics(Need::Write, &default, || Ok(vec![queue.clone()])).is_ok()
        };
        self.of(Need::Read, Kind::Queue, queue)
            .or_else(|_| self.of(Need::Write, Kind::Queue, queue))
            .or_else(|_| self.of(Need::Configure, Kind::Queue, queue))
            .or_else(|refusal| if may_send(self) { Ok(()) } else { Err(refusal) })
    }

    fn of_binding(
        &mut self,
        kind: Kind,
        destination: &ShortStr,
        source: &ShortStr,
        key: &ShortStr,
    ) -> Result<(), Failure> {
        self.of(Need::Write, kind, destination)?;
        if source.is_empty() || destination.is_empty() {
            return Ok(()); // the method itself refuses the default exchange
        }
        self.of(Need::Read, Kind::Exchange, source)?;
        self.of_topics(Need::Read, source, || Ok(vec![key.clone()]))
    }

    /// For a command that is not carried out here: also makes the checks that are otherwise part of carrying it out.
    pub(super) fn whole_command(&mut self, command: &Command) -> Result<(), Failure> {
        let (kind, name, arguments) = match command {
            Command::ExchangeDeclare { passive: false, name, arguments, .. } if delay_target(name).is_none() => {
                (Kind::Exchange, name, arguments)
            }
            Command::QueueDeclare { passive: false, name, arguments, .. } => (Kind::Queue, name, arguments),
            command => return self.command(command, &ShortStr::EMPTY),
        };
        self.of(Need::Configure, kind, name)?;
        let here = self.state.vhost(self.vhost);
        let exists: bool =
            if kind == Kind::Queue { here.names.contains_key(name) } else { here.exchanges.contains_key(name) };
        if exists {
            return Ok(());
        }
        self.of_forwarding(kind, name, &arguments::decode(arguments).ok_or_else(error::malformed_table)?)
    }

    /// `last` is the queue that an empty queue name refers to. An invalid command passes this check, so that executing
    /// it reports the actual error.
    pub(super) fn command(&mut self, command: &Command, last: &ShortStr) -> Result<(), Failure> {
        let resolved = |queue: &ShortStr| Some(if queue.is_empty() { last } else { queue }.clone());
        let resolved = |queue: &ShortStr| resolved(queue).filter(|queue| !queue.is_empty());
        let (need, kind, name) = match command {
            Command::ExchangeDeclare { passive: false, name, .. } if delay_target(name).is_some() => {
                if !declares_delay_exchange(command) {
                    return Err(error::access_refused(&self.object(Kind::Exchange, name), self.user));
                }
                (Need::Write, Kind::Exchange, Some(name.clone()))
            }
            Command::ExchangeDeclare { passive: false, name, kind, arguments, .. } => {
                if name.is_empty() || ExchangeKind::of_declaration(kind.as_bytes(), arguments).is_none() {
                    return Ok(());
                }
                (Need::Configure, Kind::Exchange, Some(name.clone()))
            }
            Command::ExchangeDelete { name, .. } => {
                let is_reserved = name.as_bytes().starts_with(RESERVED_PREFIX) && bridged_name(name).is_none();
                let deletable = !name.is_empty() && !is_reserved;
                (Need::Configure, Kind::Exchange, deletable.then(|| name.clone()))
            }
            // This closes a bridge, which is part of deleting its proxy.
            Command::ExchangeBind { destination, source, .. }
                if destination == source && bridged_name(source).is_some() =>
            {
                (Need::Configure, Kind::Exchange, Some(source.clone()))
            }
            Command::QueueDeclare { passive: false, name, .. } => {
                // A server-named queue is checked once it has its name.
                let declarable = !name.is_empty() && !name.as_bytes().starts_with(RESERVED_PREFIX);
                (Need::Configure, Kind::Queue, declarable.then(|| name.clone()))
            }
            Command::QueueDeclare { name, .. }
                if !name.is_empty() && !is_pseudo_queue(name) && !is_reply_queue(name) =>
            {
                return self.of_passive_declaration(name);
            }
            Command::QueueDelete { queue, .. } => (Need::Configure, Kind::Queue, resolved(queue)),
            Command::QueuePurge { queue, .. } | Command::BasicGet { queue, .. } => {
                (Need::Read, Kind::Queue, resolved(queue))
            }
            Command::BasicConsume { queue, .. } => {
                (Need::Read, Kind::Queue, resolved(queue).filter(|queue| !is_pseudo_queue(queue)))
            }
            Command::PublishBegin(publish) | Command::BasicPublish(publish) => {
                self.of(Need::Write, Kind::Exchange, &publish.exchange)?;
                return self.of_topics(Need::Write, &publish.exchange, || {
                    let (mut keys, _) = cc_bcc::of(&Properties::from_raw(publish.properties.clone()), false)?;
                    keys.insert(0, publish.routing_key.clone());
                    Ok(keys)
                });
            }
            Command::QueueBind { queue, exchange, routing_key, .. }
            | Command::QueueUnbind { queue, exchange, routing_key, .. } => {
                let Some(name) = resolved(queue) else { return Ok(()) };
                let key = if queue.is_empty() && routing_key.is_empty() { &name } else { routing_key };
                return self.of_binding(Kind::Queue, &name, exchange, key);
            }
            Command::ExchangeBind { destination, source, routing_key, .. } => {
                return self.of_exchange_binding(destination, source, routing_key);
            }
            Command::ExchangeUnbind { destination, source, routing_key, .. } => {
                return self.of_binding(Kind::Exchange, destination, source, routing_key);
            }
            _ => return Ok(()),
        };
        name.map_or(Ok(()), |name| self.of(need, kind, &name))
    }
}

impl Access {
    pub(super) fn of(principal: Principal<'_>, vhost: VhostId, state: &State) -> Self {
        let (grantees, accounts): (Box<[ShortStr]>, _) = (principal.grantees().collect(), state.accounts());
        let has_topics = |user: &ShortStr| accounts.topic_permissions_of(user, vhost).next().is_some();
        let has_all =
            |user| accounts.permission(user, vhost).is_some_and(|it| patterns(it).into_iter().all(matches_all));
        if grantees.iter().any(|user| has_all(user) && !has_topics(user)) {
            return Self::All;
        }
        let has_topic_permissions = grantees.iter().any(has_topics);
        let (names, topics) = Default::default();
        Self::By(Box::new(Restricted { grantees, has_topic_permissions, names, topics }))
    }

    /// `None` if the user may do everything.
    pub(super) fn checker<'a>(&'a mut self, state: &'a State, vhost: VhostId, user: &'a str) -> Option<Check<'a>> {
        let Self::By(restricted) = self else { return None };
        Some(Check { restricted, state, vhost, user })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::pattern_cache::PatternCache;

    fn matches(pattern: &str, name: impl AsRef<[u8]>) -> bool {
        PatternCache::default().is_match(pattern, name.as_ref(), &Work::default())
    }

    #[test]
    fn a_pattern_matches_anywhere_unless_it_is_anchored_and_an_empty_one_only_nothing() {
        for (pattern, name, expected) in [
            ("orders", "my-orders-2", true),
            ("^orders", "my-orders-2", false),
            ("^orders$", "orders", true),
            ("", "orders", false),
            ("", "", true),
            ("^$", "orders", false),
            (".*", "", true),
            ("^(a|amq\\.default)$", "amq.default", true),
            ("^[é]$", "é", true),
            ("é", "café", true),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern:?} on {name:?}");
        }
        assert!(matches("^a", b"a\xff\xfe"), "names need not be text");
    }

    #[test]
    fn what_is_no_pattern_is_refused_and_allows_nothing() {
        for text in ["(", "^(?!amq", "(a)\\2", "(a{500}){500}"] {
            assert!(check_pattern(text, &State::default()).is_err(), "{text}");
            assert!(!matches(text, "a"), "{text}");
        }
    }

    #[test]
    fn names_in_a_topic_pattern_are_taken_literally() {
        let expanded = expand("^{username}\\.{vhost}$", &ShortStr::from_static("a.b"), &ShortStr::from_static("/"));
        assert!(matches(&expanded, "a.b./"));
        assert!(!matches(&expanded, "aXb./"));
        assert_eq!(expand("^a{2}", &ShortStr::EMPTY, &ShortStr::EMPTY), "^a{2}");
        assert!(check_topic_pattern("^{username}", &State::default()).is_ok());
    }
}
