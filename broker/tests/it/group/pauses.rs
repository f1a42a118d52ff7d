//! Paused queues in a group.

use serde_json::{Value, json};

use super::Group;
use crate::management::http::{Api, column};

#[test]
fn a_queue_stays_paused_when_its_virtual_host_moves() {
    let group = Group::start(&[1, 1]);
    let api = Api::guest(group.sets[0].management());
    let get = || api.expect(200, "POST", "/api/queues/%2F/q/get", json!({"count": 9, "ackmode": "ack_requeue_false"}));
    api.expect(404, "PUT", "/api/queues/%2F/q/pause", Value::Null);
    api.expect(201, "PUT", "/api/queues/%2F/q", json!({"durable": true}));
    api.new_user("anna", "management", Some("^$")).expect(401, "PUT", "/api/queues/%2F/q/pause", Value::Null);
    api.expect(204, "PUT", "/api/queues/%2F/q/pause", Value::Null);
    api.expect(200, "POST", "/api/exchanges/%2F//publish", json!({"routing_key": "q", "payload": "a"}));
    group.move_vhost("/", 1);
    assert_eq!((get(), &api.get("/api/queues/%2F/q")["state"]), (json!([]), &json!("paused")));
    api.expect(204, "PUT", "/api/queues/%2F/q/resume", Value::Null);
    assert_eq!(column(&get(), "payload"), json!(["a"]));
}
