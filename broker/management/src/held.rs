//! Ties a permit to the memory that it stands for.

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

struct Held {
    bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The permit is returned when the last reference to the bytes is dropped, in whichever task that is.
pub fn with_permit(bytes: Vec<u8>, permit: OwnedSemaphorePermit) -> Bytes {
    Bytes::from_owner(Held { bytes, _permit: permit })
}
