//! A primary dies while it sends a transaction or a pulled message, so that its backups get only some of the records. The records of one turn
//! otherwise travel together, and no other fault would separate them.

use rand::Rng;
use understudy_record::Index;

use crate::network::Place;
use crate::world::World;

/// Of each transaction, pulled message and batch of dead letters or delayed messages: about one death in a run.
const PROBABILITY: f64 = 0.01;

/// The most records that are lost before and including the decision.
const MOST_LOST: u64 = 3;

impl World {
    /// The primary has made the record `decision` in this turn.
    pub(crate) fn plan_torn_send(&mut self, place: Place, decision: Index) {
        let plan = &self.plan;
        let has_transactions = plan.workload.transactions || plan.workload.delays || plan.extra.is_some();
        let is_eligible = has_transactions && !plan.faults.is_empty() && !plan.is_scripted() && !self.is_calm;
        if is_eligible && self.rng.random_bool(PROBABILITY) && self.may_end(place.machine) {
            self.last_to_send = Some(Index(decision.0.saturating_sub(self.rng.random_range(0..=MOST_LOST))));
        }
    }

    /// The primary has made the receipt of a pulled message, which comes next.
    pub(crate) fn plan_torn_receipt(&mut self, place: Place, receipt: Index) {
        let is_eligible = !self.plan.faults.is_empty() && !self.plan.is_scripted() && !self.is_calm;
        if is_eligible && self.rng.random_bool(PROBABILITY) && self.may_end(place.machine) {
            self.last_to_send = Some(receipt);
        }
    }

    /// Sends the records up to `last` and kills the primary.
    pub(crate) fn tear_send(&mut self, place: Place, last: Index) -> Result<(), String> {
        self.collect_messages(place, Some(last))?;
        self.tell(|_| format!("machine {} is killed after sending record {last}", place.machine));
        self.counts.crashes += 1;
        self.counts.clients.torn_sends += 1;
        self.end_process(place.machine, true);
        self.plan_start(place.machine, 50..1000);
        Ok(())
    }
}
