//! Stores a message's `BCC` keys, which route its dead letters, and hides them from clients.
//!
//! The keys follow the encoded properties. Each has a one-byte length prefix, and their total size follows in four
//! bytes. A property flag marks their presence; AMQP does not assign it, and the codec rejects it from clients. The log
//! and the replicas treat properties as opaque, and readers of single properties ignore both the flag and the keys.

use std::sync::Arc;

use bytes::Bytes;
use understudy_record::{Message, ShortStr};

/// A bit in the second byte of the property flags.
const FLAG: u8 = 0b10;

/// `properties` must not have keys attached already.
pub(crate) fn attach(properties: &Bytes, keys: &[ShortStr]) -> Bytes {
    let ([high, low, list @ ..], false) = (&properties[..], keys.is_empty()) else { return properties.clone() };
    let mut stored = [&[*high, low | FLAG][..], list].concat();
    for key in keys {
        stored.push(u8::try_from(key.as_bytes().len()).expect("a short string has at most 255 bytes"));
        stored.extend_from_slice(key.as_bytes());
    }
    let size = u32::try_from(stored.len() - properties.len()).expect("the number of keys is limited");
    stored.extend(size.to_be_bytes());
    stored.into()
}

pub(crate) fn read(stored: &Bytes) -> Vec<ShortStr> {
    let mut rest = split(stored).map_or(&[][..], |(_, keys)| keys);
    let mut keys = Vec::new();
    while let Some((length, after)) = rest.split_first()
        && let Some((key, after)) = after.split_at_checked(usize::from(*length))
    {
        keys.extend(ShortStr::new(Bytes::copy_from_slice(key)));
        rest = after;
    }
    keys
}

/// Removes the keys from a message that goes to a client. A message without keys is not copied.
pub(crate) fn hide(message: &mut Arc<Message>) {
    if let Some(([high, low, list @ ..], _)) = split(&message.properties) {
        let properties = [&[*high, low & !FLAG][..], list].concat().into();
        Arc::make_mut(message).properties = properties;
    }
}

/// The properties and the encoded keys. `None` if there are no keys.
fn split(stored: &[u8]) -> Option<(&[u8], &[u8])> {
    stored.get(1).filter(|flags| *flags & FLAG != 0)?;
    let (rest, size) = stored.split_last_chunk()?;
    rest.split_at_checked(rest.len().checked_sub(usize::try_from(u32::from_be_bytes(*size)).ok()?)?)
}

#[cfg(test)]
mod tests {
    use understudy_protocol::Properties;

    use super::*;

    #[test]
    fn keys_of_any_length_are_read_back() {
        let keys = ["", "k", &"k".repeat(255)].map(|key| ShortStr::try_from(key).unwrap());
        assert_eq!(read(&attach(Properties::EMPTY.as_bytes(), &keys)), keys);
        assert_eq!(&attach(Properties::EMPTY.as_bytes(), &[]), Properties::EMPTY.as_bytes());
    }

    #[test]
    fn a_client_cannot_set_the_flag() {
        assert!(Properties::parse(Bytes::from_static(&[0, FLAG])).is_err());
    }

    #[test]
    fn malformed_bytes_have_no_keys() {
        let malformed: [&[u8]; 4] = [&[], &[0, FLAG], &[0, FLAG, 0, 0, 0, 9], &[0, FLAG, 7, 0, 0, 0, 1]];
        malformed.into_iter().for_each(|bytes| assert_eq!(read(&Bytes::from_static(bytes)), [], "{bytes:?}"));
    }
}
