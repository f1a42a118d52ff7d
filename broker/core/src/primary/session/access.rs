//! What a connection's user may do, as RabbitMQ has it: of the names of queues and exchanges in a virtual host, which it may
//! *configure*, *write* to and *read* from; and of routing keys at exchanges of type topic, which it may write and read.
//!
//! | operation | needs |
//! | --- | --- |
//! | declare or delete a queue or an exchange, unless passive | configure |
//! | with `x-dead-letter-exchange`, of a new queue | read of the queue, write of that exchange |
//! | with `alternate-exchange`, of a new exchange | read of the exchange, write of the alternate one |
//! | bind, unbind | write of the destination, read of the source, and of the routing key there |
//! | publish | write of the exchange, and of the routing keys there |
//! | consume, get, purge | read of the queue |
//!
//! The default exchange is called `amq.default` here. A pattern matches anywhere in a name unless it is anchored; an empty one
//! matches the empty name alone. Topics are free where no topic permission names the exchange.
//!
//! A name that was allowed is remembered by the connection, so that the next publish to it costs one look into a table. Who
//! may do everything has no rules, and nothing is looked up. Rules are made anew when a permission changes, also for
//! connections that are open.

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use understudy_protocol::Properties;
use understudy_record::{ExchangeKind, Permission, ShortStr, TopicPermission, VhostId};

use crate::command::{Command, RESERVED_PREFIX, is_pseudo_queue};
use crate::error::{self, Failure};
use crate::policy::pattern::{Regex, pattern_error};
use crate::routing::cc_bcc;
use crate::state::State;

/// Names that one connection remembers as allowed, of each need: more, and it begins anew. A connection that publishes to
/// more exchanges than that in turn pays for a match now and then.
const MAX_REMEMBERED: usize = 1024;

const DEFAULT_EXCHANGE: &str = "amq.default";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Configure,
    Write,
    Read,
}

/// What a name is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Exchange,
    Queue,
}

/// Of one connection.
#[derive(Debug)]
pub(crate) enum Access {
    All,
    By(Box<Restricted>),
}

#[derive(Debug)]
pub(crate) struct Restricted {
    rules: Arc<Rules>,
    /// By need: names that the rules allow.
    remembered: [HashSet<ShortStr>; 3],
}

/// Of one user in one virtual host.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    /// By need.
    names: [Pattern; 3],
    /// By exchange: for writing and for reading.
    topics: HashMap<ShortStr, [Pattern; 2]>,
}

#[derive(Clone, Debug, Default)]
enum Pattern {
    All,
    #[default]
    Nothing,
    Some(Regex),
}

impl Pattern {
    fn new(text: &str) -> Result<Self, String> {
        match text {
            "" => Ok(Self::Some(Regex::new("^$")?)),
            ".*" | "^.*" => Ok(Self::All),
            text => Ok(Self::Some(Regex::new(text)?)),
        }
    }

    /// One that was accepted once, by another build perhaps: what this one does not understand allows nothing.
    fn known(text: &str) -> Self {
        Self::new(text).unwrap_or_default()
    }

    fn matches(&self, name: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Nothing => false,
            Self::Some(regex) => regex.is_match(name),
        }
    }
}

/// # Errors
/// If it is invalid, or not all replicas support it.
pub(crate) fn check_pattern(text: &str, cluster_version: u32) -> Result<(), String> {
    check_expanded(text, text, cluster_version)
}

/// Errors quote `text`.
fn check_expanded(text: &str, expanded: &str, cluster_version: u32) -> Result<(), String> {
    let regex =
        Regex::new(expanded).map_err(|why| format!("'{text}' is not a valid pattern: {}", pattern_error(&why)))?;
    regex.check_version(cluster_version).map_err(|why| format!("pattern '{text}': {why}"))
}

/// The pattern for this user in this virtual host: `{username}` and `{vhost}` stand for their names, taken literally.
fn expand(pattern: &str, user: &ShortStr, vhost: &ShortStr) -> String {
    if !pattern.contains('{') {
        return pattern.to_owned();
    }
    let literal = |name: &ShortStr| regex::escape(&name.to_text());
    pattern.replace("{username}", &literal(user)).replace("{vhost}", &literal(vhost))
}

/// As it is checked when it is set.
pub(crate) fn check_topic_pattern(text: &str, cluster_version: u32) -> Result<(), String> {
    let name = ShortStr::from_static("name");
    check_expanded(text, &expand(text, &name, &name), cluster_version)
}

impl Rules {
    pub(super) fn new(state: &State, user: &ShortStr, vhost: VhostId) -> Self {
        let Some(permission) = state.accounts().permission(user, vhost) else { return Self::default() };
        let Permission { configure, write, read } = permission;
        let names = [configure, write, read].map(|text| Pattern::known(text));
        let name = state.vhost(vhost).name();
        let topics = state.accounts().topic_permissions_of(user, vhost).map(|(exchange, permission)| {
            let TopicPermission { write, read } = permission;
            (exchange.clone(), [write, read].map(|text| Pattern::known(&expand(text, user, name))))
        });
        Self { names, topics: topics.collect() }
    }

    fn allow_all(&self) -> bool {
        self.topics.is_empty() && self.names.iter().all(|pattern| matches!(pattern, Pattern::All))
    }
}

impl Restricted {
    fn allows(&mut self, need: Need, name: &ShortStr) -> bool {
        let remembered = &mut self.remembered[need as usize];
        if remembered.contains(name) {
            return true;
        }
        let allowed = self.rules.names[need as usize].matches(name.as_bytes());
        if allowed {
            if remembered.len() >= MAX_REMEMBERED {
                remembered.clear();
            }
            remembered.insert(name.detached());
        }
        allowed
    }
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
        let default = ShortStr::from_static(DEFAULT_EXCHANGE);
        let name = if kind == Kind::Exchange && name.is_empty() { &default } else { name };
        match self.restricted.allows(need, name) {
            true => Ok(()),
            false => Err(error::access_refused(&self.object(kind, name), self.user)),
        }
    }

    fn object(&self, kind: Kind, name: &ShortStr) -> String {
        let vhost = self.state.vhost(self.vhost).name();
        match kind {
            Kind::Exchange => error::exchange(vhost, name),
            Kind::Queue => error::queue(vhost, name),
        }
    }

    /// `need`: to write or to read.
    fn of_topics(
        &self,
        need: Need,
        exchange: &ShortStr,
        keys: impl FnOnce() -> Result<Vec<ShortStr>, Failure>,
    ) -> Result<(), Failure> {
        let Some(patterns) = self.restricted.rules.topics.get(exchange) else { return Ok(()) };
        let known = self.state.vhost(self.vhost).exchanges.get(exchange);
        if known.is_none_or(|known| known.spec.kind != ExchangeKind::Topic) {
            return Ok(());
        }
        let pattern = &patterns[usize::from(need == Need::Read)];
        let refused = keys()?.into_iter().find(|key| !pattern.matches(key.as_bytes()));
        refused.map_or(Ok(()), |key| {
            let object = format!("topic '{key}' in {}", self.object(Kind::Exchange, exchange));
            Err(error::access_refused(&object, self.user))
        })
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
            return Ok(()); // the default exchange: refused for what it is
        }
        self.of(Need::Read, Kind::Exchange, source)?;
        self.of_topics(Need::Read, source, || Ok(vec![key.clone()]))
    }

    /// `last`: what an empty queue name means. Where a command makes no sense nothing is said: carrying it out says what is
    /// wrong.
    pub(super) fn command(&mut self, command: &Command, last: &ShortStr) -> Result<(), Failure> {
        let resolved = |queue: &ShortStr| Some(if queue.is_empty() { last } else { queue }.clone());
        let resolved = |queue: &ShortStr| resolved(queue).filter(|queue| !queue.is_empty());
        let (need, kind, name) = match command {
            Command::ExchangeDeclare { passive: false, name, kind, .. } => {
                if name.is_empty() || ExchangeKind::from_name(kind.as_bytes()).is_none() {
                    return Ok(());
                }
                (Need::Configure, Kind::Exchange, Some(name.clone()))
            }
            Command::ExchangeDelete { name, .. } => {
                let deletable = !name.is_empty() && !name.as_bytes().starts_with(RESERVED_PREFIX);
                (Need::Configure, Kind::Exchange, deletable.then(|| name.clone()))
            }
            Command::QueueDeclare { passive: false, name, .. } => {
                // One without a name is checked once it has one.
                let declarable = !name.is_empty() && !name.as_bytes().starts_with(RESERVED_PREFIX);
                (Need::Configure, Kind::Queue, declarable.then(|| name.clone()))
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
            Command::ExchangeBind { destination, source, routing_key, .. }
            | Command::ExchangeUnbind { destination, source, routing_key, .. } => {
                return self.of_binding(Kind::Exchange, destination, source, routing_key);
            }
            _ => return Ok(()),
        };
        name.map_or(Ok(()), |name| self.of(need, kind, &name))
    }
}

impl Access {
    pub(super) fn by(rules: &Arc<Rules>) -> Self {
        match rules.allow_all() {
            true => Self::All,
            false => Self::By(Box::new(Restricted { rules: rules.clone(), remembered: Default::default() })),
        }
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

    fn matches(pattern: &str, name: &str) -> bool {
        Pattern::new(pattern).unwrap().matches(name.as_bytes())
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
        assert!(Pattern::new("^a").unwrap().matches(b"a\xff\xfe"), "names need not be text");
    }

    #[test]
    fn what_is_no_pattern_is_refused_and_allows_nothing() {
        for text in ["(", "^(?!amq", "(a)\\2", "(a{500}){500}"] {
            assert!(check_pattern(text, 4).is_err(), "{text}");
            assert!(!Pattern::known(text).matches(b"a"), "{text}");
        }
    }

    #[test]
    fn names_in_a_topic_pattern_are_taken_literally() {
        let expanded = expand("^{username}\\.{vhost}$", &ShortStr::from_static("a.b"), &ShortStr::from_static("/"));
        assert!(matches(&expanded, "a.b./"));
        assert!(!matches(&expanded, "aXb./"));
        assert_eq!(expand("^a{2}", &ShortStr::EMPTY, &ShortStr::EMPTY), "^a{2}");
        assert!(check_topic_pattern("^{username}", 3).is_ok());
    }
}
