//! The behaviour that every lease store must have.

use std::sync::Arc;

use futures::StreamExt;
use understudy_election::Stored;
use understudy_lease::{LeaseStore, SwapError};
use understudy_record::Epoch;
use understudy_record::version::ClusterVersion;

use super::{begin, elected, first_lease, held, identity, set, within};

/// Several stores for the same Lease, as separate processes would have them.
pub(crate) type Handles = Vec<Arc<dyn LeaseStore>>;

pub(crate) async fn a_written_lease_is_read_back(stores: Handles) {
    let (one, two) = (&stores[0], &stores[1]);
    assert_eq!(one.read().await, Ok(Stored::Absent));
    let first = first_lease();
    let version = begin(one.as_ref(), &first).await;
    let (read, read_version) = held(two.as_ref()).await;
    assert!(read.same_configuration(&first), "{read}");
    assert_eq!((read.duration(), &read_version), (first.duration(), &version));
    assert!(read.renewed_at().is_some());

    let smaller = first.with_set(&identity("a"), set(&["a", "b"])).unwrap();
    let smaller = smaller.with_addresses([(identity("b").name, "[2001:db8::8]:7672".parse().unwrap())].into());
    let version = two.swap(&version, &smaller).await.unwrap();
    let (read, read_version) = held(one.as_ref()).await;
    assert_eq!(read.addresses(), smaller.addresses());
    assert!(read.same_configuration(&smaller), "{read}");
    assert_eq!((read_version.clone(), read.cluster_version()), (version.clone(), ClusterVersion::FIRST));

    let raised = read.raised(&identity("a"), ClusterVersion(3)).unwrap();
    let version = one.swap(&version, &raised).await.unwrap();
    assert_eq!(held(two.as_ref()).await.0.cluster_version(), ClusterVersion(3));

    // The store keeps the epochs that a deleted Lease may have assigned, until an election exceeds them (rule 7).
    let anew = raised.as_it_was(&identity("a"), raised.duration()).unwrap();
    let version = one.swap(&version, &anew).await.unwrap();
    let (read, _) = held(two.as_ref()).await;
    assert!(read.given() > read.epoch() && read.given() == anew.given(), "{} given", read.given());
    two.swap(&version, &read.elect(&identity("b"), &[].into()).unwrap()).await.unwrap();
    let (read, _) = held(one.as_ref()).await;
    assert_eq!((read.epoch(), read.given()), (Epoch(anew.given().0 + 1), Epoch(anew.given().0 + 1)));
}

pub(crate) async fn only_the_version_expected_is_replaced(stores: Handles) {
    let (one, two) = (&stores[0], &stores[1]);
    let first = first_lease();
    let blank = one.create().await.unwrap();
    assert_eq!(two.read().await, Ok(Stored::Blank(blank.clone())));
    assert_eq!(two.create().await, Err(SwapError::Conflict));
    let created = two.swap(&blank, &first).await.unwrap();
    assert_eq!(created.incarnation(), blank.incarnation());
    assert_eq!(one.create().await, Err(SwapError::Conflict));
    assert_eq!(one.swap(&blank, &elected(&first, "b")).await, Err(SwapError::Conflict), "only one is the first");
    let renewed = one.swap(&created, &first.renewed(&identity("a"), first.duration()).unwrap()).await.unwrap();
    assert_ne!(renewed, created, "a renewal is a change");
    assert_eq!(two.swap(&created, &elected(&first, "b")).await, Err(SwapError::Conflict));
    assert!(held(one.as_ref()).await.0.same_configuration(&first));
    two.swap(&renewed, &elected(&first, "b")).await.unwrap();
    assert_eq!(held(one.as_ref()).await.0.holder(), Some(&identity("b")));
}

/// Every contender elects itself repeatedly. Each epoch has one winner, and no successful election is overwritten.
pub(crate) async fn each_epoch_has_one_winner(stores: Handles) {
    const ELECTIONS: u64 = 20;
    begin(stores[0].as_ref(), &first_lease()).await;
    let contenders = stores.into_iter().enumerate().map(|(i, store)| {
        tokio::spawn(async move {
            let me = ["a", "b", "c"][i % 3];
            let mut won = Vec::new();
            while (won.len() as u64) < ELECTIONS {
                let (lease, version) = held(store.as_ref()).await;
                let next = elected(&lease, me);
                match store.swap(&version, &next).await {
                    Ok(_) => won.push(next.epoch().0),
                    Err(SwapError::Conflict) => {}
                    Err(other) => panic!("{other}"),
                }
            }
            won
        })
    });
    let mut epochs = Vec::new();
    for contender in contenders.collect::<Vec<_>>() {
        epochs.extend(within(contender).await.unwrap());
    }
    epochs.sort_unstable();
    let expected: Vec<u64> = (2..).take(epochs.len()).collect();
    assert_eq!(epochs, expected);
}

pub(crate) async fn a_watch_yields_the_current_state_and_changes(stores: Handles) {
    let (writer, watcher) = (&stores[0], &stores[1]);
    let mut watch = watcher.watch();
    assert_eq!(within(watch.next()).await, Some(Ok(Stored::Absent)));
    let first = first_lease();
    let mut version = writer.create().await.unwrap();
    assert_eq!(within(watch.next()).await, Some(Ok(Stored::Blank(version.clone()))));
    for lease in [first.clone(), first.clone(), elected(&first, "b")] {
        version = writer.swap(&version, &lease).await.unwrap();
        let seen = loop {
            let (seen, at) = within(watch.next()).await.unwrap().unwrap().into_held().expect("it was not blank before");
            if at == version {
                break seen;
            }
        };
        assert!(seen.same_configuration(&lease), "{seen}");
    }
    let mut late = watcher.watch();
    let (seen, at) = within(late.next()).await.unwrap().unwrap().into_held().expect("there is a Lease");
    assert_eq!((seen.holder(), at), (Some(&identity("b")), version));
}
