//! Plans the compaction that is part of each checkpoint. This module does no I/O; `draft` carries out the plan.

use std::collections::BTreeSet;

use understudy_record::Index;

use crate::segment::SegmentId;

/// A segment or snapshot that holds the messages `first..=last`. The ranges of sources ascend and do not overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    /// `None` for the snapshot of a full resync, whose messages are scattered over the log's segments.
    pub(crate) id: Option<SegmentId>,
    pub(crate) first: Index,
    pub(crate) last: Index,
    pub(crate) len: u64,
    /// The estimated value of `live_bytes` if every message in the source were live.
    pub(crate) weight: u64,
    /// The source holds snapshot messages. They are not in index order, and the cluster version allows no location table.
    pub(crate) must_move: bool,
    pub(crate) live_messages: u64,
    /// The estimated size of the live messages' frames.
    pub(crate) live_bytes: u64,
    /// It is compacted if less of it is live.
    pub(crate) min_live_percent: u64,
    pub(crate) health: Health,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Intact,
    /// Damaged, but every live message can be read here or from a peer.
    Repairable,
    /// A live message has no good copy.
    Incomplete,
}

/// How much one checkpoint copies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// A single source may exceed it.
    pub(crate) bytes: u64,
    /// The disk space for copies.
    pub(crate) room: u64,
}

impl Budget {
    /// Splits `candidates` into those to copy now and the others. Repairs come first, and then the emptiest, because they free
    /// the most space.
    fn divide(self, mut candidates: Vec<&Source>) -> (Vec<&Source>, Vec<&Source>) {
        candidates.sort_by_key(|it| (it.health == Health::Intact, it.live_bytes.saturating_mul(10) / it.weight.max(1)));
        let mut total: u64 = 0;
        candidates.into_iter().partition(|source| {
            source.live_bytes <= self.room && {
                total += source.live_bytes;
                total <= self.bytes.min(self.room).max(source.live_bytes)
            }
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Keep the segment unchanged.
    Keep(Source),
    /// Copy the live messages of this range to new compacted segments.
    Rewrite { first: Index, last: Index },
}

/// Chooses the sources that are due for compaction but wait for a later checkpoint. Returns their first indexes.
pub(crate) fn postpone(sources: &[Source], segment_bytes: u64, budget: Budget) -> BTreeSet<Index> {
    let may_wait = |source: &&Source| !source.must_move && verdict(source, segment_bytes) == Verdict::Move;
    budget.divide(sources.iter().filter(may_wait).collect()).1.into_iter().map(|source| source.first).collect()
}

/// Decides what to keep and what to copy. A source that no step keeps becomes obsolete.
pub(crate) fn plan(sources: &[Source], segment_bytes: u64, postponed: &BTreeSet<Index>) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut run: Vec<(Source, Verdict)> = Vec::new();
    for source in sources {
        let verdict = verdict(source, segment_bytes);
        if verdict == Verdict::Stay || postponed.contains(&source.first) {
            flush(&mut run, &mut steps);
            steps.push(Step::Keep(*source));
        } else {
            run.push((*source, verdict));
        }
    }
    flush(&mut run, &mut steps);
    steps
}

/// Chooses the snapshot segments to copy, by the rules of [`postpone`] and [`plan`], except that any two can merge. Also
/// returns whether one that is due is left for a later checkpoint.
pub(crate) fn choose_snapshot_segments(
    segments: &[Source],
    segment_bytes: u64,
    budget: Budget,
) -> (BTreeSet<SegmentId>, bool) {
    let is_due = |source: &&Source| verdict(source, segment_bytes) == Verdict::Move;
    let mut candidates: Vec<&Source> =
        segments.iter().filter(|it| verdict(it, segment_bytes) != Verdict::Stay).collect();
    if matches!(candidates.as_slice(), [only] if !is_due(only)) {
        candidates.clear();
    }
    let (chosen, left): (Vec<&Source>, Vec<&Source>) = budget.divide(candidates);
    (chosen.iter().filter_map(|source| source.id).collect(), left.iter().any(is_due))
}

/// The plan for a full disk: drops sources without live messages, and copies only those that must move.
pub(crate) fn plan_without_room(sources: &[Source]) -> Vec<Step> {
    let alive = sources.iter().filter(|source| source.live_messages > 0);
    let step = |source: &Source| match source.must_move {
        true => Step::Rewrite { first: source.first, last: source.last },
        false => Step::Keep(*source),
    };
    alive.map(step).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Stay,
    /// Under a quarter of the segment size. It is copied only together with a neighbour.
    Small,
    Move,
    /// No live messages.
    Dead,
}

fn verdict(source: &Source, segment_bytes: u64) -> Verdict {
    match () {
        () if source.live_messages == 0 => Verdict::Dead,
        () if source.must_move || source.health == Health::Repairable => Verdict::Move,
        () if source.health == Health::Incomplete => Verdict::Stay,
        () if source.live_bytes < source.weight.saturating_mul(source.min_live_percent) / 100 => Verdict::Move,
        () if source.len < segment_bytes / 4 => Verdict::Small,
        () => Verdict::Stay,
    }
}

/// Plans a run of adjacent sources that are small, dead or must be copied. They merge into one range.
fn flush(run: &mut Vec<(Source, Verdict)>, steps: &mut Vec<Step>) {
    let run = std::mem::take(run);
    let alive: Vec<_> = run.iter().filter(|(_, verdict)| *verdict != Verdict::Dead).collect();
    match alive.as_slice() {
        [] => {}
        [(source, Verdict::Small)] => steps.push(Step::Keep(*source)),
        [(first, _), ..] => {
            let last = alive.last().map_or(first.last, |(source, _)| source.last);
            steps.push(Step::Rewrite { first: first.first, last });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: u64 = 64_000;

    fn source(sequence: u32, first: u64, last: u64, len: u64) -> Source {
        let id = Some(SegmentId::log(0, sequence));
        let (first, last) = (Index(first), Index(last));
        Source {
            id,
            first,
            last,
            len,
            weight: len,
            must_move: false,
            live_messages: 0,
            live_bytes: 0,
            min_live_percent: 50,
            health: Health::Intact,
        }
    }

    /// Marks every message in `ranges` as live, at 1,000 bytes each.
    fn alive(sources: &[Source], ranges: &[(u64, u64)]) -> Vec<Source> {
        let alive = |source: &Source| {
            let within = |index: &u64| (source.first.0..=source.last.0).contains(index);
            let live_messages = ranges.iter().flat_map(|&(first, last)| first..=last).filter(within).count() as u64;
            Source { live_messages, live_bytes: live_messages * 1000, ..*source }
        };
        sources.iter().map(alive).collect()
    }

    /// In `expected`, `Ok` is the number of a source that is kept, and `Err` a range that is rewritten.
    fn check(sources: &[Source], ranges: &[(u64, u64)], expected: &[Result<usize, (u64, u64)>]) {
        let sources = alive(sources, ranges);
        let expected: Vec<Step> = expected
            .iter()
            .map(|step| match step {
                Ok(number) => Step::Keep(sources[*number]),
                Err((first, last)) => Step::Rewrite { first: Index(*first), last: Index(*last) },
            })
            .collect();
        assert_eq!(plan(&sources, SEGMENT, &BTreeSet::new()), expected, "live: {ranges:?}");
    }

    #[test]
    fn dead_segments_go_live_ones_stay_and_the_rest_is_gathered() {
        let all = [source(0, 1, 60, SEGMENT), source(1, 61, 120, SEGMENT), source(2, 121, 180, SEGMENT)];
        check(&all, &[], &[]);
        check(&all, &[(1, 180)], &[Ok(0), Ok(1), Ok(2)]);
        check(&all, &[(7, 7)], &[Err((1, 60))]);
        check(&all, &[(7, 7), (170, 171)], &[Err((1, 180))]);
        check(&all, &[(7, 7), (61, 120), (170, 171)], &[Err((1, 60)), Ok(1), Err((121, 180))]);
        check(&all, &[(61, 100), (121, 122)], &[Ok(1), Err((121, 180))]);
    }

    #[test]
    fn small_ones_wait_for_a_neighbour() {
        let small = [source(0, 1, 5, 6000), source(1, 61, 120, SEGMENT)];
        check(&small, &[(1, 5)], &[Ok(0)]);
        check(&small, &[(1, 5), (61, 61)], &[Err((1, 120))]);
        check(&small, &[(1, 5), (61, 120)], &[Ok(0), Ok(1)]);
        let two = [source(0, 1, 5, 6000), source(1, 61, 65, 6000)];
        check(&two, &[(1, 5), (61, 65)], &[Err((1, 65))]);
    }

    #[test]
    fn without_room_only_what_is_dead_goes() {
        let all = alive(
            &[source(0, 1, 60, SEGMENT), source(1, 61, 120, SEGMENT), source(2, 121, 180, SEGMENT)],
            &[(7, 7), (121, 180)],
        );
        assert_eq!(plan_without_room(&all), [Step::Keep(all[0]), Step::Keep(all[2])]);
        let base = Source { must_move: true, ..all[0] };
        assert_eq!(plan_without_room(&[base]), [Step::Rewrite { first: Index(1), last: Index(60) }]);
    }

    #[test]
    fn the_fullest_sources_are_postponed_but_never_a_snapshot() {
        let mut all = [0, 1, 2, 3].map(|at| source(at, u64::from(at) * 100, u64::from(at) * 100 + 99, SEGMENT));
        all[0].must_move = true;
        let all = alive(&all, &[(1, 60), (101, 130), (201, 205), (301, 320)]);
        for (bytes, room, expected) in [
            (0, SEGMENT, &[100, 300][..]),
            (25_000, SEGMENT, &[100]),
            (55_000, SEGMENT, &[]),
            (55_000, 25_000, &[100]),
            (55_000, 4000, &[100, 200, 300]),
        ] {
            assert_eq!(postpone(&all, SEGMENT, Budget { bytes, room }), expected.iter().copied().map(Index).collect());
        }
    }

    #[test]
    fn what_must_move_moves() {
        let base = Source { id: None, must_move: true, ..source(0, 1, 60, SEGMENT) };
        check(&[base], &[(1, 60)], &[Err((1, 60))]);
        check(&[base], &[], &[]);
    }
}
