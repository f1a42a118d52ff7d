//! Sealing, the first step of a planned promotion. A sealed cluster serves no clients and accepts no changes. The seal is a record,
//! so it survives a change of primary, and a standby that has it has everything that was confirmed.
//!
//! A planned promotion claims the seal for its standby before it promotes it. The source never learns the outcome, so the claim
//! stands for a promotion: it keeps other standbys from using the seal, and the source from being unsealed by mistake.

use understudy_record::{Admin, Index, Position, Record, SealClaim, StoreId};

use super::PrimaryRole;
use crate::AdminReply;
use crate::context::Context;

pub(super) const SEALED: &str = "the cluster is sealed for the promotion of its standby";

/// The start of a refusal that repeating the request cannot overcome.
pub const SEAL_CLAIMED: &str = "a planned promotion has claimed the seal";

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
    pub(crate) fn seal(
        &mut self,
        sealed: bool,
        claim: Option<SealClaim>,
        reply: AdminReply<Position>,
        cx: &mut Context,
    ) {
        let obstacle = match self.change_obstacle() {
            None if sealed && self.replication.is_below_min_in_sync() => {
                Some("a seal cannot be confirmed while fewer than minInSync replicas are in sync")
            }
            obstacle => obstacle,
        };
        if let Some(obstacle) = obstacle {
            _ = reply.send(Err(obstacle.into()));
            return;
        }
        let claimant: Option<StoreId> = match next_claimant(cx.core.seal_claimant(), sealed, claim) {
            Ok(claimant) => claimant,
            Err(refusal) => {
                _ = reply.send(Err(refusal));
                return;
            }
        };
        // Written even if nothing changes: its commit proves that this replica is still the primary.
        let mut index = cx.core.append(Record::Admin(Admin::Seal { sealed }), &mut self.out);
        if claimant != cx.core.seal_claimant() {
            index = cx.core.append(Record::SealClaimant { standby: claimant }, &mut self.out);
        }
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

/// The standby that has the claim after the request, or the reason for refusing the request.
fn next_claimant(current: Option<StoreId>, sealed: bool, claim: Option<SealClaim>) -> Result<Option<StoreId>, String> {
    let refusal = |standby: StoreId, risk: &str| {
        Err(format!(
            "{SEAL_CLAIMED} for the standby with store {standby}. If that was promoted, {risk} would deliver the same \
             messages. If it was not, or is gone for good, run `understudy unseal --force` on the source"
        ))
    };
    match (current, claim) {
        (_, Some(SealClaim::Override)) => Ok(None),
        (Some(other), Some(SealClaim::Take(own))) if other != own => refusal(other, "a second standby"),
        (_, Some(SealClaim::Take(own))) if sealed => Ok(Some(own)),
        (Some(other), Some(SealClaim::Release(own))) if other == own => Ok(None),
        (Some(other), _) if !sealed => refusal(other, "the unsealed source"),
        _ => Ok(current),
    }
}

#[cfg(test)]
mod tests {
    use super::SealClaim::{Override, Release, Take};
    use super::*;

    #[test]
    fn only_its_own_standby_or_an_override_ends_a_claim() {
        let (own, other) = (StoreId(1), StoreId(2));
        for (current, sealed, claim, expected) in [
            (None, false, None, Some(None)),
            (None, true, Some(Take(own)), Some(Some(own))),
            (Some(own), true, Some(Take(own)), Some(Some(own))),
            (Some(other), true, Some(Take(own)), None),
            (Some(other), true, None, Some(Some(other))),
            (Some(other), false, None, None),
            (Some(own), false, Some(Release(own)), Some(None)),
            (Some(own), true, Some(Release(own)), Some(None)),
            (Some(other), false, Some(Release(own)), None),
            (Some(other), true, Some(Release(own)), Some(Some(other))),
            (Some(other), false, Some(Override), Some(None)),
        ] {
            assert_eq!(next_claimant(current, sealed, claim).ok(), expected, "{current:?} {sealed} {claim:?}");
        }
    }
}
