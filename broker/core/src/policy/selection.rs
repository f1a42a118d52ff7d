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
//! [`crate::policy::pattern`]).

use std::sync::Arc;

use bytes::Bytes;
use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::{Admin, ApplyTo, PolicySpec, QueueSpec, Replicate, ShortStr, VhostId};

use crate::arguments::{self, QUEUE_TYPE, replicate_named};
use crate::bounds::{MATCH_MICROSECONDS_PER_NAME, MAX_MATCH_MICROSECONDS, MAX_POLICY_PATTERN_BYTES};
use crate::command::RESERVED_PREFIX;
use crate::inspection::AppliedPolicies;
use crate::policy::keys::{self, LEADER_LOCATOR, replicate_key};
use crate::policy::name_pattern::{NamePattern, PatternCompiler};
use crate::policy::pattern::Regex;
use crate::work::Work;

/// Policies with cheap patterns that are tried in one unit of [`Work`].
const POLICIES_PER_UNIT: usize = 8;

/// The worst case of a few dozen ordinary patterns for one name.
const CHEAP_POLICIES_NS: usize = 30_000;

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

/// A policy with one of these keys does not apply to a stream.
const NOT_OF_STREAM: [&str; 14] = [
    keys::DEAD_LETTER_EXCHANGE,
    keys::DEAD_LETTER_ROUTING_KEY,
    keys::DEAD_LETTER_STRATEGY,
    keys::DELIVERY_LIMIT,
    keys::EXPIRES,
    keys::MAX_LENGTH,
    keys::MESSAGE_TTL,
    keys::OVERFLOW,
    "ha-mode",
    "max-in-memory-bytes",
    "max-in-memory-length",
    "queue-master-locator",
    "queue-mode",
    "target-group-size",
];

/// The kind of object that a policy is matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Exchange,
    Classic,
    Quorum,
    Stream,
}

impl Target {
    /// `arguments` must have been validated.
    pub(crate) fn of_queue(arguments: &FieldTable) -> Self {
        match arguments.get(QUEUE_TYPE).and_then(FieldValue::as_str) {
            Some("quorum") => Self::Quorum,
            Some("stream") => Self::Stream,
            _ => Self::Classic,
        }
    }
}

/// The policies of one virtual host.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    /// Ordinary policies, then operator policies. Each list has the highest priority first.
    lists: [Vec<Arc<Policy>>; 2],
    /// Below cluster version 4, a policy with [`LEADER_LOCATOR`] does not apply to classic queues.
    is_version_4: bool,
}

#[derive(Debug)]
struct Policy {
    spec: PolicySpec,
    pattern: Arc<NamePattern>,
    definition: FieldTable,
}

/// The policy and the operator policy that apply to one queue or exchange.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Settings<'a>([Option<&'a Arc<Policy>>; 2]);

/// The same, kept by the queue or exchange, so that only a change of policies matches its name again.
#[derive(Clone, Debug, Default)]
pub(crate) struct Applied([Option<Arc<Policy>>; 2]);

/// The addition, replacement or removal of one policy.
#[derive(Debug)]
pub(crate) struct PolicyChange {
    operator: bool,
    before: Option<Arc<Policy>>,
    after: Option<Arc<Policy>>,
}

/// What a change of a policy may cost for each name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyChangeCost {
    /// Little, whichever other policies there are.
    Independent,
    /// Little beside the present policies.
    Low,
    DependsOnNames,
}

impl PartialEq for Applied {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(one, other)| is_same(one.as_ref(), other.as_ref()))
    }
}

impl Policy {
    fn applies_to(&self, target: Target, is_version_4: bool) -> bool {
        let applies = match self.spec.apply_to {
            ApplyTo::All => true,
            ApplyTo::Queues => target != Target::Exchange,
            ApplyTo::ClassicQueues => target == Target::Classic,
            ApplyTo::QuorumQueues => target == Target::Quorum,
            ApplyTo::Exchanges => target == Target::Exchange,
            ApplyTo::Streams => target == Target::Stream,
        };
        let none_of = |keys: &[&str]| !keys.iter().any(|key| self.definition.contains(key));
        // One policy must be able to give a classic queue its retries, their limit and a dead-letter queue.
        let has_delivery_setting = || keys::delivery_setting(&self.definition).is_some();
        applies
            && match target {
                Target::Exchange => true,
                Target::Classic if has_delivery_setting() => true,
                Target::Classic => none_of(&NOT_OF_CLASSIC) && (is_version_4 || none_of(&[LEADER_LOCATOR])),
                Target::Quorum => none_of(&NOT_OF_QUORUM),
                Target::Stream => none_of(&NOT_OF_STREAM) && !has_delivery_setting(),
            }
    }

    fn order(&self) -> (std::cmp::Reverse<i64>, &ShortStr) {
        (std::cmp::Reverse(self.spec.priority), &self.spec.name)
    }
}

impl PolicyChange {
    pub(crate) fn is_removal(&self) -> bool {
        self.after.is_none()
    }

    /// A prefix of all names that it may affect.
    pub(crate) fn common_prefix(&self) -> &str {
        let prefixes = self.before.iter().chain(&self.after).map(|policy| policy.pattern.prefix());
        let common = prefixes.reduce(|one, other| {
            &one[..one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count()]
        });
        common.unwrap_or_default()
    }
}

impl Applied {
    pub(crate) fn settings(&self) -> Settings<'_> {
        Settings(self.0.each_ref().map(Option::as_ref))
    }
}

impl Policies {
    /// Returns whether the settings of any object may change.
    pub(crate) fn begin_version_4(&mut self) -> bool {
        !std::mem::replace(&mut self.is_version_4, true) && self.sets(LEADER_LOCATOR)
    }

    /// The change that adds a policy, replacing any of the same name and kind.
    pub(crate) fn plan_put(
        &self,
        operator: bool,
        spec: &PolicySpec,
        compiler: &PatternCompiler,
        work: &Work,
    ) -> PolicyChange {
        let before = self.named(operator, &spec.name);
        let pattern = compiler.known(&spec.pattern, work);
        let (name, definition) = (spec.name.detached(), Bytes::copy_from_slice(&spec.definition));
        let spec = PolicySpec { name, pattern: spec.pattern.clone(), definition, ..*spec };
        let definition = arguments::decode(&spec.definition).unwrap_or_default().detached();
        PolicyChange { operator, before, after: Some(Arc::new(Policy { spec, pattern, definition })) }
    }

    /// Returns `None` if there is no such policy.
    pub(crate) fn plan_delete(&self, operator: bool, name: &ShortStr) -> Option<PolicyChange> {
        Some(PolicyChange { operator, before: Some(self.named(operator, name)?), after: None })
    }

    /// The caller then [reselects](Self::reselect) for each queue and exchange.
    pub(crate) fn apply(&mut self, change: &PolicyChange) {
        let all = &mut self.lists[usize::from(change.operator)];
        all.retain(|policy| !is_same(Some(policy), change.before.as_ref()));
        if let Some(policy) = &change.after {
            all.insert(all.partition_point(|other| other.order() < policy.order()), policy.clone());
        }
    }

    /// The policies of an object after a change, if they differ from the `current` ones. The change need not be applied yet.
    ///
    /// No policy that ranks above the current one is matched again, so removing the last policy matches nothing.
    pub(crate) fn reselect(
        &self,
        change: &PolicyChange,
        current: &Applied,
        (target, name): (Target, &ShortStr),
        work: &Work,
    ) -> Option<Applied> {
        let kind = usize::from(change.operator);
        let (old, selects) =
            (current.0[kind].as_ref(), |policy: &&Arc<Policy>| self.selects(policy, target, name, work));
        let ranks_above = |one: &Policy, other: Option<&Arc<Policy>>| other.is_none_or(|it| one.order() < it.order());
        let chosen = match old.filter(|_| is_same(old, change.before.as_ref())) {
            None => Some(change.after.as_ref().filter(|it| ranks_above(it, old)).filter(selects)?),
            Some(old) => {
                let new = change.after.as_ref().filter(|it| match it.spec.pattern == old.spec.pattern {
                    true => it.applies_to(target, self.is_version_4),
                    false => selects(it),
                });
                let all = &self.lists[kind];
                let lower = all[all.partition_point(|it| it.order() <= old.order())..].iter();
                let mut others = lower.take_while(|it| ranks_above(it, new)).filter(|it| it.spec.name != old.spec.name);
                others.find(selects).or(new)
            }
        };
        let mut applied = current.clone();
        applied.0[kind] = chosen.cloned();
        Some(applied)
    }

    pub(crate) fn cost_of(&self, change: &PolicyChange) -> PolicyChangeCost {
        let nanoseconds =
            |policy: &Arc<Policy>| policy.pattern.regexes().map(Regex::worst_case_ns).fold(0, usize::saturating_add);
        let all = || self.lists[usize::from(change.operator)].iter().map(nanoseconds).fold(0, usize::saturating_add);
        match (&change.before, &change.after) {
            (Some(before), Some(after)) if before.spec == after.spec => PolicyChangeCost::Independent,
            (_, Some(after)) if nanoseconds(after) > MATCH_MICROSECONDS_PER_NAME * 1000 => {
                PolicyChangeCost::DependsOnNames
            }
            (None, _) => PolicyChangeCost::Independent,
            // The names of the earlier policy are matched against the others.
            _ if all() <= CHEAP_POLICIES_NS => PolicyChangeCost::Low,
            _ => PolicyChangeCost::DependsOnNames,
        }
    }

    /// Fails if the change adds to patterns that together exceed a limit.
    pub(crate) fn check_totals(&self, change: &PolicyChange) -> Result<(), String> {
        let exceeds = |of: fn(&Regex) -> usize, limit: usize| {
            let cost = |policy: &Arc<Policy>| policy.pattern.regexes().map(of).fold(0, usize::saturating_add);
            let [before, after] = [&change.before, &change.after].map(|policy| policy.as_ref().map_or(0, cost));
            let all = self.lists.iter().flatten().map(cost).fold(0, usize::saturating_add);
            after > before && all.saturating_add(after - before) > limit
        };
        let limit = if exceeds(Regex::worst_case_ns, MAX_MATCH_MICROSECONDS * 1000) {
            format!("may take more than {} ms to match one name", MAX_MATCH_MICROSECONDS / 1000)
        } else if exceeds(Regex::memory_bytes, MAX_POLICY_PATTERN_BYTES) {
            format!("may take more than {} MiB of memory", MAX_POLICY_PATTERN_BYTES >> 20)
        } else {
            return Ok(());
        };
        Err(format!("the policy patterns of this virtual host together {limit}; simplify or remove some"))
    }

    /// The names of the policies that match nothing because this release cannot compile their patterns.
    pub(crate) fn uncompiled(&self) -> impl Iterator<Item = &ShortStr> {
        self.lists.iter().flatten().filter(|it| !it.pattern.is_compiled()).map(|it| &it.spec.name)
    }

    pub(crate) fn len(&self) -> usize {
        self.lists.iter().map(Vec::len).sum()
    }

    /// The ordinary policy and the operator policy of this name.
    pub(crate) fn specs_named(&self, name: &ShortStr) -> impl Iterator<Item = (bool, PolicySpec)> {
        [false, true].into_iter().filter_map(|operator| Some((operator, self.named(operator, name)?.spec.clone())))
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

    /// Whether any policy sets this key.
    pub(crate) fn sets(&self, key: &str) -> bool {
        self.lists.iter().flatten().any(|policy| policy.definition.contains(key))
    }

    /// The literal starts of the patterns of the policies that set this key.
    pub(crate) fn prefixes_setting(&self, key: &str) -> impl Iterator<Item = &str> {
        self.lists.iter().flatten().filter(move |it| it.definition.contains(key)).map(|it| it.pattern.prefix())
    }

    /// The upstream that a policy names for a queue or an exchange that does not exist here.
    pub(crate) fn proxy_upstream(&self, target: Target, name: &ShortStr, work: &Work) -> Option<&str> {
        let may_be_proxied = !name.is_empty() && !name.as_bytes().starts_with(RESERVED_PREFIX);
        may_be_proxied.then(|| self.of(target, name, work).text(keys::PROXY_UPSTREAM))?
    }

    /// Policies without the key do not count, whatever their priority: no exchange need have the name.
    pub(crate) fn declares_topic(&self, name: &ShortStr, work: &Work) -> bool {
        work.add(self.len() / POLICIES_PER_UNIT);
        let decides =
            |it: &&Arc<Policy>| it.definition.contains(keys::ADDRESS) && self.selects(it, Target::Exchange, name, work);
        Settings(self.lists.each_ref().map(|all| all.iter().find(decides))).text(keys::ADDRESS) == Some(keys::TOPIC)
    }

    /// A policy that would give this classic queue a delivery limit, but is skipped because of it.
    pub(crate) fn skipped_for_limit(&self, name: &ShortStr, work: &Work) -> Option<&ShortStr> {
        let is_skipped = |policy: &&Arc<Policy>| {
            matches!(policy.spec.apply_to, ApplyTo::All | ApplyTo::Queues | ApplyTo::ClassicQueues)
                && policy.definition.contains(keys::DELIVERY_LIMIT)
                && !policy.applies_to(Target::Classic, self.is_version_4)
                && policy.pattern.is_match(name, work)
        };
        self.lists.iter().flatten().find(is_skipped).map(|policy| &policy.spec.name)
    }

    /// The changes that recreate these policies, in a deterministic order.
    pub(crate) fn changes(&self, vhost: VhostId) -> impl Iterator<Item = Admin> {
        self.iter().map(move |(operator, spec)| Admin::PolicyPut { vhost, operator, policy: spec.clone() })
    }

    pub(crate) fn of(&self, target: Target, name: &ShortStr, work: &Work) -> Settings<'_> {
        if self.is_empty() {
            return Settings::default();
        }
        work.add(self.len() / POLICIES_PER_UNIT);
        Settings(self.lists.each_ref().map(|all| all.iter().find(|policy| self.selects(policy, target, name, work))))
    }

    pub(crate) fn of_queue(&self, spec: &QueueSpec, work: &Work) -> Settings<'_> {
        // Only internal queues have no name.
        if self.is_empty() || spec.name.is_empty() {
            return Settings::default();
        }
        let arguments = arguments::decode(&spec.arguments).unwrap_or_default();
        self.of(Target::of_queue(&arguments), &spec.name, work)
    }

    fn selects(&self, policy: &Policy, target: Target, name: &ShortStr, work: &Work) -> bool {
        policy.applies_to(target, self.is_version_4) && policy.pattern.is_match(name, work)
    }

    fn named(&self, operator: bool, name: &ShortStr) -> Option<Arc<Policy>> {
        self.lists[usize::from(operator)].iter().find(|policy| policy.spec.name == *name).cloned()
    }
}

fn is_same(one: Option<&Arc<Policy>>, other: Option<&Arc<Policy>>) -> bool {
    one.map(Arc::as_ptr) == other.map(Arc::as_ptr)
}

impl<'a> Settings<'a> {
    pub(crate) fn to_applied(self) -> Applied {
        Applied(self.0.map(Option::<&_>::cloned))
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    /// Leaves out an ordinary policy whose pattern lacks this word.
    pub(crate) fn naming(self, word: &str) -> Self {
        let [policy, operator_policy] = self.0;
        Self([policy.filter(|it| it.spec.pattern.contains(word)), operator_policy])
    }

    fn values(self, key: &str) -> impl Iterator<Item = &'a FieldValue> {
        self.0.into_iter().flatten().filter_map(move |policy| policy.definition.get(key))
    }

    pub(crate) fn number(self, key: &str) -> Option<u64> {
        self.values(key).filter_map(FieldValue::as_int).filter_map(|value| u64::try_from(value).ok()).min()
    }

    /// The lower of two whole numbers, or else the operator policy's value.
    pub(crate) fn value(self, key: &str) -> Option<&'a FieldValue> {
        let least: Option<&FieldValue> = self.values(key).min_by_key(|value| value.as_int());
        least.filter(|value| value.as_int().is_some()).or_else(|| self.values(key).last())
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NAMES: [&str; 4] = ["a", "ab", "b", "ba"];
    const PATTERNS: [&str; 5] = ["", "^a", "b", "a$", "^(?!ab)"];
    const KINDS: [ApplyTo; 3] = [ApplyTo::All, ApplyTo::ClassicQueues, ApplyTo::Exchanges];

    proptest! {
        #[test]
        fn reselecting_agrees_with_matching_all_policies(
            changes in proptest::collection::vec((any::<bool>(), 0..3_usize, 0..7_usize, 0..3_usize, 0..3_i64), 1..24),
        ) {
            let (mut policies, work) = (Policies::default(), Work::default());
            let mut objects = NAMES.map(|name| (ShortStr::from_static(name), Applied::default()));
            for (operator, name, pattern, kind, priority) in changes {
                let (name, apply_to) = (ShortStr::from_static(NAMES[name]), KINDS[kind]);
                let put = |pattern: &&str| {
                    let (name, pattern) = (name.clone(), (*pattern).to_owned());
                    policies.plan_put(operator, &PolicySpec { name, pattern, apply_to, priority, definition: Bytes::new() }, &PatternCompiler::default(), &work)
                };
                let Some(change) = PATTERNS.get(pattern).map(put).or_else(|| policies.plan_delete(operator, &name)) else { continue };
                let reselect = |policies: &Policies| {
                    objects.each_ref().map(|(name, current)| policies.reselect(&change, current, (Target::Classic, name), &work))
                };
                let planned = reselect(&policies);
                policies.apply(&change);
                prop_assert_eq!(&planned, &reselect(&policies));
                for ((name, current), changed) in objects.iter_mut().zip(planned) {
                    *current = changed.unwrap_or(current.clone());
                    prop_assert_eq!(&*current, &policies.of(Target::Classic, name, &work).to_applied());
                }
            }
        }
    }
}
