//! The gate for records that add state: each asks the memory and the disk account for a [`Room`].

use understudy_record::{Admin, Binding, VhostId};

use crate::context::DiskLevel;
use crate::effect::Outputs;
use crate::error::Failure;
use crate::primary::Primary;
use crate::primary::growth::{Growth, Room, weigh_admin};

/// Annotations are stored in the log, and then in each checkpoint, of which two exist at a time.
const ANNOTATION_COPIES: u64 = 3;

impl Primary {
    /// Every set must take what the group has added to a spread virtual host. A client's own set checks before that.
    pub(in crate::primary) fn check_topology_room(&self, vhost: VhostId) -> Result<Room, Failure> {
        match self.state.vhost(vhost).is_spread() {
            true => Ok(Room::Included),
            false => self.shares.check_topology(vhost, &self.state).map(|()| Room::Granted),
        }
    }

    /// Succeeds without a record if the binding exists.
    pub(in crate::primary) fn add_binding(
        &mut self,
        vhost: VhostId,
        binding: Binding,
        out: &mut Outputs,
    ) -> Result<(), Failure> {
        match self.check_topology_room(vhost) {
            Ok(room) => self.state.write_bind(room, vhost, binding, out),
            Err(_) if self.state.vhost(vhost).is_bound(&binding) => {}
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Annotations do not help to drain a backlog, so they get none of the room that is kept for that.
    pub(in crate::primary) fn check_annotation_room(&self, vhost: VhostId, bytes: u64) -> Result<Room, String> {
        if self.cx.disk_level != DiskLevel::Normal || ANNOTATION_COPIES * bytes > self.spare_bytes() {
            Err("the volumes are low on space; consume or purge messages, or expand the volumes".to_owned())
        } else if self.cx.has_memory_alarm {
            Err("a replica is low on memory; consume or purge messages, or raise the memory limit".to_owned())
        } else {
            self.shares.blocks().get(&vhost).map_or(Ok(Room::Granted), |block| Err(block.reason.clone()))
        }
    }

    /// A set of a group must apply the catalog, or later changes, such as a deletion, would wait. So it reports its lack of room,
    /// and only the first set refuses.
    pub(in crate::primary) fn claim_configuration_room(&mut self, changes: &[Admin]) -> Result<Room, String> {
        let added = changes.iter().map(weigh_admin).filter(|(growth, _)| *growth == Growth::State);
        let bytes: usize = added.map(|(_, bytes)| bytes).sum();
        match self.state.group() {
            _ if bytes == 0 => return Ok(Room::Included),
            Some(_) => self.shares.check_catalog()?,
            None => self.check_configuration_room()?,
        }
        self.state.note_configured(bytes);
        Ok(Room::Granted)
    }

    pub(crate) fn check_configuration_room(&self) -> Result<(), String> {
        self.shares.check_configuration(&self.state, &self.cx)
    }
}
