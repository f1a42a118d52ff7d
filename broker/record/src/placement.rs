//! A virtual host's placement in a group of resource sets, as recorded in one set's log (rule 11).

use crate::ShortStr;
use crate::record::RecordError;
use crate::wire::{Reader, Writer};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VhostPlacement {
    /// Increases with every attempt to move the virtual host and with every change of owner. A higher one is newer.
    pub generation: u64,
    pub role: VhostRole,
}

/// This set's role for the virtual host. The fields name other sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VhostRole {
    /// This set serves it.
    Owned,
    /// This set still serves it, and copies it to `to`.
    Sending { to: ShortStr },
    /// `to` has a complete copy. This set never serves this generation again.
    Sealed { to: ShortStr },
    /// This set has a partial copy.
    Receiving { from: ShortStr },
    /// This set has a complete copy, and serves it once `from` has sealed its own.
    Received { from: ShortStr },
    /// Another set owns it. `set` is the last known owner.
    Elsewhere { set: ShortStr },
    /// Every set serves its own fragment of each queue.
    Spread,
    /// Like [`Self::Spread`], but clients are sent to `set`, and other sets take this one's messages.
    Draining { set: ShortStr },
    /// It is being deleted.
    Deleting,
}

impl VhostRole {
    /// The role's number in records and digests, and the set that it names.
    pub fn parts(&self) -> (u8, Option<&ShortStr>) {
        match self {
            Self::Owned => (1, None),
            Self::Sending { to } => (2, Some(to)),
            Self::Sealed { to } => (3, Some(to)),
            Self::Receiving { from } => (4, Some(from)),
            Self::Received { from } => (5, Some(from)),
            Self::Elsewhere { set } => (6, Some(set)),
            Self::Spread => (7, None),
            Self::Draining { set } => (8, Some(set)),
            Self::Deleting => (9, None),
        }
    }
}

impl VhostPlacement {
    pub(crate) fn write(&self, w: &mut Writer<'_>) {
        let (role, set) = self.role.parts();
        w.u64(self.generation).u8(role).short(set.map_or(&[], ShortStr::as_bytes));
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Self, RecordError> {
        let (generation, role, set) = (r.u64()?, r.u8()?, r.short()?.detached());
        let role = match role {
            1 if set.is_empty() => VhostRole::Owned,
            2 => VhostRole::Sending { to: set },
            3 => VhostRole::Sealed { to: set },
            4 => VhostRole::Receiving { from: set },
            5 => VhostRole::Received { from: set },
            6 => VhostRole::Elsewhere { set },
            7 if set.is_empty() => VhostRole::Spread,
            8 => VhostRole::Draining { set },
            9 if set.is_empty() => VhostRole::Deleting,
            other => return Err(RecordError::Malformed { what: "role of a virtual host", value: other.into() }),
        };
        Ok(Self { generation, role })
    }
}
