//! How much workers may publish during a disk alarm.
//!
//! A worker that publishes a result before it acknowledges, on one connection, could otherwise never drain the backlog that raised
//! the alarm. Workers may publish while half the watermark is free. Free space is only sampled, so they also stop when the log has
//! grown by a quarter of the space that was free when the alarm began.

use understudy_record::{Alarms, Shortage};

const FREE_SPACE_SHARE: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Allowance {
    /// Log bytes since the in-sync set was last free of disk alarms.
    written: u64,
}

impl Allowance {
    pub(super) fn note_written(&mut self, bytes: usize) {
        self.written += bytes as u64;
    }

    /// Whether workers may publish despite the alarms of the in-sync set. Never during a memory alarm.
    pub(super) fn review(&mut self, alarms: &[Alarms]) -> bool {
        let Some(free) = alarms.iter().filter_map(|alarms| alarms.disk).map(|disk| disk.bytes).min() else {
            self.written = 0;
            return false;
        };
        let is_mild = |alarms: &Alarms| alarms.memory.is_none() && !alarms.disk.is_some_and(Shortage::is_below_half);
        self.written < free / FREE_SPACE_SHARE && alarms.iter().all(is_mild)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(free: u64) -> Alarms {
        Alarms { memory: None, disk: Some(Shortage { bytes: free, watermark: 800 }) }
    }

    #[test]
    fn lasts_for_a_quarter_of_the_least_free_space_and_is_renewed_when_the_alarm_ends() {
        let (mut allowance, alarms) = (Allowance::default(), [disk(700), disk(400)]);
        allowance.note_written(5000);
        assert!(!allowance.review(&[]));
        allowance.note_written(99);
        assert!(allowance.review(&alarms));
        assert!(!allowance.review(&[disk(700), disk(399)]));
        assert!(!allowance.review(&[disk(700), Alarms { memory: disk(1).disk, disk: None }]));
        allowance.note_written(1);
        assert!(!allowance.review(&alarms));
        allowance.review(&[]);
        assert!(allowance.review(&alarms));
    }
}
