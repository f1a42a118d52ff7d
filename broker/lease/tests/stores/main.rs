//! Tests both stores against one contract, and each against its own failures. The Kubernetes store uses a fake API
//! server in this process.

#![allow(clippy::unwrap_used, reason = "the helpers of a test fail as the test itself does")]

mod contract;
mod kubernetes;
mod local;

use std::collections::BTreeSet;
use std::time::Duration;

use understudy_election::{Lease, Version};
use understudy_lease::LeaseStore;
use understudy_record::{Identity, Member, ProcessId, ReplicaName, StoreId};

/// Far longer than any operation here takes. A test that reaches it has failed.
const DEADLINE: Duration = Duration::from_secs(20);

fn identity(name: &str) -> Identity {
    Identity { name: ReplicaName::new(name), store: StoreId(name.bytes().map(u128::from).sum()), process: ProcessId(1) }
}

fn set(names: &[&str]) -> BTreeSet<Member> {
    names.iter().map(|name| identity(name).member(false)).collect()
}

/// `a` is primary of epoch 1, with `b` and `c` in sync.
fn first_lease() -> Lease {
    Lease::bootstrap(&identity("a"), set(&["a", "b", "c"]), Duration::from_millis(1_500)).expect("a is in its set")
}

fn elected(lease: &Lease, name: &str) -> Lease {
    let reachable = ["a", "b", "c"].map(identity).into();
    lease.elect(&identity(name), &reachable).expect("a member of the set")
}

/// Creates a blank Lease and writes `lease` into it.
async fn begin(store: &dyn LeaseStore, lease: &Lease) -> Version {
    let created = store.create().await.unwrap();
    store.swap(&created, lease).await.unwrap()
}

/// Reads the Lease, which must exist and not be blank.
async fn held(store: &dyn LeaseStore) -> (Lease, Version) {
    store.read().await.unwrap().into_held().expect("there is a Lease")
}

async fn within<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, what).await.expect("done before the deadline")
}
