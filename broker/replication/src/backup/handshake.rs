//! Opens and ends the backup's connection to a primary: the hello, the log ID, and the welcome that says how to resume.

use std::time::Duration;

use understudy_record::LogId;

use super::{Backup, BackupOutput, Building, Connection, FollowError};
use crate::message::{HalfBase, Hello, Resume, Welcome};

impl Backup {
    /// A connection to a primary is open. Returns the first message to send on it.
    pub fn handle_connected(&mut self, now: Duration) -> Hello {
        self.session += 1;
        self.epoch_is_durable = false;
        let since = match self.connection {
            Connection::Down { since, .. } => since,
            _ => now,
        };
        self.connection = Connection::Handshaking { since, sent_at: now };
        Hello {
            follower: self.config.me.clone(),
            epoch: self.known_epoch,
            history: self.history_with_committed(),
            first: self.first,
            floor: self.floor(),
            clean: self.is_clean(),
            knows: self.config.knows,
            half_base: match &self.building {
                Building::Snapshot(catch_up) => Some(catch_up.id()),
                Building::Nothing | Building::Abandoned => None,
            },
            lacks_room: false,
        }
    }

    /// The connection has ended. An incomplete snapshot is kept for a while, in case its primary returns.
    pub fn handle_disconnected(&mut self, now: Duration, reset: bool, out: &mut Vec<BackupOutput>) {
        self.session += 1;
        let since = match self.connection {
            Connection::Down { since, .. } | Connection::Handshaking { since, .. } => since,
            _ => now,
        };
        self.connection = Connection::Down { since, reset };
        match &mut self.building {
            Building::Nothing => {}
            Building::Snapshot(catch_up) => catch_up.interrupt(now),
            Building::Abandoned => out.push(BackupOutput::Recover),
        }
    }

    /// Adopts the primary's log ID, unless this store has records of another log (rule 9).
    pub fn handle_log_id(&mut self, primary: LogId, out: &mut Vec<BackupOutput>) -> Result<(), FollowError> {
        let Connection::Handshaking { .. } = self.connection else {
            return Err(FollowError::OutOfPlace { what: "log ID" });
        };
        if let Some(own) = self.history.foreign_id(primary) {
            return Err(FollowError::ForeignLog { own, primary });
        }
        if self.history.log_id() != Some(primary) {
            self.history = std::mem::take(&mut self.history).with_log_id(Some(primary));
            out.push(BackupOutput::PersistLogId(primary));
        }
        Ok(())
    }

    /// Accepts the primary unless its epoch is stale (rule 2), and prepares the log as the welcome instructs.
    pub fn handle_welcome(
        &mut self,
        now: Duration,
        welcome: Welcome,
        out: &mut Vec<BackupOutput>,
    ) -> Result<(), FollowError> {
        let Connection::Handshaking { .. } = self.connection else {
            return Err(FollowError::OutOfPlace { what: "welcome message" });
        };
        self.admit_epoch(welcome.epoch, out)?;
        self.admit_version(welcome.version, out)?;
        self.has_followed = true;
        let primary = welcome.primary;
        match welcome.resume {
            // Rule 10: the primary has seen only the incomplete log, and must check the complete one first.
            Resume::Base if self.is_observer && !matches!(self.building, Building::Nothing) => {
                self.building = Building::Abandoned;
                out.push(BackupOutput::Close("the snapshot cannot be resumed".into()));
                self.handle_disconnected(now, true, out);
            }
            Resume::After(after) if self.is_observer && after < self.history.last().index => {
                return Err(FollowError::OutOfPlace { what: "request to truncate the log of a standby" });
            }
            Resume::Base => {
                if let Building::Snapshot(_) = self.building {
                    self.building = Building::Abandoned;
                }
                self.connection = Connection::AwaitingSnapshot { primary, last_contact: now, place: 0 };
                out.push(BackupOutput::Barrier(self.session)); // rule 2: heartbeats are acknowledged only after it
            }
            Resume::SameBase(sync_id) => {
                let named = HalfBase { epoch: self.known_epoch, sync_id };
                match &mut self.building {
                    Building::Snapshot(catch_up) if catch_up.id() == named => {
                        out.push(BackupOutput::Barrier(self.session));
                        out.extend(catch_up.resume(now).map(|queues| BackupOutput::Fetch {
                            epoch: named.epoch,
                            sync_id,
                            queues,
                        }));
                    }
                    // The snapshot was completed after the hello was sent.
                    Building::Nothing if self.completed == Some(named) => {
                        out.push(BackupOutput::Barrier(self.session));
                        out.push(BackupOutput::CaughtUp(self.floor));
                    }
                    _ => return Err(FollowError::OutOfPlace { what: "continuation of an unknown snapshot" }),
                }
                self.connection = Connection::Following { primary, last_contact: now };
            }
            Resume::After(after) => {
                if !matches!(self.building, Building::Nothing) {
                    return Err(FollowError::OutOfPlace { what: "request to resume the log during a full resync" });
                }
                let last = self.history.last().index;
                if after > last {
                    return Err(FollowError::BeyondEnd { after, last });
                }
                if after < self.floor() {
                    return Err(FollowError::BelowFloor { after, floor: self.floor() });
                }
                // After a forced election, what an earlier primary committed beyond this point is not part of the log.
                self.committed = self.committed.min(after);
                self.known_committed = self.known_committed.min(after);
                if after < last {
                    self.history.truncate_after(after);
                    while self.pending.back().is_some_and(|frame| frame.position.index > after) {
                        self.pending.pop_back();
                    }
                    out.push(BackupOutput::Truncate(after));
                    (self.durable, self.log_session) = (self.durable.min(after), self.session);
                }
                self.connection = Connection::Following { primary, last_contact: now };
                out.push(BackupOutput::Barrier(self.session));
            }
        }
        Ok(())
    }
}
