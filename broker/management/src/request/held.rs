//! Ties a permit to the memory that it stands for.

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

struct Held<T> {
    bytes: Vec<u8>,
    _permit: T,
}

impl<T> AsRef<[u8]> for Held<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The permit is returned when the last reference to the bytes is dropped, in whichever task that is.
pub fn with_permit(bytes: Vec<u8>, permit: OwnedSemaphorePermit) -> Bytes {
    hold(bytes, permit)
}

pub(crate) fn hold(bytes: Vec<u8>, permit: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Held { bytes, _permit: permit })
}
