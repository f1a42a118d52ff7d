//! The claim that a planned promotion has on its source's seal.

use crate::StoreId;

/// What a request to seal or unseal does about the [claim](crate::Record::SealClaimant) on the seal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SealClaim {
    /// The standby with this store is about to be promoted. Refused if another one has the claim.
    Take(StoreId),
    /// That standby was not promoted. The claim of another one stays.
    Release(StoreId),
    /// Removes any claim.
    Override,
}
