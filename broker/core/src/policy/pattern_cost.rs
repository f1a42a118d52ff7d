//! Estimates from a pattern's syntax the most time that it can take to match one name.
//!
//! The estimates are nanoseconds on a slow core, but no clock is read, so they are the same everywhere. They decide only
//! which new patterns and policies are refused, never what a pattern matches.

use std::collections::BTreeSet;

use fancy_regex::{Assertion, Expr, LookAround};
use regex_automata::Input;
use regex_automata::hybrid::dfa::DFA;
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;

/// One instruction of the backtracking engine, and starting a search in the linear engine.
const STEP_NS: f64 = 12.0;
const SEARCH_NS: f64 = 40.0;

/// One byte in the linear engine if its state is cached, and otherwise for each part of the pattern.
const BYTE_NS: f64 = 3.0;
const UNCACHED_NS: f64 = 8.0;

/// With more classes and repetitions than this, the linear engine may have to compute a new state for every byte.
const NARROW_PARTS: f64 = 8.0;

/// A wider pattern is still cheap if all its states fit into this cache. That is tried for patterns of up to [`EXPLORED_PARTS`].
pub(super) const STATE_CACHE_BYTES: usize = 64 << 10;
const EXPLORED_PARTS: f64 = 128.0;

/// A search that has to report capture groups uses a slower engine.
const CAPTURE_FACTOR: f64 = 5.0;

/// Estimates are made for names of up to these lengths.
const LENGTHS: [usize; 5] = [16, 32, 64, 128, 255];

/// How deeply `fancy-regex` expands a recursive group.
const RECURSION_DEPTH: usize = 19;

#[derive(Clone, Debug)]
pub(super) struct Cost([Bound; LENGTHS.len()]);

/// The backtracking engine tries at most `paths` ways through a pattern, each in at most `path_ns`.
#[derive(Clone, Copy, Debug)]
struct Bound {
    paths: f64,
    path_ns: f64,
}

/// The estimate for names of one length.
struct Estimator {
    length: f64,
    has_back_references: bool,
}

impl Cost {
    /// Without a `tree`, every byte of the text counts as a class. Also returns whether it needs [`STATE_CACHE_BYTES`].
    pub(super) fn linear(tree: Option<&Expr>, text: &str, unicode: bool) -> (Self, bool) {
        let is_uncertain = tree.is_none_or(|tree| unicode || is_wide(tree));
        let fits = is_uncertain
            && tree.is_some_and(|tree| count(tree, &Expr::is_leaf_node) <= EXPLORED_PARTS)
            && states_fit(text, unicode).is_some();
        let bounds = LENGTHS.map(|length| {
            let estimator = Estimator { length: length as f64, has_back_references: false };
            let search_ns = |tree| estimator.search_ns(tree, is_anchored(tree), is_uncertain && !fits);
            Bound { paths: 1.0, path_ns: tree.map_or(UNCACHED_NS * (length * text.len()) as f64, search_ns) }
        });
        (Self(bounds), fits)
    }

    pub(super) fn backtracking(tree: &Expr) -> Self {
        let has_back_references = tree.has_descendant_or_self(|it| matches!(it, Expr::Backref { .. }));
        Self(LENGTHS.map(|length| {
            let length = length as f64;
            let bound = Estimator { length, has_back_references }.bound(tree, true, false);
            Bound { paths: bound.paths * if is_anchored(tree) { 1.0 } else { length }, ..bound }
        }))
    }

    /// For a match that ends within this many backtracking steps.
    pub(super) fn nanoseconds(&self, name_bytes: usize, steps: usize) -> usize {
        let Bound { paths, path_ns } = self.0[LENGTHS.partition_point(|it| *it < name_bytes).min(LENGTHS.len() - 1)];
        // The conversion saturates.
        (paths.min(steps as f64 + 1.0) * path_ns) as usize
    }
}

impl Estimator {
    /// `is_last`: nothing backtracks into the expression, so the linear engine can match it. `is_atomic`: the steps of its loops
    /// may be discarded without being counted.
    fn bound(&self, expr: &Expr, is_last: bool, is_atomic: bool) -> Bound {
        if is_last && self.is_plain(expr) {
            let factor = if has_group(expr) { CAPTURE_FACTOR } else { 1.0 };
            return Bound { paths: 1.0, path_ns: factor * self.search_ns(expr, true, is_wide(expr)) };
        }
        let step = Bound { paths: 1.0, path_ns: STEP_NS };
        match expr {
            Expr::Concat(children) => {
                let tail = children.iter().rev().take_while(|it| is_last && self.is_plain(it)).count();
                let (head, tail) = children.split_at(children.len() - tail);
                let tail = (!tail.is_empty()).then(|| self.bound(&Expr::Concat(tail.to_vec()), true, is_atomic));
                head.iter().map(|it| self.bound(it, false, is_atomic)).chain(tail).fold(Bound::EMPTY, Bound::then)
            }
            Expr::Alt(children) => children.iter().map(|it| self.bound(it, is_last, is_atomic)).fold(
                Bound { paths: 0.0, path_ns: 0.0 },
                |all, one| Bound { paths: all.paths + one.paths, path_ns: all.path_ns.max(one.path_ns) },
            ),
            Expr::Group(child) => step.then(self.bound(child, is_last, is_atomic)),
            Expr::Repeat { child, lo, hi, .. } => {
                let (child, least) = (self.bound(child, false, is_atomic), *lo as f64);
                let most = if *hi == usize::MAX { least + self.length } else { *hi as f64 };
                let uncounted = if is_atomic { most } else { least };
                let paths = (most - least + 1.0).max(1.0) * child.paths.powf(most);
                Bound { paths, path_ns: uncounted.max(1.0) * child.path_ns.max(STEP_NS) }
            }
            // The engine may try every start.
            Expr::LookAround(child, LookAround::LookBehind | LookAround::LookBehindNeg) if has_repetition(child) => {
                let Bound { paths, path_ns } = self.bound(child, true, true);
                let starts = if self.is_plain(child) && !has_group(child) { 1.0 } else { self.length };
                step.then(Bound { paths, path_ns: path_ns * starts })
            }
            Expr::LookAround(child, _) | Expr::AtomicGroup(child) => step.then(self.bound(child, true, true)),
            Expr::Backref { .. } => Bound { paths: 1.0, path_ns: STEP_NS + self.length / 4.0 },
            _ => expr.children_iter().map(|it| self.bound(it, false, true)).fold(step, Bound::then),
        }
    }

    /// Whether the linear engine can match it.
    fn is_plain(&self, expr: &Expr) -> bool {
        !expr.has_descendant_or_self(|it| match it {
            Expr::Group(_) => self.has_back_references,
            Expr::Assertion(assertion) => !matches!(assertion, Assertion::StartText | Assertion::EndText),
            Expr::Empty | Expr::Any { .. } | Expr::Literal { .. } | Expr::LiteralBytes { .. } => false,
            Expr::Delegate { .. } | Expr::Concat(_) | Expr::Alt(_) | Expr::Repeat { .. } => false,
            _ => true,
        })
    }

    fn search_ns(&self, expr: &Expr, is_anchored: bool, is_uncached: bool) -> f64 {
        let bytes = count(expr, &Expr::is_leaf_node);
        let loops = |it: &Expr| matches!(it, Expr::Repeat { hi: usize::MAX, .. });
        let has_loop = expr.has_descendant_or_self(loops);
        if is_anchored && !has_repetition(expr) {
            return SEARCH_NS + BYTE_NS * bytes;
        }
        let read = if is_anchored && !has_loop { bytes.min(self.length) } else { self.length };
        SEARCH_NS + read * if is_uncached { UNCACHED_NS * bytes } else { BYTE_NS }
    }
}

impl Bound {
    const EMPTY: Self = Self { paths: 1.0, path_ns: 0.0 };

    fn then(self, next: Self) -> Self {
        Self { paths: self.paths * next.paths, path_ns: self.path_ns + next.path_ns }
    }
}

/// The parts of a backtracking pattern that may each be compiled for the linear engine.
pub(super) fn delegates(tree: &Expr) -> usize {
    let own = is_class(tree) || matches!(tree, Expr::LookAround(..) | Expr::AtomicGroup(_));
    usize::from(own) + tree.children_iter().map(delegates).sum::<usize>()
}

/// Whether the pattern has more than `limit` nodes once its subroutine calls are expanded.
pub(super) fn expands_beyond(tree: &Expr, limit: usize) -> bool {
    fn collect_groups<'a>(expr: &'a Expr, groups: &mut Vec<&'a Expr>) {
        groups.extend(matches!(expr, Expr::Group(_)).then_some(expr));
        expr.children_iter().for_each(|child| collect_groups(child, groups));
    }
    let mut groups = vec![tree];
    collect_groups(tree, &mut groups);
    // Each entry has the calls that lead to it.
    let mut pending = vec![(tree, std::rc::Rc::<[usize]>::from([]))];
    for _ in 0..=limit {
        let Some((expr, calls)) = pending.pop() else { return false };
        match expr {
            Expr::SubroutineCall(group) if calls.iter().filter(|it| *it == group).count() < RECURSION_DEPTH => {
                pending.extend(groups.get(*group).map(|it| (*it, calls.iter().chain([group]).copied().collect())));
            }
            _ => pending.extend(expr.children_iter().map(|child| (child, calls.clone()))),
        }
    }
    true
}

/// Computes every state of the linear engine. `None` if they overflow its cache.
fn states_fit(text: &str, unicode: bool) -> Option<()> {
    let engine = DFA::builder()
        .configure(DFA::config().cache_capacity(STATE_CACHE_BYTES))
        .syntax(syntax::Config::new().unicode(unicode).utf8(false))
        .thompson(thompson::Config::new().utf8(false).nfa_size_limit(Some(STATE_CACHE_BYTES)))
        .build(text)
        .ok()?;
    let mut cache = engine.create_cache();
    let mut pending = vec![engine.start_state_forward(&mut cache, &Input::new("")).ok()?];
    let mut seen = BTreeSet::new();
    while let Some(state) = pending.pop() {
        for byte in engine.byte_classes().representatives(..).filter_map(|unit| unit.as_u8()) {
            let next = engine.next_state(&mut cache, state, byte).ok().filter(|_| cache.clear_count() == 0)?;
            pending.extend((!next.is_match() && !next.is_dead() && seen.insert(next)).then_some(next));
        }
    }
    Some(())
}

fn is_wide(expr: &Expr) -> bool {
    count(expr, &|it| is_class(it) || is_repetition(it)) > NARROW_PARTS
}

/// Of a varying number of times.
fn is_repetition(expr: &Expr) -> bool {
    matches!(expr, Expr::Repeat { lo, hi, .. } if lo != hi)
}

fn has_repetition(expr: &Expr) -> bool {
    expr.has_descendant_or_self(is_repetition)
}

fn has_group(expr: &Expr) -> bool {
    expr.has_descendant_or_self(|it| matches!(it, Expr::Group(_)))
}

fn is_class(expr: &Expr) -> bool {
    matches!(expr, Expr::Any { .. } | Expr::Delegate { .. })
}

/// The nodes of a kind, with counted repetitions written out.
fn count(expr: &Expr, is_counted: &dyn Fn(&Expr) -> bool) -> f64 {
    let copies = match expr {
        Expr::Repeat { lo, hi: usize::MAX, .. } => (*lo).max(1),
        Expr::Repeat { hi, .. } => *hi,
        _ => 1,
    };
    f64::from(is_counted(expr)) + copies as f64 * expr.children_iter().map(|it| count(it, is_counted)).sum::<f64>()
}

fn is_anchored(expr: &Expr) -> bool {
    match expr {
        Expr::Assertion(Assertion::StartText) => true,
        Expr::Concat(children) => children.iter().find(|it| **it != Expr::Empty).is_some_and(is_anchored),
        Expr::Alt(children) => children.iter().all(is_anchored),
        Expr::Group(child) => is_anchored(child),
        _ => false,
    }
}
