//! The problems of queues or links, which can be very many: the worst few of each kind, and the number of the others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use understudy_record::ShortStr;

use super::{Problem, Reason};
use crate::state::access::User;

/// Problems of one kind that are listed singly.
const LISTED: usize = 3;

/// By virtual host, because each user sees different ones.
#[derive(Default)]
pub(super) struct Summary {
    found: BTreeMap<Reason, BTreeMap<ShortStr, Worst>>,
    /// The virtual hosts with an object that cannot be judged yet.
    pending: BTreeSet<ShortStr>,
}

#[derive(Default)]
struct Worst {
    count: usize,
    /// By descending weight.
    listed: Vec<(u64, Problem)>,
}

impl Summary {
    pub(super) fn add(&mut self, reason: Reason, vhost: &ShortStr, weight: u64, describe: impl FnOnce() -> Problem) {
        let worst: &mut Worst = self.found.entry(reason).or_default().entry(vhost.clone()).or_default();
        worst.count += 1;
        let place: usize = worst.listed.partition_point(|(other, _)| *other >= weight);
        if place < LISTED {
            worst.listed.truncate(LISTED - 1);
            worst.listed.insert(place, (weight, describe()));
        }
    }

    pub(super) fn note_pending(&mut self, vhost: &ShortStr) {
        self.pending.insert(vhost.clone());
    }

    pub(super) fn is_pending(&self, user: &User) -> bool {
        self.pending.iter().any(|vhost| user.sees(vhost.as_bytes()))
    }

    /// `noun` is `queue` or `link`.
    pub(super) fn problems(&self, user: &User, noun: &str) -> Vec<Problem> {
        let mut problems: Vec<Problem> = Vec::new();
        for (reason, vhosts) in &self.found {
            let visible = || vhosts.iter().filter(|(vhost, _)| user.sees(vhost.as_bytes())).map(|(_, worst)| worst);
            let mut listed: Vec<&(u64, Problem)> = visible().flat_map(|worst| &worst.listed).collect();
            listed.sort_by_key(|(weight, _)| Reverse(*weight));
            problems.extend(listed.into_iter().take(LISTED).map(|(_, problem)| problem.clone()));
            let message: String = match visible().map(|worst| worst.count).sum::<usize>().saturating_sub(LISTED) {
                0 => continue,
                1 => format!("1 more {noun} has the same problem"),
                more => format!("{more} more {noun}s have the same problem"),
            };
            problems.push(reason.with(message).about(&format!("{noun}s"), ""));
        }
        problems
    }
}
