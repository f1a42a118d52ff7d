//! XA branches in a group.

use serde_json::{Value, json};

use super::{GROUP, Group};
use crate::branches::{TRANSACTIONS, Transfer};
use crate::management::http::Api;

#[test]
#[ignore = "slow; `make xa-recovery` runs it"]
fn another_set_lists_and_decides_a_branch_that_blocks_a_move() {
    let (group, transfer) = (Group::start(&[1, 1]), Transfer::new("a"));
    group.move_vhost("/", 1);
    transfer.prepare(group.sets[1].primary().amqp());
    let guest = Api::guest(group.sets[0].management());
    let anna = guest.new_user("anna", "management", Some(".*"));
    guest.expect(202, "POST", &format!("{GROUP}/vhosts/%2F/move"), json!({"to": "shop-0"}));
    group.await_status("the move waits", |status| format!("{status:?}").contains("XA branches"));
    for vhost in ["", "/%2F"] {
        let path = format!("{TRANSACTIONS}{vhost}?columns=set,state");
        assert_eq!([guest.get(&path), anna.get(&path)], [json!([{"set": "shop-1", "state": "in-doubt"}]), json!([])]);
    }
    anna.expect(404, "POST", &transfer.path("rollback"), Value::Null);
    guest.expect(204, "POST", &transfer.path("commit"), Value::Null);
    let log = group.sets[1].primary().log();
    assert!(log.lines().any(|line| line.contains("XA branch of") && line.contains("user=\"guest\"")), "{log}");
    guest.expect(204, "POST", &transfer.path("forget"), Value::Null);
    group.await_status("the move has ended", |status| {
        status.vhost("/").is_some_and(|vhost| vhost.set.as_deref() == Some("shop-0") && vhost.moving.is_none())
    });
    transfer.expect_messages(group.sets[0].primary().amqp(), [false, true]);
}
