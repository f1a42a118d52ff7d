//! The node as a standby: an observer of another cluster, which ignores its own Lease until it is promoted.

use understudy_record::{Epoch, LogId, Position, ReplicaName};

use super::Node;
use crate::role::Role;
use crate::standby::Standby;
use crate::{AdminReply, JournalCommand, ToPrimary};

/// The target of a standby's [`NodeIo::dial`](crate::NodeIo::dial), which stands for the source's current primary.
const SOURCE: &str = "the source";

impl Node {
    /// Makes this node a standby. Call it before the first turn.
    pub fn set_standby(&mut self) {
        self.standby = Some(Standby::default());
        self.begin_observing();
    }

    /// Prepares a new backup role, if this node is a standby.
    pub(super) fn begin_observing(&mut self) {
        let (Some(standby), Role::Backup(backup, upstream)) = (&mut self.standby, &mut self.role) else { return };
        backup.make_observer();
        upstream.set_target(Some((Epoch(0), ReplicaName::new(SOURCE))));
        standby.forget_log();
        standby.note_log(backup);
    }

    /// Repeating a promotion changes nothing, and is answered in the same way.
    pub(super) fn promote_standby(&mut self, required: Option<(LogId, Position)>, reply: AdminReply<Option<Position>>) {
        let outcome = match &mut self.standby {
            None => Err(format!("{} is not a standby", self.cx.me.name)),
            Some(_) if self.cx.shutdown.is_requested() || self.cx.shutdown.has_ended() => {
                Err("the standby is shutting down".into())
            }
            // Only the source can repair the damage, so the copy does not count as complete yet.
            Some(standby) if required.is_some() && !standby.is_promoted() && self.cx.io.damage().files > 0 => Ok(false),
            Some(standby) => standby.promote(required, self.cx.core.is_sealed()),
        };
        if outcome != Ok(true) {
            _ = reply.send(outcome.map(|_| None));
            return;
        }
        tracing::warn!("promoted: this standby no longer follows its source; restart it without --replica-of");
        if let Role::Backup(_, upstream) = &self.role {
            // The source ends the stream once it has read this.
            upstream.send(ToPrimary::Leaving("the standby was promoted".into(), None));
        }
        self.checkpoints.cancel(&mut self.cx);
        self.role = Role::Recovering;
        self.cx.io.order(JournalCommand::MarkPromoted(reply));
        self.publish_status();
    }
}
