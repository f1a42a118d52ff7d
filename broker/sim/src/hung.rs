//! A disk that hangs under a process that does not: it answers heartbeats, comes back at once when its stream is closed, and makes
//! nothing durable. Those whose disks work go on confirming all the while, also when the primary dies then.

use std::time::Duration;

use rand::Rng;
use understudy_node::RoleStatus;

use crate::world::{Happening, World};

/// Between two looks.
const LOOKS: Duration = Duration::from_millis(100);
/// Confirms pause for the stall's timeout, an election or two, and a slow API server.
const PATIENCE: Duration = Duration::from_secs(10);
/// The primary is killed so many milliseconds after.
const KILLED_AFTER: std::ops::Range<u64> = 0..4_000;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Hung {
    /// A backup's disk is to hang.
    Begin,
    /// It does.
    Watched {
        kill_at: Option<Duration>,
        confirmed: u64,
        /// When that was reached.
        since: Duration,
    },
}

impl World {
    /// # Errors
    /// If confirms wait for the disk.
    pub(crate) fn hung(&mut self, step: Hung) -> Result<(), String> {
        let now = self.schedule.now;
        if self.is_calm {
            return Ok(());
        }
        let next = match step {
            Hung::Begin => self.hang_a_disk(),
            Hung::Watched { kill_at: Some(at), confirmed, .. } if now >= at => {
                self.kill_the_primary();
                Hung::Watched { kill_at: None, confirmed, since: now }
            }
            Hung::Watched { kill_at, confirmed, .. } if self.ledger.confirmed > confirmed => {
                Hung::Watched { kill_at, confirmed: self.ledger.confirmed, since: now }
            }
            Hung::Watched { since, .. } if now > since + PATIENCE => {
                return Err(format!("nothing was confirmed for {} s while one disk hangs", PATIENCE.as_secs()));
            }
            Hung::Watched { .. } => step,
        };
        self.schedule.after(LOOKS, Happening::Hung(next));
        Ok(())
    }

    /// Until the storm ends.
    fn hang_a_disk(&mut self) -> Hung {
        let whole = self.api.lease().is_some_and(|lease| lease.in_sync().len() == self.machines.len());
        let primary = self.primary().filter(|_| whole);
        let Some(primary) = primary else { return Hung::Begin };
        let backups: Vec<usize> = (0..self.machines.len()).filter(|machine| *machine != primary).collect();
        let machine = backups[self.rng.random_range(0..backups.len())];
        self.machines[machine].stalled_until = self.plan.stormy;
        self.tell(|_| format!("the disk of machine {machine} hangs"));
        let kills = self.rng.random_bool(0.5);
        let kill_at = kills.then(|| self.schedule.now + self.span(KILLED_AFTER));
        Hung::Watched { kill_at, confirmed: self.ledger.confirmed, since: self.schedule.now }
    }

    fn kill_the_primary(&mut self) {
        if let Some(primary) = self.primary() {
            self.tell(|_| format!("machine {primary}, the primary, is killed"));
            self.counts.crashes += 1;
            self.end_process(primary, true);
            self.plan_start(primary, 50..1000);
        }
    }

    /// Whom the Lease names, if it serves.
    pub(crate) fn primary(&self) -> Option<usize> {
        let lease = self.api.lease()?;
        self.machines.iter().position(|machine| {
            machine.process.as_ref().is_some_and(|process| {
                let serves = matches!(process.shared.status.borrow().role, RoleStatus::Primary { .. });
                serves && Some(&process.identity) == lease.holder()
            })
        })
    }
}
