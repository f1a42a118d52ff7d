//! The management API of any broker shows the group as one broker.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, UNIX_EPOCH};

use serde_json::{Value, json};

use super::{GROUP, Group};
use crate::harness::{PATIENCE, await_some, await_true, loopback};
use crate::management::http::{Api, column};

const NONE: Value = Value::Null;

/// `/` is in the first set, `a` in the second and `b` in the last. `jobs` is spread.
fn start<const N: usize>(replicas: [usize; N]) -> (Group, [Api; N]) {
    let rules = json!([
        {"pattern": "^a$", "set": "shop-1"},
        {"pattern": "^b$", "set": format!("shop-{}", N - 1)},
        {"pattern": "^jobs$", "spread": true},
    ]);
    let group = Group::start_with(&replicas, rules, |it| it.extra.push("--login-failure-delay-ms=0".to_owned()));
    let apis: [_; N] = std::array::from_fn(|set| Api::guest(group.sets[set].management()));
    for vhost in ["a", "b", "jobs"] {
        apis[N - 1].expect(201, "PUT", &format!("/api/vhosts/{vhost}"), NONE);
    }
    (group, apis)
}

fn declare(api: &Api, vhost: &str, queue: &str, messages: usize) {
    api.expect(201, "PUT", &format!("/api/queues/{vhost}/{queue}"), json!({"durable": true}));
    (0..messages).for_each(|_| publish(api, vhost, queue, "body"));
}

#[track_caller]
fn publish(api: &Api, vhost: &str, queue: &str, payload: &str) {
    let path = format!("/api/exchanges/{vhost}/amq.default/publish");
    assert_eq!(api.expect(200, "POST", &path, json!({"routing_key": queue, "payload": payload}))["routed"], true);
}

#[track_caller]
fn assert_reason(answer: &Value, expected: &str) {
    assert!(answer["reason"].as_str().is_some_and(|reason| reason.contains(expected)), "{answer}");
}

#[test]
fn every_set_lists_and_counts_each_object_once() {
    let (_group, apis) = start([1, 1, 1]);
    for (vhost, queue, messages) in [("%2F", "one", 1), ("a", "four", 4), ("a", "none", 0), ("b", "two", 2)] {
        declare(&apis[2], vhost, queue, messages);
    }
    declare(&apis[1], "jobs", "three", 0);
    apis.iter().for_each(|api| publish(api, "jobs", "three", "body"));
    for api in &apis {
        let queues = api.get("/api/queues");
        assert_eq!(column(&queues, "name"), json!(["one", "four", "none", "two", "three"]));
        assert_eq!(column(&queues, "set"), json!(["shop-0", "shop-1", "shop-1", "shop-2", null]));
        assert_eq!(
            api.get("/api/queues?sort=messages&sort_reverse=true&name=o&page=2&page_size=1&columns=name"),
            json!({
                "items": [{"name": "two"}], "item_count": 1, "filtered_count": 4, "total_count": 5,
                "page": 2, "page_size": 1, "page_count": 4,
            })
        );
        assert_eq!(column(&api.get("/api/queues?sort=messages"), "messages"), json!([0, 1, 2, 3, 4]));
        assert_eq!(api.get("/api/queues/a?columns=name"), json!([{"name": "four"}, {"name": "none"}]));
        let vhosts = json!(["/", "a", "b", "jobs"]);
        assert_eq!(column(&api.get("/api/exchanges?name=amq.topic"), "vhost"), vhosts);
        assert_eq!(column(&api.get("/api/bindings"), "destination"), column(&queues, "name"));
        assert_eq!(column(&api.get("/api/vhosts"), "name"), vhosts);
        assert_eq!(column(&api.get("/api/vhosts"), "messages"), json!([1, 4, 2, 3]));
        assert_eq!(api.get("/api/vhosts/a")["messages"], 4);
        assert_eq!(api.get("/api/vhosts/jobs?columns=messages"), json!({"messages": 3}));
        assert_eq!(column(&api.get("/api/nodes"), "set"), json!(["shop-0", "shop-1", "shop-2"]));
        assert_eq!(api.get("/api/definitions")["queues"].as_array().unwrap().len(), 5);

        let overview = api.get("/api/overview");
        assert_eq!(overview["object_totals"]["queues"], 5);
        assert_eq!(overview["object_totals"]["exchanges"], api.get("/api/exchanges?page=1")["total_count"]);
        assert_eq!([&overview["queue_totals"]["messages"], &overview["message_stats"]["publish"]], [10, 10]);
        assert_eq!([&overview["cluster_name"], &overview["missing_sets"]], [&json!("shop"), &json!([])]);
        assert_eq!(api.get("/api/health/checks/alarms"), json!({"status": "ok"}));
        assert_eq!(api.get("/api/understudy/cluster?set=shop-1")["set"], "shop-1");
        assert_reason(&api.expect(400, "GET", "/api/understudy/cluster?set=other", NONE), "no set 'other'");
        assert_reason(&api.expect(400, "GET", "/api/queues?page=2", NONE), "page_out_of_range");
        api.expect(404, "GET", "/api/queues/a/two", NONE);
    }
    apis[1].expect(204, "DELETE", "/api/vhosts/b", NONE);
    assert_eq!(column(&apis[2].get("/api/vhosts"), "name"), json!(["/", "a", "jobs"]));
}

#[test]
fn users_have_the_same_access_and_find_their_connections_in_every_set() {
    let (group, [first, second]) = start([1, 1]);
    declare(&first, "a", "theirs", 0);
    declare(&first, "%2F", "ours", 0);
    let user = second.new_user("ann", "management", Some("^ours$"));
    assert_eq!(column(&user.get("/api/queues"), "name"), json!(["ours"]));
    assert_eq!(user.get("/api/overview")["object_totals"]["queues"], 1);
    user.expect(401, "GET", "/api/queues/a", NONE);
    let map = user.get(GROUP);
    assert_eq!([column(&map["vhosts"], "name"), column(&map["sets"], "queues")], [json!(["/"]), json!([null, null])]);
    user.expect(401, "PUT", "/api/queues/%2F/other", NONE);
    user.expect(401, "PUT", "/api/vhosts/c", NONE);
    second.logged_in(None).expect(401, "GET", "/api/queues", NONE);
    second.expect(401, "PUT", GROUP, group.spec());
    first.expect(201, "PUT", "/api/permissions/jobs/ann", json!({"configure": "^ours$", "write": "", "read": ""}));
    user.expect(401, "PUT", "/api/queues/jobs/other", NONE);
    user.expect(201, "PUT", "/api/queues/jobs/ours", json!({"durable": true}));
    user.expect(401, "DELETE", "/api/queues/jobs/ours/contents", NONE);
    // The header with which sets address each other means nothing from a client.
    assert!(user.with_header("x-understudy-asked: for-part").get("/api/queues/%2F").is_array());

    let [mut near, mut far] = ["/", "a"].map(|vhost| group.client(vhost));
    far.consume("theirs", 1).unwrap();
    let connections = first.get("/api/connections");
    assert_eq!(column(&connections, "set"), json!(["shop-0", "shop-1"]));
    assert_eq!(column(&first.get("/api/consumers"), "set"), json!(["shop-1"]));
    assert_eq!(column(&first.get("/api/vhosts/a/channels"), "set"), json!(["shop-1"]));
    assert_eq!(user.get("/api/connections"), json!([]));
    let name = connections[1]["name"].as_str().unwrap().replace(' ', "%20").replace('>', "%3E");
    assert_eq!(first.get(&format!("/api/channels/{name}%20(1)"))["vhost"], "a");
    user.expect(401, "DELETE", &format!("/api/connections/{name}"), NONE);
    first.expect(204, "DELETE", &format!("/api/connections/{name}"), NONE);
    far.await_ended();
    first.expect(404, "GET", "/api/connections/none", NONE);
    second.expect(204, "DELETE", "/api/connections/username/guest", NONE);
    near.await_ended();

    let shovel = json!({"src-uri": "amqp://", "src-queue": "theirs", "dest-uri": "amqp://", "dest-queue": "copy"});
    second.expect(201, "PUT", "/api/parameters/shovel/a/s", json!({"value": shovel}));
    await_true("the owner runs the shovel", || column(&first.get("/api/shovels"), "set") == json!(["shop-1"]));
    second.expect(204, "DELETE", "/api/shovels/vhost/a/s", NONE);
    second.expect(404, "DELETE", "/api/shovels/vhost/a/s", NONE);
}

#[test]
fn a_fragmented_queue_is_one_queue() {
    let (_group, [first, second]) = start([1, 1]);
    let (queue, binding) = ("/api/queues/jobs/work", "/api/bindings/jobs/e/events/q/work");
    declare(&second, "jobs", "work", 2);
    publish(&first, "jobs", "work", "first");
    first.expect(204, "PUT", queue, json!({"durable": true}));
    second.expect(400, "PUT", queue, json!({"durable": false}));
    second.expect(404, "POST", binding, json!({"routing_key": "key"}));
    second.expect(201, "PUT", "/api/exchanges/jobs/events", json!({"type": "topic", "durable": true}));
    second.expect(201, "POST", binding, json!({"routing_key": "key"}));
    assert_eq!(column(&first.get(binding), "routing_key"), json!(["key"]));

    for whole in [first.get(queue), second.get("/api/queues/jobs")[0].take()] {
        assert_eq!(whole["messages"], 3);
        assert_eq!(column(&whole["fragments"], "set"), json!(["shop-0", "shop-1"]));
        assert_eq!(column(&whole["fragments"], "messages"), json!([1, 2]));
    }
    let browsed = second.get(&format!("{queue}/messages?set=shop-0"));
    assert_eq!([&browsed["set"], &column(&browsed["items"], "payload")], [&json!("shop-0"), &json!(["first"])]);
    let got = second.expect(200, "POST", &format!("{queue}/get"), json!({"count": 1, "ackmode": "ack_requeue_false"}));
    assert_eq!(column(&got, "set"), json!(["shop-1"]));

    assert_reason(&second.expect(400, "DELETE", &format!("{queue}?if-empty=true"), NONE), "all fragments");
    second.expect(400, "DELETE", "/api/exchanges/jobs/events?if-unused=true", NONE);
    second.expect(204, "DELETE", &format!("{queue}/contents"), NONE);
    assert_eq!(first.get(queue)["messages"], 0);
    second.expect(204, "DELETE", &format!("{binding}/key"), NONE);
    assert_eq!([first.get(binding), second.get(binding)], [json!([]), json!([])]);
    first.expect(204, "DELETE", "/api/exchanges/jobs/events?if-unused=true", NONE);
    second.expect(204, "DELETE", queue, NONE);
    // Another catalog must not bring them back.
    first.expect(201, "PUT", "/api/vhosts/later", NONE);
    assert_eq!([first.get("/api/queues"), first.get("/api/exchanges?name=events")], [json!([]), json!([])]);
    second.expect(404, "DELETE", queue, NONE);
}

/// Runs a move to its end. Returns the total of the first answer, and the number of messages moved.
fn move_all(api: &Api, path: &str, mut body: Value) -> (Value, u64) {
    let (mut answer, mut moved) = (api.expect(200, "POST", path, body.clone()), 0);
    let total = answer["total"].clone();
    while !answer["cursor"].is_null() {
        body["cursor"] = answer["cursor"].take();
        answer = api.expect(200, "POST", path, body.clone());
        moved += answer["moved"].as_u64().unwrap();
        assert_eq!(answer["total"], total);
    }
    (total, moved)
}

#[test]
fn the_message_tools_cover_all_fragments_also_of_a_later_set() {
    let (mut group, [first, second]) = start([1, 1]);
    let (work, parked) = ("/api/queues/jobs/work", "/api/queues/jobs/parked");
    ["work", "parked"].into_iter().for_each(|queue| declare(&first, "jobs", queue, 0));
    group.add_set(1, |_| {});
    group.form();
    let third = Api::guest(group.sets[2].management());
    for (api, payloads) in [(&first, ["a", "b"]), (&third, ["c", "d"])] {
        payloads.into_iter().for_each(|payload| publish(api, "jobs", "work", payload));
    }
    let browse = |queue: &str, query: &str| second.get(&format!("{queue}/messages?{query}"));
    let payloads = |page: &Value| column(&page["items"], "payload");

    let all = browse(work, "");
    assert_eq!((payloads(&all), &all["next"]), (json!(["a", "b", "c", "d"]), &NONE));
    assert_eq!(column(&all["items"], "set"), json!(["shop-0", "shop-0", "shop-2", "shop-2"]));
    for (count, rest) in [(1, json!(["b", "c", "d"])), (2, json!(["c", "d"])), (3, json!(["d"]))] {
        let next = browse(work, &format!("count={count}"))["next"].take();
        assert_eq!(payloads(&browse(work, &format!("after={}", next.as_str().unwrap()))), rest);
    }
    second.expect(400, "GET", &format!("{work}/messages?count=0"), NONE);
    second.expect(404, "GET", "/api/queues/jobs/none/messages", NONE);

    let mut slices = vec![second.get(&format!("{work}/search?text=work&count=1"))];
    while let Some(cursor) = slices.last().unwrap()["cursor"].as_str() {
        slices.push(second.get(&format!("{work}/search?text=work&count=1&cursor={cursor}")));
    }
    assert_eq!(Value::from_iter(slices.iter().map(payloads)), json!([["a"], ["b"], [], ["c"], ["d"]]));
    assert!(slices[0]["note"].as_str().unwrap().contains("can be missed"));
    second.expect(404, "GET", "/api/queues/jobs/none/search?text=work", NONE);
    publish(&third, "jobs", "work", "extra");
    let found = second.get(&format!("{work}/search?text=extra&cursor=shop-2~"));
    let id = found["items"][0]["id"].as_str().unwrap();
    let download = second.get(&format!("{work}/message?id={id}"));
    assert_eq!([&download["payload"], &download["id"]], ["extra", id]);
    let delete = |status, slice: &Value| {
        let selection = json!({"ids": [id], "numbering": slice["numbering"]});
        second.expect(status, "POST", &format!("{work}/delete-messages"), selection)
    };
    delete(409, &slices[0]);
    assert_eq!(delete(200, &found)["deleted"], 1);

    let (park, back) = (format!("{work}/move"), format!("{parked}/move"));
    let ids = [&all["items"][1]["id"], &all["items"][2]["id"]];
    assert_eq!(move_all(&second, &park, json!({"destination": "parked", "ids": ids})), (json!(2), 2));
    assert_eq!(payloads(&browse(parked, "")), json!(["b", "c"]));
    assert_eq!(move_all(&second, &back, json!({"destination": "work"})), (json!(2), 2));
    assert_eq!(move_all(&second, &park, json!({"destination": "parked", "count": 3})), (json!(3), 3));
    assert_eq!(move_all(&second, &format!("{back}?set=shop-2"), json!({"destination": "work"})), (json!(1), 1));
    for (field, reason) in [
        (json!({"cursor": "1~shop-0"}), "malformed"),
        (json!({"cursor": "1~other~1~1"}), "not in the group"),
        (json!({"ids": [ids[0], 1]}), "no current fragment"),
    ] {
        assert_reason(&second.expect(400, "POST", &format!("{work}/redrive"), field), reason);
    }

    // A set that is down does not hide the messages of the others, and the queue does not pass for empty.
    publish(&first, "jobs", "work", "e");
    let (get, take) = (format!("{work}/get"), |count: u8| json!({"count": count, "ackmode": "ack_requeue_false"}));
    assert_eq!(column(&second.expect(200, "POST", &get, take(2)), "payload"), json!(["e", "c"]));
    group.kill_set(1);
    assert_eq!(column(&first.expect(200, "POST", &get, take(9)), "payload"), json!(["d"]));
    assert_reason(&first.expect(503, "POST", &get, take(9)), "shop-1");
}

#[test]
fn a_queue_that_is_declared_during_its_deletion_ends_up_in_every_set() {
    let (_group, [first, second]) = start([1, 1]);
    let (queue, durable) = ("/api/queues/jobs/work", r#"{"durable": true}"#);
    for _ in 0..5 {
        assert!(first.send("PUT", queue, durable).status < 300);
        std::thread::scope(|scope| {
            scope.spawn(|| second.expect(204, "DELETE", queue, NONE));
            // The first set answers this alone.
            let (bindings, deadline) = (format!("{queue}/bindings"), Instant::now() + PATIENCE);
            while first.send("GET", &bindings, "").status == 200 && Instant::now() < deadline {}
            first.expect(201, "PUT", queue, json!({"durable": true}));
        });
        await_true("both sets have it", || {
            column(&first.get(queue)["fragments"], "set") == json!(["shop-0", "shop-1"])
        });
    }
}

#[test]
fn an_unreachable_set_is_named_and_a_repeated_deletion_reaches_it() {
    let (mut group, [first, _]) = start([1, 1]);
    declare(&first, "jobs", "work", 0);
    declare(&first, "%2F", "near", 1);
    declare(&first, "a", "far", 1);
    group.kill_set(1);
    // Each of these waits for the set.
    std::thread::scope(|scope| {
        for (method, path, reason) in [
            ("GET", "/api/queues", "shop-1"),
            ("GET", "/api/connections/some", "shop-1"),
            ("GET", "/api/health/checks/alarms", "shop-1"),
            ("DELETE", "/api/vhosts/b", "shop-1"),
            ("DELETE", "/api/queues/a/far", "nothing was changed"),
            ("DELETE", "/api/queues/jobs/work", "repeat the request"),
        ] {
            let first = &first;
            scope.spawn(move || assert_reason(&first.expect(503, method, path, NONE), reason));
        }
        assert_eq!(first.get("/api/queues/%2F/near")["messages"], 1);
        assert_eq!(column(&first.get("/api/queues?partial=true&name=ar"), "name"), json!(["near"]));
        let settings = &group.sets[0].primary().settings;
        let [brokers, tls] =
            [format!("--brokers={}", loopback(settings.grpc)), format!("--tls-dir={}", settings.tls.display())];
        let warning = crate::harness::understudy(&["queue", "list", "--partial", &brokers, &tls]).unwrap_err();
        assert!(warning.contains("the list omits set 'shop-1'"), "{warning}");
        let overview = first.get("/api/overview");
        assert_eq!(column(&overview["missing_sets"], "name"), json!(["shop-1"]));
        assert_eq!(overview["queue_totals"]["messages"], 1);
        assert_eq!(first.get("/api/nodes?columns=set,running")[1], json!({"set": "shop-1", "running": false}));
    });
    assert_reason(&first.expect(503, "PUT", "/api/vhosts/b", NONE), "still being deleted");
    first.expect(404, "PUT", "/api/policies/b/p", json!({"pattern": "", "definition": {"max-length": 1}}));
    group.sets[1].brokers_mut()[0].restart();
    assert_eq!(column(&first.get("/api/queues/jobs/work")["fragments"], "set"), json!(["shop-1"]));
    first.expect(204, "DELETE", "/api/queues/jobs/work", NONE);
    assert_eq!(column(&first.get("/api/queues"), "name"), json!(["near", "far"]));
}

#[test]
fn requests_follow_moves_and_failovers() {
    let (mut group, [first, _, last]) = start([1, 3, 1]);
    let backup = Api::guest(loopback(group.sets[1].ports[(group.sets[1].primary_at() + 1) % 3][1]));
    declare(&backup, "b", "q", 5);
    let is_moving = AtomicBool::new(true);
    let repeat = |check: &dyn Fn()| {
        while is_moving.load(Ordering::Relaxed) {
            check();
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| repeat(&|| assert_eq!(column(&backup.get("/api/queues"), "messages"), json!([5]))));
        scope.spawn(|| repeat(&|| assert_eq!(first.get("/api/queues/b/q")["messages"], 5)));
        scope.spawn(|| repeat(&|| assert_eq!(last.get("/api/exchanges?name=amq.topic&page=1")["item_count"], 4)));
        let moves = std::panic::AssertUnwindSafe(|| [0, 1, 2, 1].map(|to| group.move_vhost("b", to)));
        let moved = std::panic::catch_unwind(moves);
        is_moving.store(false, Ordering::Relaxed);
        moved.unwrap();
    });
    let (before, now_ms) = (Instant::now(), UNIX_EPOCH.elapsed().unwrap().as_millis() as u64);
    let switched = last.expect(200, "POST", "/api/understudy/switchover?set=shop-1", NONE);
    assert_eq!(first.get("/api/understudy/cluster?set=shop-1")["primary"], switched["primary"]);
    await_true("the set is in sync", || {
        column(&first.get("/api/understudy/cluster?set=shop-1")["replicas"], "in_sync") == json!([true, true, true])
    });
    let set = await_some("the new primary has noted the change", || {
        Some(first.get("/api/understudy/cluster?set=shop-1")).filter(|set| set["primary_for_ms"].as_u64() > Some(1500))
    });
    assert!(set["primary_for_ms"].as_u64() <= Some(before.elapsed().as_millis() as u64), "{set}");
    assert!(set["failovers"][0]["at"].as_u64() >= Some(now_ms), "{set}");
    let primary = group.sets[1].primary_at();
    group.sets[1].brokers_mut()[primary].freeze();
    assert_eq!(last.get("/api/queues?columns=set,messages"), json!([{"set": "shop-1", "messages": 5}]));
    publish(&first, "b", "q", "after");
}

#[test]
fn the_problems_of_another_set_and_its_absence_are_listed() {
    let (mut group, apis) = start([1, 1]);
    let problems = || apis[0].get("/api/understudy/problems")["problems"].clone();
    let report = json!({"reconcile_error": "the quota is exceeded"});
    group.sets[1].expect(204, "PUT", "/operator/report", &report);
    let problem = await_some("the operator's report is listed", || problems().get(0).cloned());
    assert_eq!([&problem["reason"], &problem["set"]], ["ReconciliationFails", "shop-1"]);
    group.sets[1].brokers_mut()[0].kill();
    let problem = &problems()[0];
    assert_eq!([&problem["reason"], &problem["severity"], &problem["set"]], ["SetUnreachable", "critical", "shop-1"]);
}

#[test]
fn a_policy_that_would_stall_the_owner_of_its_virtual_host_is_refused() {
    let (mut group, apis) = start([1, 1]);
    let policy = |pattern: &str, priority: u8| json!({"pattern": pattern, "priority": priority, "definition": {"max-length": 5}});
    let slow = r"^([\w-]+\.?)+(?<=\.dlq)$";
    apis[0].expect(201, "PUT", "/api/policies/a/slow", policy(slow, 0));
    apis[0].expect(201, "PUT", "/api/policies/a/all", policy("^orders", 1));
    (0..20).for_each(|number| declare(&apis[0], "a", &format!("orders.eu-west.tenant-{number:06}.invoices"), 0));
    for api in &apis {
        assert_reason(&api.expect(400, "PUT", "/api/policies/a/new", policy(slow, 2)), "would delay all clients");
        assert_reason(&api.expect(400, "DELETE", "/api/policies/a/all", NONE), "first remove the expensive");
        assert_eq!(column(&api.get("/api/policies/a"), "name"), json!(["all", "slow"]));
    }
    apis[1].expect(201, "PUT", "/api/policies/b/new", policy(slow, 2));
    apis[1].expect(204, "DELETE", "/api/policies/a/slow", NONE);

    let entry = |name: &str, pattern: &str, priority: u8| json!({"vhost": "a", "name": name, "pattern": pattern, "priority": priority, "definition": {"max-length": 5}});
    let uncovered = json!({"policies": [entry("all", "^other", 1), entry("slow", slow, 0)]});
    assert_reason(&apis[0].expect(400, "POST", "/api/definitions", uncovered), "policy 'slow'");
    apis[0].expect(
        204,
        "POST",
        "/api/definitions",
        json!({"policies": [entry("cover", "^orders", 1), entry("slow", slow, 0)]}),
    );

    group.kill_set(1);
    assert_reason(&apis[0].expect(400, "DELETE", "/api/policies/a/cover", NONE), "set 'shop-1' has to check");
    apis[0].expect(201, "PUT", "/api/policies/a/plain", policy("^plain", 0));
}

#[test]
fn every_set_browses_a_stream_at_the_same_offsets_after_a_move() {
    let (group, apis) = start([1, 1]);
    let stream = json!({"durable": true, "arguments": {"x-queue-type": "stream"}});
    assert_reason(&apis[0].expect(400, "PUT", "/api/queues/jobs/log", stream.clone()), "stream");
    apis[0].expect(201, "PUT", "/api/queues/a/log", stream);
    ["x", "y", "z"].into_iter().for_each(|body| publish(&apis[0], "a", "log", body));
    let browse = |api: &Api| api.get("/api/queues/a/log/messages?offset=1")["items"].take();
    let before = browse(&apis[0]);
    assert_eq!(column(&before, "payload"), json!(["y", "z"]));
    group.move_vhost("a", 0);
    for api in &apis {
        assert_eq!(browse(api), before);
        assert_eq!(api.get("/api/queues")[0]["stream"]["next_offset"], 3);
    }
    declare(&apis[0], "jobs", "work", 0);
    assert_reason(&apis[0].expect(400, "GET", "/api/queues/jobs/work/messages?offset=1", NONE), "only to streams");
}
