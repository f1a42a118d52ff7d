//! Stores a virtual host's policies and selects those that apply to a queue or an exchange. Administrators use policies
//! to configure many queues and exchanges by name, in addition to their declared arguments. Operator policies limit the
//! values that ordinary policies can set.
//!
//! At most one policy of each kind applies. A candidate must match the name and the target kind, and must set no key
//! that the queue type lacks. The highest priority wins. RabbitMQ leaves ties unspecified; here the first name in sort
//! order wins. If the policy and the operator policy set the same numeric key, the smaller value applies. If both set
//! `overflow`, the operator policy wins. `docs/compatibility.md` describes how each key combines with an argument.
//!
//! A change takes effect at its record, identically on every replica. Existing messages keep their deadlines.
//!
//! Patterns are regular expressions, as in permissions, and match anywhere unless anchored (see
//! [`crate::policy::pattern`]). A leading `^(?!…)` is split into two plain expressions, so it also works below cluster
//! version 4.

use std::sync::Arc;

use bytes::Bytes;
use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::{Admin, ApplyTo, PolicySpec, QueueSpec, Replicate, ShortStr, VhostId};

use crate::arguments::{self, QUEUE_TYPE, replicate_named};
use crate::command::RESERVED_PREFIX;
use crate::inspection::AppliedPolicies;
use crate::policy::keys::{self, LEADER_LOCATOR, replicate_key};
use crate::policy::name_prefix::literal_prefix;
use crate::policy::pattern::{Regex, pattern_error};

/// A policy with one of these keys does not apply to a classic queue, as in RabbitMQ.
const NOT_OF_CLASSIC: [&str; 5] = [
    keys::DEAD_LETTER_STRATEGY,
    keys::DELIVERY_LIMIT,
    "initial-cluster-size",
    "max-age",
    "stream-max-segment-size-bytes",
];

/// A policy with one of these keys does not apply to a quorum queue.
const NOT_OF_QUORUM: [&str; 10] = [
    "ha-mode",
    "ha-params",
    "ha-promote-on-failure",
    "ha-promote-on-shutdown",
    "ha-sync-mode",
    "initial-cluster-size",
    "max-age",
    "queue-master-locator",
    "queue-mode",
    "stream-max-segment-size-bytes",
];

/// The kind of object that a policy is matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Exchange,
    Classic,
    Quorum,
}

impl Target {
    /// `arguments` must have been validated.
    pub(crate) fn of_queue(arguments: &FieldTable) -> Self {
        match arguments.get(QUEUE_TYPE).and_then(FieldValue::as_str) {
            Some("quorum") => Self::Quorum,
            _ => Self::Classic,
        }
    }
}

/// The policies of one virtual host.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    /// Ordinary policies, then operator policies. Each list has the highest priority first.
    lists: [Vec<Policy>; 2],
    /// Below cluster version 4, a policy with [`LEADER_LOCATOR`] does not apply to classic queues.
    is_version_4: bool,
}

#[derive(Debug)]
struct Policy {
    spec: PolicySpec,
    pattern: NamePattern,
    definition: FieldTable,
}

/// The policy and the operator policy that apply to one queue or exchange.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Settings<'a>([Option<&'a Policy>; 2]);

#[derive(Clone, Debug)]
struct NamePattern {
    /// `None` matches nothing.
    matches: Option<Arc<Regex>>,
    /// Names that match this expression are excluded.
    except: Option<Arc<Regex>>,
    /// Every match starts with this ASCII text.
    prefix: String,
}

impl NamePattern {
    fn new(text: &str) -> Result<Self, String> {
        let linear =
            |text: String| Regex::new(&text).ok().filter(|regex| matches!(regex, Regex::Linear(_))).map(Arc::new);
        let split = without_lookahead(text).and_then(|(except, rest)| {
            let (matches, except) = (linear(format!("^{rest}"))?, linear(format!("^(?:{except})"))?);
            Some(Self { matches: Some(matches), except: Some(except), prefix: String::new() })
        });
        let whole =
            || Ok(Self { matches: Some(Arc::new(Regex::new(text)?)), except: None, prefix: literal_prefix(text) });
        split.map_or_else(whole, Ok)
    }

    /// Compiles a pattern that was already accepted, possibly by another build. If this build rejects it, it matches
    /// nothing.
    fn known(text: &str) -> Self {
        Self::new(text).unwrap_or(Self { matches: None, except: None, prefix: String::new() })
    }

    fn is_match(&self, name: &ShortStr) -> bool {
        let is_match = |regex: &Arc<Regex>| regex.is_match(name.as_bytes());
        name.as_bytes().starts_with(self.prefix.as_bytes())
            && self.matches.as_ref().is_some_and(is_match)
            && !self.except.as_ref().is_some_and(is_match)
    }
}

/// Splits `^(?!a)b` into `a` and `b`. `None` if the look-ahead covers only part of the pattern, as in `^(?!a)b|c`.
fn without_lookahead(text: &str) -> Option<(&str, &str)> {
    let inside = text.strip_prefix("^(?!")?;
    let (mut depth, mut in_class, mut escaped, mut end) = (1_u32, false, false, None);
    for (at, octet) in inside.bytes().enumerate() {
        match octet {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'[' if !in_class => in_class = true,
            b']' => in_class = false,
            _ if in_class => {}
            b'(' => depth += 1,
            b')' if depth == 0 => return None,
            b')' => {
                depth -= 1;
                if depth == 0 && end.is_none() {
                    end = Some(at);
                }
            }
            b'|' if depth == 0 => return None,
            _ => {}
        }
    }
    end.map(|end| (&inside[..end], &inside[end + 1..]))
}

impl Policy {
    fn new(spec: PolicySpec) -> Self {
        let pattern = NamePattern::known(&spec.pattern);
        let definition = arguments::decode(&spec.definition).unwrap_or_default().detached();
        Self { spec, pattern, definition }
    }

    fn applies_to(&self, target: Target, is_version_4: bool) -> bool {
        let applies = match self.spec.apply_to {
            ApplyTo::All => true,
            ApplyTo::Queues => target != Target::Exchange,
            ApplyTo::ClassicQueues => target == Target::Classic,
            ApplyTo::QuorumQueues => target == Target::Quorum,
            ApplyTo::Exchanges => target == Target::Exchange,
            ApplyTo::Streams => false,
        };
        let none_of = |keys: &[&str]| !keys.iter().any(|key| self.definition.contains(key));
        applies
            && match target {
                Target::Exchange => true,
                Target::Classic => none_of(&NOT_OF_CLASSIC) && (is_version_4 || none_of(&[LEADER_LOCATOR])),
                Target::Quorum => none_of(&NOT_OF_QUORUM),
            }
    }

    fn order(&self) -> (std::cmp::Reverse<i64>, &ShortStr) {
        (std::cmp::Reverse(self.spec.priority), &self.spec.name)
    }
}

/// The names that a policy change may affect.
#[derive(Debug)]
pub(crate) struct AffectedNames(Vec<NamePattern>);

impl AffectedNames {
    /// A prefix of all affected names.
    pub(crate) fn common_prefix(&self) -> &str {
        let common = self.0.iter().map(|pattern| pattern.prefix.as_str()).reduce(|one, other| {
            &one[..one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count()]
        });
        common.unwrap_or_default()
    }

    pub(crate) fn has(&self, name: &ShortStr) -> bool {
        self.0.iter().any(|pattern| pattern.is_match(name))
    }
}

impl Policies {
    /// Returns the names whose settings may change, if there are any.
    pub(crate) fn begin_version_4(&mut self) -> Option<AffectedNames> {
        if std::mem::replace(&mut self.is_version_4, true) {
            return None;
        }
        let changed = self.lists.iter().flatten().filter(|policy| policy.definition.contains(LEADER_LOCATOR));
        let patterns: Vec<_> = changed.map(|policy| policy.pattern.clone()).collect();
        (!patterns.is_empty()).then_some(AffectedNames(patterns))
    }

    /// Adds a policy, replacing any of the same name and kind.
    pub(crate) fn put(&mut self, operator: bool, spec: &PolicySpec) -> AffectedNames {
        let before = self.take(operator, &spec.name);
        let policy = Policy::new(PolicySpec {
            name: spec.name.detached(),
            pattern: spec.pattern.clone(),
            definition: Bytes::copy_from_slice(&spec.definition),
            ..*spec
        });
        let affected = before.map(|policy| policy.pattern).into_iter().chain([policy.pattern.clone()]).collect();
        let all = &mut self.lists[usize::from(operator)];
        let place = all.partition_point(|other| other.order() < policy.order());
        all.insert(place, policy);
        AffectedNames(affected)
    }

    /// Returns `None` if there is no such policy.
    pub(crate) fn delete(&mut self, operator: bool, name: &ShortStr) -> Option<AffectedNames> {
        self.take(operator, name).map(|policy| AffectedNames(vec![policy.pattern]))
    }

    fn take(&mut self, operator: bool, name: &ShortStr) -> Option<Policy> {
        let all = &mut self.lists[usize::from(operator)];
        let place = all.iter().position(|policy| policy.spec.name == *name)?;
        Some(all.remove(place))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lists.iter().all(Vec::is_empty)
    }

    /// Ordinary policies, then operator policies (flagged `true`), each by descending priority.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (bool, &PolicySpec)> {
        let [users, operators] = &self.lists;
        let users = users.iter().map(|policy| (false, &policy.spec));
        users.chain(operators.iter().map(|policy| (true, &policy.spec)))
    }

    /// The changes that recreate these policies, in a deterministic order.
    /// Whether any policy sets this key.
    pub(crate) fn sets(&self, key: &str) -> bool {
        self.lists.iter().flatten().any(|policy| policy.definition.contains(key))
    }

    /// The upstream that a policy names for a queue or an exchange that does not exist here.
    pub(crate) fn proxy_upstream(&self, target: Target, name: &ShortStr) -> Option<&str> {
        let may_be_proxied = !name.is_empty() && !name.as_bytes().starts_with(RESERVED_PREFIX);
        self.of(target, name).text(keys::PROXY_UPSTREAM).filter(|_| may_be_proxied)
    }

    pub(crate) fn changes(&self, vhost: VhostId) -> impl Iterator<Item = Admin> {
        self.iter().map(move |(operator, spec)| Admin::PolicyPut { vhost, operator, policy: spec.clone() })
    }

    pub(crate) fn of(&self, target: Target, name: &ShortStr) -> Settings<'_> {
        if self.is_empty() {
            return Settings::default();
        }
        Settings(self.lists.each_ref().map(|all| {
            all.iter().find(|policy| policy.applies_to(target, self.is_version_4) && policy.pattern.is_match(name))
        }))
    }

    pub(crate) fn of_queue(&self, spec: &QueueSpec) -> Settings<'_> {
        // Only internal queues have no name.
        if self.is_empty() || spec.name.is_empty() {
            return Settings::default();
        }
        let arguments = arguments::decode(&spec.arguments).unwrap_or_default();
        self.of(Target::of_queue(&arguments), &spec.name)
    }
}

impl<'a> Settings<'a> {
    pub(crate) fn is_empty(self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    fn values(self, key: &str) -> impl Iterator<Item = &'a FieldValue> {
        self.0.into_iter().flatten().filter_map(move |policy| policy.definition.get(key))
    }

    pub(crate) fn number(self, key: &str) -> Option<u64> {
        self.values(key).filter_map(FieldValue::as_int).filter_map(|value| u64::try_from(value).ok()).min()
    }

    /// The operator policy's value overrides the policy's.
    pub(crate) fn text(self, key: &str) -> Option<&'a str> {
        self.values(key).filter_map(FieldValue::as_str).last()
    }

    pub(crate) fn describe(self) -> AppliedPolicies {
        let mut definition = FieldTable::new();
        for (key, value) in self.0.into_iter().flatten().flat_map(|policy| policy.definition.iter()) {
            let least = self.number(&key.to_text()).and_then(|least| i64::try_from(least).ok());
            definition.insert(key.clone(), least.map_or_else(|| value.clone(), FieldValue::I64));
        }
        let [policy, operator_policy] = self.0.map(|policy| Some(policy?.spec.name.clone()));
        AppliedPolicies { policy, operator_policy, definition }
    }

    pub(crate) fn replicate(self) -> Option<Replicate> {
        self.text(replicate_key()).and_then(replicate_named)
    }
}

/// Fails if the pattern is invalid, or needs a higher cluster version.
pub(crate) fn check_policy_pattern(text: &str, cluster_version: u32) -> Result<(), String> {
    let invalid = |why: String| format!("pattern should be regular expression but is invalid: {}", pattern_error(&why));
    NamePattern::new(text).map_err(invalid)?.matches.iter().try_for_each(|regex| regex.check_version(cluster_version))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, name: &'static str) -> bool {
        NamePattern::new(pattern).unwrap().is_match(&ShortStr::from_static(name))
    }

    #[test]
    fn a_pattern_matches_anywhere_and_may_begin_with_what_it_must_not() {
        assert!(matches("b", "abc") && matches("", "abc") && !matches("^b", "abc"));
        for (pattern, one, other) in [
            (r"^(?!amq\.).*", "orders", "amq.gen-1"),
            (r"^(?!amq\.)", "amqx", "amq."),
            (r"^(?!(a|b[)(])x).", "ay", "b)x"),
            (r"^(?!a)b+$", "bb", "bc"),
            (r"^(?!a)b|c", "ac", "ab"),
            (r"^(?!a).*(?<!z)$", "by", "bz"),
        ] {
            assert!(matches(pattern, one), "{pattern} {one}");
            assert!(!matches(pattern, other), "{pattern} {other}");
        }
        for pattern in ["(", "^(?!a"] {
            assert!(NamePattern::new(pattern).is_err(), "{pattern}");
        }
    }
}
