//! Slows a virtual host's publishers if its move cannot catch up with them, and would otherwise never end.
//!
//! They then get half of the copy's rate: the bytes left have to stay below a ceiling that falls by half of what is copied.

use std::time::Duration;

/// How long the bytes left may fail to reach a new low.
const PATIENCE: Duration = Duration::from_secs(30);

/// Each change blocks or unblocks all publishers, and is logged.
const DECISION_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct MovePace {
    /// The fewest bytes left so far, and when.
    low: Option<(u64, Duration)>,
    /// The bytes left and copied when the publishers were found to be faster.
    outpaced: Option<(u64, u64)>,
    next_decision: Duration,
    blocks: bool,
}

impl MovePace {
    pub(crate) fn blocks_publishers(&self) -> bool {
        self.blocks
    }

    /// Call it for each batch that leaves something to copy.
    pub(crate) fn note_batch(&mut self, now: Duration, copied: u64, left: impl FnOnce() -> u64) {
        if now < self.next_decision {
            return;
        }
        self.next_decision = now + DECISION_INTERVAL;
        let left: u64 = left();
        let low: (u64, Duration) = *self.low.insert(self.low.filter(|(low, _)| *low <= left).unwrap_or((left, now)));
        if now >= low.1 + PATIENCE {
            self.outpaced.get_or_insert((left, copied));
        }
        self.blocks = self.outpaced.is_some_and(|(from, before)| left >= from.saturating_sub((copied - before) / 2));
    }

    /// Links and dead letters must be able to finish before the pause.
    pub(crate) fn note_caught_up(&mut self) {
        self.blocks = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Copies 100 bytes a second. Returns the seconds until nothing is left, those with a block, and the longest block.
    fn run(mut left: u64, published: u64) -> (u64, u64, u64) {
        let (mut pace, mut blocked, mut run, mut longest) = (MovePace::default(), 0, 0, 0);
        for second in 0..10_000 {
            if left <= 100 {
                return (second, blocked, longest);
            }
            pace.note_batch(Duration::from_secs(second), second * 100, || left);
            run = if pace.blocks_publishers() { run + 1 } else { 0 };
            (blocked, longest) = (blocked + run.min(1), longest.max(run));
            left = left + if run > 0 { 0 } else { published } - 100;
        }
        panic!("the move does not end");
    }

    #[test]
    fn only_publishers_that_outpace_the_copy_are_blocked_and_only_briefly() {
        assert_eq!(run(10_000, 90), (990, 0, 0));
        for published in [100, 150] {
            let (seconds, blocked, longest) = run(10_000, published);
            assert!(seconds < 270 && blocked > 0 && longest <= 2, "{published}: {seconds} {blocked} {longest}");
        }
    }
}
