//! When both the operator and a backup replace the primary.

use expect_test::expect;
use understudy_election::Loss;

use crate::case::healthy;

/// Rule 6: the Lease has expired, and the primary can neither reach `b` nor remove it from the set.
#[test]
fn an_isolated_primary_is_replaced() {
    let case = || healthy(&["a", "b", "c"]).lost_primary(&["b"], Loss::Silent, 1_000);
    case().at(7_999).check(expect![[r#"
        wait until +8000
        PrimaryHealthy: primary a is reachable
    "#]]);
    case().at(8_000).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryCutOff: primary a is not renewing its Lease and b cannot reach it, so it cannot confirm messages
    "#]]);
    case().by_backup("b").at(8_000).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryCutOff: primary a is not renewing its Lease and b cannot reach it, so it cannot confirm messages
    "#]]);
}
