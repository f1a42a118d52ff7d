//! How many messages a fragment of a queue pulls from the other fragments, and a federated queue from its upstreams.

use std::collections::VecDeque;

/// A fragment that is receiving keeps this many intervals' worth of messages ahead of its consumers. With less than 2, a consumer
/// with a small prefetch would never speed up.
const INTERVALS_AHEAD: u64 = 2;

/// A federated queue keeps this many intervals' worth of messages ahead of its consumers, because its upstream may be far away.
const FEDERATED_INTERVALS_AHEAD: usize = 20;

/// A queue's state at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reading {
    pub ready: u64,
    /// How many messages its clients could take now.
    pub credit: u64,
    /// How many they have taken in all.
    pub taken: u64,
    /// It has received a message from another fragment a moment ago.
    pub is_receiving: bool,
}

/// Of one fragment. It is read at regular intervals.
#[derive(Debug, Default)]
pub struct Demand {
    taken: Option<u64>,
}

impl Demand {
    /// How many messages to pull until the next reading. Pulling begins only if clients can take more than is ready.
    pub fn wanted(&mut self, Reading { ready, credit, taken, is_receiving }: Reading) -> u64 {
        let rate = taken.saturating_sub(self.taken.replace(taken).unwrap_or(taken));
        let rate = match (is_receiving, credit > ready) {
            (false, _) => 0,
            (true, true) => rate,
            // A consumer that is busy with its only message may be so for long.
            (true, false) => rate.saturating_sub(1),
        };
        (credit + INTERVALS_AHEAD * rate).saturating_sub(ready)
    }
}

/// Of one federated queue. It is read at regular intervals.
#[derive(Debug, Default)]
pub struct FederatedDemand {
    /// The latest readings, oldest first.
    recent: VecDeque<Reading>,
}

impl FederatedDemand {
    /// How many messages to pull until the next reading: what the consumers could take now and have taken recently, less what is
    /// ready. None unless a consumer has been idle recently, so two clusters do not pass messages back and forth.
    pub fn wanted(&mut self, reading: Reading) -> u64 {
        if self.recent.len() > FEDERATED_INTERVALS_AHEAD {
            self.recent.pop_front();
        }
        self.recent.push_back(reading);
        if !self.recent.iter().any(|it| it.credit > it.ready) {
            return 0;
        }
        let taken = self.recent.front().map_or(0, |oldest| reading.taken.saturating_sub(oldest.taken));
        // A consumer that is busy with its only message may be so for long.
        (reading.credit + taken.saturating_sub(1)).saturating_sub(reading.ready)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_federated_queue_pulls_only_while_its_consumers_make_room() {
        let mut demand = FederatedDemand::default();
        let mut wanted = |ready, credit, taken| demand.wanted(Reading { ready, credit, taken, is_receiving: false });
        assert_eq!([wanted(0, 0, 0), wanted(0, 1, 0), wanted(0, 0, 1), wanted(10, 0, 101)], [0, 1, 0, 90]);
        // Another cluster's link takes messages, while the consumers here stay busy.
        let busy: Vec<_> = (2..30).map(|interval| wanted(0, 0, 100 * interval)).collect();
        assert_eq!(busy[FEDERATED_INTERVALS_AHEAD..], [0; 8]);
    }

    #[test]
    fn it_pulls_for_idle_consumers_and_ahead_of_fast_ones() {
        // Ready, credit, taken in the interval, receiving, and the result.
        let table = [
            (0, 0, 0, false, 0),
            (0, 5, 0, false, 5),
            (0, 0, 100, false, 0),
            (0, 0, 1, true, 0),
            (0, 1, 1, true, 3),
            (50, 0, 101, true, 150),
            (500, 0, 101, true, 0),
        ];
        for (ready, credit, rate, is_receiving, wanted) in table {
            let mut demand = Demand::default();
            assert_eq!(demand.wanted(Reading { taken: 7, is_receiving, ..Reading::default() }), 0);
            let reading = Reading { ready, credit, taken: 7 + rate, is_receiving };
            assert_eq!(demand.wanted(reading), wanted, "{reading:?}");
        }
    }
}
