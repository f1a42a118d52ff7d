//! Estimates from a pattern's syntax the most time that it can take to match one name.
//!
//! The estimates are nanoseconds on a slow core, but no clock is read, so they are the same everywhere. They decide only
//! which new patterns and policies are refused, never what a pattern matches.

use fancy_regex::{Assertion, Expr};

/// One instruction of the backtracking engine, and starting a search in the linear engine.
const STEP_NS: f64 = 12.0;
const SEARCH_NS: f64 = 40.0;

/// One byte in the linear engine, for each state of a pattern that is too wide for its cache of states.
const BYTE_NS: f64 = 3.0;

/// With more classes and wildcards than this in play at once, the linear engine may have to compute a new state for every byte.
const NARROW_CLASSES: f64 = 12.0;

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
    /// Without a `tree`, every byte of the text counts as a class.
    pub(super) fn linear(tree: Option<&Expr>, text: &str) -> Self {
        Self(LENGTHS.map(|length| {
            let estimator = Estimator { length: length as f64, has_back_references: false };
            let unparsed = BYTE_NS * (length * text.len()) as f64;
            Bound { paths: 1.0, path_ns: tree.map_or(unparsed, |tree| estimator.search_ns(tree, is_anchored(tree))) }
        }))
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
            return Bound { paths: 1.0, path_ns: self.search_ns(expr, true) };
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

    fn search_ns(&self, expr: &Expr, is_anchored: bool) -> f64 {
        let (classes, bytes) = (count(expr, &is_class), count(expr, &Expr::is_leaf_node));
        let loops = |it: &Expr| matches!(it, Expr::Repeat { hi: usize::MAX, .. });
        let has_loop = expr.has_descendant_or_self(loops);
        let varies = |it: &Expr| matches!(it, Expr::Repeat { lo, hi, .. } if lo != hi);
        if is_anchored && !expr.has_descendant_or_self(varies) {
            return SEARCH_NS + BYTE_NS * bytes;
        }
        let read = if is_anchored && !has_loop { bytes.min(self.length) } else { self.length };
        SEARCH_NS + BYTE_NS * read * if classes > NARROW_CLASSES { bytes } else { 1.0 }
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

/// Classes that ignore case. Folding a wide Unicode range takes milliseconds.
pub(super) fn caseless_classes(tree: &Expr) -> usize {
    usize::from(matches!(tree, Expr::Delegate { casei: true, .. }))
        + tree.children_iter().map(caseless_classes).sum::<usize>()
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
