//! The changes of primary that this process has observed.

use std::collections::VecDeque;

use understudy_node::{NodeStatus, RoleStatus};

use crate::state::host::Failover;

const KEPT: usize = 20;

#[derive(Default)]
pub(super) struct Failovers {
    /// The last epoch whose primary was known.
    current: Option<(u64, String)>,
    /// Newest first.
    changes: VecDeque<Failover>,
}

impl Failovers {
    pub(super) fn note(&mut self, status: &NodeStatus, now_ms: u64) {
        let primary = match &status.role {
            RoleStatus::Primary { .. } => &status.me,
            // The log shows that this primary, and not its predecessor, has the epoch.
            RoleStatus::Backup { primary: Some(primary), lost: None, .. } if status.last.epoch == status.epoch => {
                primary
            }
            _ => return,
        };
        let (epoch, primary) = (status.epoch.0, primary.name.to_string());
        if let Some((known, previous)) = self.current.replace((epoch, primary.clone()))
            && known != epoch
        {
            self.changes.push_front(Failover { epoch, primary, previous, at: now_ms });
            self.changes.truncate(KEPT);
        }
    }

    pub(super) fn all(&self) -> Vec<Failover> {
        self.changes.iter().cloned().collect()
    }
}
