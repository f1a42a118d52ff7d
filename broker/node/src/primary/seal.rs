//! Sealing, the first step of a planned promotion. A sealed cluster serves no clients and accepts no changes. The seal is a record,
//! so it survives a change of primary, and a standby that has it has everything that was confirmed.

use understudy_record::version::ClusterVersion;
use understudy_record::{Admin, Index, Position, Record};

use super::PrimaryRole;
use crate::AdminReply;
use crate::context::Context;

pub(super) const SEALED: &str = "the cluster is sealed for the promotion of its standby";

/// The first cluster version that has a seal.
pub const SEAL_SINCE: ClusterVersion = ClusterVersion(4);

/// Requests that wait until their position is confirmable.
#[derive(Default)]
pub(super) struct SealReplies(Vec<(Position, AdminReply<Position>)>);

impl SealReplies {
    pub(super) fn release(&mut self, confirmable: Index) {
        let is_over = |(at, reply): &mut (Position, AdminReply<Position>)| at.index <= confirmable || reply.is_closed();
        for (position, reply) in self.0.extract_if(.., is_over) {
            _ = reply.send(Ok(position)); // the caller may have gone
        }
    }
}

impl PrimaryRole {
    pub(crate) fn seal(&mut self, sealed: bool, reply: AdminReply<Position>, cx: &mut Context) {
        let obstacle = match self.change_obstacle() {
            None if self.replication.cluster_version() < SEAL_SINCE => {
                Some("sealing needs cluster version 4: finish the upgrade of all replicas")
            }
            None if sealed && self.replication.is_below_min_in_sync() => {
                Some("a seal cannot be confirmed while fewer than minInSync replicas are in sync")
            }
            obstacle => obstacle,
        };
        if let Some(obstacle) = obstacle {
            _ = reply.send(Err(obstacle.into()));
            return;
        }
        // Written even if nothing changes: its commit proves that this replica is still the primary.
        let index = cx.core.append(Record::Admin(Admin::Seal { sealed }), &mut self.out);
        self.linger.cut_short();
        if sealed {
            tracing::warn!("{SEALED}: clients are refused until it is unsealed");
            self.disconnect_clients(SEALED, cx);
        } else {
            tracing::warn!("the cluster is unsealed and serves clients");
        }
        self.seal_replies.0.push((Position::new(self.replication.epoch(), index), reply));
        self.seal_replies.release(cx.core.confirmable());
    }
}
