//! Message IDs and the message balance across a move.

use serde_json::json;

use super::Group;
use crate::management::http::{Api, column};

#[test]
fn an_id_from_before_a_move_is_refused_and_one_from_after_it_names_its_message() {
    let group = Group::start(&[1, 1]);
    let api = Api::guest(group.sets[0].management());
    for name in ["q", "parked"] {
        api.expect(201, "PUT", &format!("/api/queues/%2F/{name}"), json!({"durable": true}));
    }
    for number in 0..40 {
        api.expect(
            200,
            "POST",
            "/api/exchanges/%2F//publish",
            json!({"routing_key": "q", "payload": number.to_string()}),
        );
    }
    let id_of = |number: usize| api.get("/api/queues/%2F/q/messages?count=40")["items"][number]["id"].clone();
    let park = |status, body| api.expect(status, "POST", "/api/queues/%2F/q/move", body);
    for set in [1, 0] {
        let stale = id_of(20);
        group.move_vhost("/", set);
        assert_eq!(park(409, json!({"destination": "parked", "ids": [stale]}))["error"], "stale_ids");
    }
    let page = api.get(&format!("/api/queues/%2F/q/messages?count=1&after={}", id_of(19).as_str().unwrap()));
    let cursor = park(200, json!({"destination": "parked", "ids": [page["items"][0]["id"]]}))["cursor"].clone();
    park(200, json!({"destination": "parked", "cursor": cursor}));
    assert_eq!(column(&api.get("/api/queues/%2F/parked/messages")["items"], "payload"), json!(["20"]));
    let balance = json!({"inherited": 40, "entered": 0, "held": 39, "left": {"forwarded": {"moved": 1}}});
    assert_eq!(api.get("/api/queues/%2F/q")["message_balance"], balance);
}
