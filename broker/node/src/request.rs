//! The successor of [`ControlEvent`](crate::ControlEvent). A new request to the node becomes a variant here.

use understudy_core::AdminRequest;
use understudy_record::{Position, SealClaim, ShortStr};

use crate::{AdminOutcomes, AdminReply};

/// To send one, convert it into a [`ControlEvent`](crate::ControlEvent). Only a primary carries it out.
#[derive(Debug)]
#[non_exhaustive]
pub enum ControlRequest {
    /// Runs all requests, and answers when a publish would be confirmed.
    Administer(Vec<AdminRequest>, AdminReply<AdminOutcomes>),
    /// Asks whether this replica is still the only primary. The answer waits for the commit of a record without effect
    /// (rule 5). Any other replica drops it unanswered.
    Barrier(AdminReply<AdminOutcomes>),
    /// See [`Core::set_link_ends`](understudy_core::Core::set_link_ends).
    SetLinkEnds(Vec<(ShortStr, ShortStr, bool)>),
    /// Seals or unseals the cluster. A refusal because of the seal's claim starts with [`SEAL_CLAIMED`](crate::SEAL_CLAIMED).
    Seal(bool, Option<SealClaim>, AdminReply<Position>),
}
