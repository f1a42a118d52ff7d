//! The text form of a Lease's addresses, which both stores use: `UID,orders-0=10.1.0.7:7672,orders-1=[fd00::8]:7672`.
//!
//! The first entry is the incarnation of the Lease that the text was written to. A Lease restored from a backup has
//! another, so a copy of a cluster never dials the original. Addresses are only hints, so invalid text is ignored.

use understudy_election::{Incarnation, Lease, MAX_MEMBERS};
use understudy_record::ReplicaName;

/// `None` if the Lease has no addresses.
pub(crate) fn encode(lease: &Lease, incarnation: &Incarnation) -> Option<String> {
    let entries: String = lease.addresses().iter().map(|(name, address)| format!(",{name}={address}")).collect();
    (!entries.is_empty()).then(|| format!("{incarnation}{entries}"))
}

/// Adds the addresses in `text` to `lease`.
pub(crate) fn decode(lease: Lease, text: Option<&str>, incarnation: &Incarnation) -> Lease {
    let mut entries = text.unwrap_or_default().split(',');
    if entries.next() != Some(incarnation.as_str()) {
        return lease;
    }
    let parse = |entry: &str| {
        let (name, address) = entry.rsplit_once('=')?;
        Some((ReplicaName::new(name), address.parse().ok()?))
    };
    lease.with_addresses(entries.take(MAX_MEMBERS).filter_map(parse).collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use understudy_record::{Identity, ProcessId, StoreId};

    use super::*;

    const TEXT: &str = "uid-1,a=192.0.2.7:7672,b=[2001:db8::8]:7672";

    fn read(text: &str, incarnation: &str) -> Lease {
        let me = Identity { name: ReplicaName::new("a"), store: StoreId(1), process: ProcessId(1) };
        let lease = Lease::bootstrap(&me, [me.member(false)].into(), Duration::from_secs(5)).unwrap();
        decode(lease, Some(text), &Incarnation::new(incarnation))
    }

    #[test]
    fn both_address_families_round_trip() {
        assert_eq!(encode(&read(TEXT, "uid-1"), &Incarnation::new("uid-1")).as_deref(), Some(TEXT));
    }

    #[test]
    fn a_restored_lease_has_no_addresses() {
        assert_eq!(encode(&read(TEXT, "uid-2"), &Incarnation::new("uid-2")), None);
    }

    #[test]
    fn malformed_entries_are_skipped() {
        let lease = read("uid-1,a,b=host:1,,c=192.0.2.9:1", "uid-1");
        assert_eq!(lease.addresses().keys().collect::<Vec<_>>(), [&ReplicaName::new("c")]);
    }
}
