//! A Lease that is unread, out of date or out of epochs.

use expect_test::expect;
use understudy_election::{Lease, LeaseParts, Loss, Register};
use understudy_record::Epoch;

use crate::case::{healthy, ms};

#[test]
fn an_unread_lease_prevents_elections() {
    let mut case = healthy(&["a", "b", "c"]).gone("a");
    case.view.register = Register::Unread;
    case.check(expect![[r#"
        wait
        LeaseUnread: the Lease has not been read yet
    "#]]);
}

#[test]
fn a_lease_behind_a_replicas_epoch_prevents_elections() {
    let case = || {
        let mut case = healthy(&["a", "b", "c"]).gone("a");
        case.report("b").known_epoch = Epoch(5);
        case
    };
    case().check(expect![[r#"
        wait until +5000
        LeaseBehind: the Lease last read has epoch 3, but b knows epoch 5; waiting for the newer Lease
    "#]]);
    case().at(5_000).check(expect![[r#"
        blocked
        LeaseWentBack: the Lease has epoch 3, but b knows epoch 5: an older Lease was restored. Delete the Lease to recover it from the replicas' logs
    "#]]);
}

#[test]
fn exhausted_epochs_prevent_elections() {
    let mut case = healthy(&["a", "b", "c"]).gone("a").lost_primary(&["b", "c"], Loss::Reset, 0);
    let Register::Held(observed) = &mut case.view.register else { panic!("no Lease in this case") };
    observed.lease = Lease::from_parts(LeaseParts {
        holder: observed.lease.holder().cloned(),
        epoch: Epoch(u64::MAX),
        given: None,
        in_sync: observed.lease.in_sync().clone(),
        duration: ms(5_000),
        cluster_version: observed.lease.cluster_version(),
        renewed: None,
    })
    .unwrap();
    case.check(expect![[r#"
        blocked
        LeaseUnswappable: the Lease cannot be updated: there is no epoch after 18446744073709551615
    "#]]);
}
