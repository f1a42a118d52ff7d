//! The API through backups, and while the primary changes.

use std::cell::RefCell;

use serde_json::{Value, json};

use super::http::{Api, column};
use super::listen;
use crate::harness::{Cluster, await_some, drain_numbers};

pub(super) fn start() -> (Cluster, Vec<Api>) {
    let apis = RefCell::new(Vec::new());
    (Cluster::start_with(|settings| apis.borrow_mut().push(listen(settings))), apis.into_inner())
}

#[test]
fn a_backup_answers_through_a_freeze_and_a_switchover() {
    let (cluster, apis) = start();
    let (old, [backup, _]) = (cluster.primary(), cluster.backups());
    let api = &apis[backup];
    api.expect(201, "PUT", "/api/queues/%2F/jobs", json!({"durable": true}));
    assert_eq!(column(&api.get("/api/nodes"), "running"), json!([true, true, true]));
    api.logged_in(Some("guest:wrong")).expect(401, "GET", "/api/nodes", Value::Null);

    cluster.brokers[old].freeze();
    // The read is sent to the frozen primary first, and repeated at its successor.
    assert_eq!(column(&api.get("/api/queues"), "name"), json!(["jobs"]));
    let state = api.get("/api/understudy/cluster");
    assert_eq!(state["replicas"][old]["role"], "unreachable");
    assert!(column(&state["problems"], "reason").as_array().unwrap().contains(&json!("ReplicaUnreachable")), "{state}");

    cluster.brokers[old].thaw();
    cluster.await_all_in_sync();
    let switched = api.expect(200, "POST", "/api/understudy/switchover", json!({"to": cluster.name(old)}));
    assert_eq!((cluster.primary(), &switched["primary"]), (old, &json!(cluster.name(old))));
    api.expect(409, "POST", "/api/understudy/switchover", json!({"to": "nobody"}));
    let latest = || api.get("/api/understudy/cluster")["failovers"][0].clone();
    let failover =
        await_some("the switchover is listed", || Some(latest()).filter(|it| it["epoch"] == switched["epoch"]));
    assert_eq!(failover["primary"], switched["primary"]);
}

#[test]
fn a_move_continues_with_its_cursor_after_the_primary_is_killed() {
    let (mut cluster, apis) = start();
    let (old, [backup, _]) = (cluster.primary(), cluster.backups());
    let mut client = cluster.client();
    ["from", "to"].into_iter().for_each(|queue| _ = client.declare(queue).unwrap());
    client.select_confirms();
    (0..2000).for_each(|number| client.publish("from", number.to_string()));
    client.await_confirms().unwrap();
    let step = |cursor: &Value| {
        apis[backup].expect(
            200,
            "POST",
            "/api/queues/%2F/from/move",
            json!({"destination": "to", "count": 1500, "cursor": cursor}),
        )
    };

    let mut report = step(&Value::Null);
    assert_eq!(report["total"], 1500);
    // The client never learns of this batch.
    assert_eq!(step(&report["cursor"])["moved"], 500);
    cluster.brokers[old].kill();
    cluster.await_other_primary(old);
    await_some("publishes are confirmed", || {
        (apis[backup].send("GET", "/api/aliveness-test/%2F", "").status == 200).then_some(())
    });
    while !report["cursor"].is_null() {
        report = step(&report["cursor"]);
    }

    let mut client = cluster.client();
    assert_eq!(
        [client.declare("from").unwrap().message_count, client.declare("to").unwrap().message_count],
        [500, 1500]
    );
    assert_eq!(drain_numbers(&mut client, "to"), (0..1500).collect());
}
