//! The claim of a request to seal or unseal. It travels as metadata, because the released `SealRequest` cannot gain a field.
//! Earlier releases ignore it.

use tonic::metadata::MetadataValue;
use tonic::{Request, Status};
use understudy_record::{SealClaim, StoreId};

use crate::SealRequest;

const KEY: &str = "understudy-seal-claim-bin";

const TAKE: u8 = 1;
const RELEASE: u8 = 2;
const OVERRIDE: u8 = 3;

pub fn with_seal_claim(mut request: Request<SealRequest>, claim: Option<SealClaim>) -> Request<SealRequest> {
    let of_store = |tag: u8, store: StoreId| [&[tag][..], &store.0.to_be_bytes()].concat();
    let value: Vec<u8> = match claim {
        Some(SealClaim::Take(store)) => of_store(TAKE, store),
        Some(SealClaim::Release(store)) => of_store(RELEASE, store),
        Some(SealClaim::Override) => vec![OVERRIDE],
        _ => return request,
    };
    request.metadata_mut().insert_bin(KEY, MetadataValue::from_bytes(&value));
    request
}

/// # Errors
/// `INVALID_ARGUMENT` if the request has a claim that this build cannot read.
pub fn seal_claim_of(request: &Request<SealRequest>) -> Result<Option<SealClaim>, Status> {
    let Some(value) = request.metadata().get_bin(KEY) else { return Ok(None) };
    let store = |bytes: &[u8]| Some(StoreId(u128::from_be_bytes(bytes.try_into().ok()?)));
    let claim: Option<SealClaim> = match value.to_bytes().as_deref() {
        Ok([TAKE, rest @ ..]) => store(rest).map(SealClaim::Take),
        Ok([RELEASE, rest @ ..]) => store(rest).map(SealClaim::Release),
        Ok([OVERRIDE]) => Some(SealClaim::Override),
        _ => None,
    };
    claim
        .map(Some)
        .ok_or_else(|| Status::invalid_argument("unknown claim on the seal; use the broker's release of understudy"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_arrives_and_a_malformed_one_is_refused() {
        let (store, request) = (StoreId(u128::MAX - 1), || Request::new(SealRequest::default()));
        for claim in [None, Some(SealClaim::Take(store)), Some(SealClaim::Release(store)), Some(SealClaim::Override)] {
            assert_eq!(seal_claim_of(&with_seal_claim(request(), claim)).unwrap(), claim);
        }
        for value in [&[][..], &[TAKE, 1], &[OVERRIDE, 1], &[9]] {
            let mut malformed: Request<SealRequest> = request();
            malformed.metadata_mut().insert_bin(KEY, MetadataValue::from_bytes(value));
            assert!(seal_claim_of(&malformed).is_err(), "{value:?}");
        }
    }
}
