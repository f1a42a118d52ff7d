//! The catalog: placement, shared users and settings, joining, deletion, draining and failovers.

use serde_json::{Value, json};
use understudy_group::{GroupStatus, SetState};
use understudy_proto as wire;
use understudy_proto::admin_change::Change;
use understudy_protocol::discovery::redirected_set;
use understudy_protocol::{ClientConfig, ClientEnd};

use super::{GROUP, Group, Set, add_vhost};
use crate::harness::{Client, SmallDisk, await_true};

const NONE: &Value = &Value::Null;

#[test]
fn vhosts_are_placed_by_rule_or_load_and_exported_once() {
    let rules = json!([{"pattern": "^eu-", "set": "shop-2"}, {"pattern": "^jobs$", "spread": true}]);
    let group = Group::start_with(&[1, 1, 1], rules, |_| {});
    // One request, at a set that holds neither the catalog nor all of these.
    let vhosts = ["a", "b", "c", "eu-1", "jobs"];
    group.sets[1].administer(vhosts.map(add_vhost).into_iter().chain(vhosts.map(|vhost| declare(vhost, "q"))));
    assert_eq!(["/", "a", "b", "c", "eu-1"].map(|vhost| group.owner(vhost)), [0, 1, 2, 0, 2]);
    assert!(group.status().vhost("jobs").unwrap().spread);

    let Err(ClientEnd::ByServer { code: 530, text }) = group.sets[0].connect("eu-1") else { panic!("not redirected") };
    assert_eq!(redirected_set(&text.to_text()), Some("shop-2"));
    group.client("eu-1").publish_and_close("q", "one");
    group.sets.iter().for_each(|set| set.client("jobs").publish_and_close("q", "fragment"));
    let status = group.await_status("the messages are counted", |status| messages(status) == 4);
    assert_eq!([status.vhost("eu-1").unwrap().messages, status.vhost("jobs").unwrap().messages], [1, 3]);
    assert_eq!(status.sets.iter().map(|set| set.vhosts).collect::<Vec<_>>(), [2, 1, 2]);
    group.sets[0].primary().await_metric("group_sets{state=\"active\"}", 3);
    group.sets[2].primary().await_metric("group_vhosts_owned", 2);

    for set in &group.sets {
        let mut exported: Vec<_> = set.definitions(true).unwrap().queues.into_iter().map(|queue| queue.vhost).collect();
        exported.sort();
        assert_eq!(exported, vhosts);
    }
    group.add_vhost("late");
    group.sets[0].expect(204, "POST", &format!("{GROUP}/vhosts/late/spread"), NONE);
    group.sets.iter().for_each(|set| set.client("late").close());
    assert_refused(&group.sets[0], "POST", "/vhosts/a/spread", NONE, "has queues or exchanges");
}

#[test]
fn every_set_has_the_same_users_and_settings() {
    let mut group = Group::start(&[1, 1]);
    let upstream = |value: &str| {
        let [vhost, component, name, value] = ["a", "federation-upstream", "far", value].map(str::to_owned);
        Change::SetParameter(wire::Parameter { vhost, component, name, value, resume: false })
    };
    let limit = |value| {
        let of = Some(wire::limit_change::Of::User("alice".to_owned()));
        Change::SetLimit(wire::LimitChange { of, limit: wire::Limit::MaxChannels.into(), value })
    };
    group.sets[1].administer([add_vhost("a"), add_user("alice"), permit("alice", "a"), limit(Some(7))]);
    group.sets[1].administer([upstream(r#"{"uri":"amqp://user:secret@127.0.0.1:1"}"#)]);
    group.sets[0].expect(204, "PUT", "/api/users/alice", &json!({"password": "secret", "tags": "monitoring"}));
    group.sets[0].expect(201, "PUT", "/api/policies/a/p", &json!({"pattern": "^q", "definition": {"max-length": 5}}));
    let shared = same_definitions(&group);
    assert_eq!((shared.policies.len(), shared.parameters.len(), shared.users[0].max_channels), (1, 1, Some(7)));
    let mut alice = log_in(&group.sets[1], "alice", "a").unwrap();

    group.sets[0].administer([upstream(""), limit(None), Change::DeleteUser("alice".to_owned()), add_user("alice")]);
    assert!(matches!(alice.await_ended(), ClientEnd::ByServer { code: 320, .. }));

    // A set that was down gets what it missed.
    group.sets[1].brokers_mut()[0].kill();
    let outcomes = group.sets[0].try_administer([Change::DeleteUser("guest".to_owned()), add_user("bob")]).unwrap();
    assert!(outcomes[0].why.contains("set 'shop-1' has not confirmed") && outcomes[1].why.is_empty(), "{outcomes:?}");
    let error = group.sets[0].definitions(true).unwrap_err();
    assert!(error.contains("vhost 'a'") && error.contains("shop-1"), "{error}");
    assert!(!group.status().sets[1].reachable);
    group.sets[1].brokers_mut()[0].restart();
    let shared = same_definitions(&group);
    assert_eq!((shared.users.len(), shared.parameters.len(), shared.open_guest), (2, 0, false));
}

#[test]
fn a_preview_names_the_messages_that_a_policy_would_drop_in_another_set() {
    let group = Group::start_with(&[1, 1], json!([{"pattern": "^a$", "set": "shop-1"}]), |_| {});
    group.add_vhost("a");
    let mut client = group.client("a").publishing_to("orders");
    (0..5).for_each(|_| client.publish_confirmed("orders", "x").unwrap());
    let file = json!({"policies": [{"vhost": "a", "name": "cap", "pattern": ".*", "definition": {"max-length": 2}}]});
    let preview = group.sets[0].expect(200, "POST", "/api/understudy/definitions/preview", &file).to_string();
    assert!(
        preview.contains("queue 'orders' in vhost 'a' in set 'shop-1'") && preview.contains("3 of its 5"),
        "{preview}"
    );
}

#[test]
fn a_shovel_runs_at_the_owner_and_its_own_deletion_reaches_the_catalog() {
    let group = Group::start(&[1, 1]);
    let value = json!({
        "src-uri": "amqp:///a", "src-queue": "in", "dest-uri": "amqp:///a", "dest-queue": "out", "src-delete-after": 1,
    });
    let [vhost, component, name] = ["a", "shovel", "once"].map(str::to_owned);
    let shovel =
        Change::SetParameter(wire::Parameter { vhost, component, name, value: value.to_string(), resume: false });
    group.sets[0].administer([add_vhost("a"), declare("a", "in"), declare("a", "out"), shovel]);
    group.sets[1].client("a").publish_and_close("in", "one");
    await_true("the shovel has deleted itself", || group.sets[0].definitions(false).unwrap().parameters.is_empty());
    assert!(group.sets[1].client("a").get("out", true).is_some());
    same_definitions(&group);
}

#[test]
fn a_cluster_joins_with_its_data_once_its_conflicts_are_resolved() {
    let group = Group::standalone(&[1, 1]);
    let [first, joining] = &group.sets[..] else { unreachable!() };
    first.expect(404, "GET", GROUP, NONE);
    first.administer([add_vhost("old"), add_vhost("both"), declare("old", "q")]);
    joining.administer([add_vhost("legacy"), add_vhost("both"), declare("both", "q"), declare("legacy", "q")]);
    for (set, user) in [(first, "alice"), (joining, "alice"), (joining, "bob")] {
        set.expect(201, "PUT", &format!("/api/users/{user}"), &json!({"password": "secret", "tags": ""}));
    }
    joining.administer([permit("bob", "legacy"), permit("bob", "/")]);
    let mut clients = [first.client("old"), log_in(joining, "bob", "legacy").unwrap()];
    clients.iter_mut().for_each(Client::select_confirms);
    let before = [first, joining].map(|set| set.definitions(false).unwrap());

    assert_refused(joining, "PUT", "", &group.spec(), "send the spec to set 'shop-0'");
    group.send_spec(&group.spec());
    let status = group.await_status("the conflicts are shown", |status| status.sets[1].problem.is_some());
    let problem = status.sets[1].problem.as_ref().unwrap();
    assert!(problem.contains("vhost 'both'") && problem.contains("user 'alice'"), "{problem}");
    assert!(problem.contains("user 'bob' in this set would apply to the group's vhost '/'"), "{problem}");
    assert_eq!(status.sets[1].state, SetState::Joining);
    assert_eq!([first, joining].map(|set| set.definitions(false).unwrap()), before);
    assert_refused(first, "POST", "/vhosts/old/move", &json!({"to": "shop-1"}), "is joining");

    joining.client("both").delete("q").unwrap();
    joining.expect(204, "DELETE", "/api/permissions/%2F/bob", NONE);
    joining.administer([Change::DeleteUser("alice".to_owned())]);
    group.form();
    assert_eq!(["/", "old", "both", "legacy"].map(|vhost| group.owner(vhost)), [0, 0, 0, 1]);
    assert_eq!(same_definitions(&group).users.len(), 2);
    clients.iter_mut().for_each(|client| client.publish_confirmed("q", "never closed").unwrap());
    assert_eq!(group.status().sets[1].problem, None);
}

#[test]
fn a_deletion_waits_for_every_set() {
    let mut group = Group::start(&[1, 1]);
    group.sets[0].administer([add_vhost("a"), declare("a", "q")]);
    let mut client = group.sets[1].client("a");
    group.sets[1].administer([Change::DeleteVhost("a".to_owned()), add_vhost("a")]);
    assert!(matches!(client.await_ended(), ClientEnd::ByServer { code: 320, .. }));
    assert_eq!(group.sets[0].definitions(true).unwrap().queues, []);
    let refusals =
        group.sets[1].try_administer(["/", "none"].map(|name| Change::DeleteVhost(name.to_owned()))).unwrap();
    assert!(refusals[0].why.contains("cannot be deleted") && refusals[1].why.contains("there is no"), "{refusals:?}");

    group.kill_set(1);
    let error = group.sets[0].try_administer([Change::DeleteVhost("a".to_owned())]).unwrap_err();
    assert!(error.contains("cannot reach the primary of set 'shop-1'"), "{error}");
    assert!(group.sets[0].try_administer([add_vhost("a")]).unwrap_err().contains("deletion finishes"));
    group.sets[1].brokers_mut()[0].restart();
    group.await_status("the vhost is gone", |status| status.vhost("a").is_none());
    assert_eq!(same_definitions(&group).vhosts.len(), 1);
}

#[test]
fn a_set_is_removed_only_once_it_is_drained() {
    let mut group = Group::start_with(&[1, 1, 1], json!([{"pattern": "^v", "set": "shop-2"}]), |_| {});
    for vhost in ["v1", "v2"] {
        group.sets[0].administer([add_vhost(vhost), declare(vhost, "q")]);
        group.client(vhost).publish_and_close("q", vhost);
    }
    let changed = |change: fn(&mut Value)| {
        let mut spec = group.spec();
        spec["rules"] = json!([]);
        change(&mut spec);
        spec
    };
    let without_last = changed(|spec| _ = spec["sets"].as_array_mut().unwrap().pop());
    let first = &group.sets[0];
    assert_refused(first, "PUT", "", &without_last, "drain it");
    assert_refused(first, "PUT", "", &changed(|spec| spec["id"] = "other".into()), "the id cannot change");
    assert_refused(first, "PUT", "", &changed(|spec| spec["sets"].as_array_mut().unwrap().reverse()), "first set");
    first.expect(400, "PUT", GROUP, &changed(|spec| spec["sets"][1]["name"] = "shop-0".into()));
    first.expect(404, "POST", &format!("{GROUP}/sets/shop-9/drain"), NONE);
    first.expect(400, "POST", &format!("{GROUP}/vhosts/v1/move"), &json!({"to": "shop-9"}));
    first.expect(204, "POST", &format!("{GROUP}/vhosts/v1/move"), &json!({"to": "shop-2"}));

    first.expect(204, "POST", &format!("{GROUP}/sets/shop-2/drain"), NONE);
    assert_refused(first, "POST", "/vhosts/%2F/move", &json!({"to": "shop-2"}), "only an active set");
    group.await_status("the set is drained", |status| status.sets[2].state == SetState::Drained);
    for vhost in ["v1", "v2"] {
        assert!(group.client(vhost).get("q", true).is_some());
    }
    group.send_spec(&without_last);
    assert_eq!(group.status().sets.len(), 2);

    // The first set can be drained too, and can return to service.
    first.expect(204, "POST", &format!("{GROUP}/sets/shop-0/drain"), NONE);
    assert_refused(first, "POST", "/sets/shop-1/drain", NONE, "no other set is active");
    let status = group.await_status("the first set is drained", |status| status.sets[0].state == SetState::Drained);
    assert_eq!(status.sets[1].vhosts, 3);
    first.expect(204, "DELETE", &format!("{GROUP}/sets/shop-0/drain"), NONE);
    group.move_vhost("/", 0);

    // The removed set becomes a standalone cluster.
    assert_refused(first, "DELETE", "", NONE, "without --group-set");
    let removed = &mut group.sets[2];
    removed.brokers_mut()[0].settings.extra.retain(|flag| !flag.starts_with("--group"));
    removed.brokers_mut()[0].restart();
    assert!(removed.connect("v1").is_err());
    removed.expect(204, "DELETE", GROUP, NONE);
    removed.client("v1").declare("q").unwrap();
}

#[test]
fn the_catalog_survives_a_killed_first_primary_and_a_frozen_second_one() {
    let mut group = Group::start(&[3, 3]);
    group.sets[0].administer([add_vhost("a"), declare("a", "q")]);
    let mut client = group.sets[1].client("a");
    client.select_confirms();

    group.sets[0].fail_over();
    client.publish_confirmed("q", "unaffected").unwrap();
    await_true("the new primary takes changes", || group.sets[1].try_administer([add_vhost("b")]).is_ok());
    assert_eq!(["a", "b"].map(|vhost| group.owner(vhost)), [1, 0]);

    let (frozen, epoch) = (group.sets[1].primary(), group.status().sets[1].epoch);
    frozen.freeze();
    group.await_status("the successor reports", |status| status.sets[1].reachable && status.sets[1].epoch > epoch);
    group.sets[0].administer([add_vhost("c"), declare("a", "other")]);
    assert_eq!(same_definitions(&group).vhosts.len(), 4);
    assert!(group.client("a").get("q", true).is_some());
}

#[test]
fn a_set_refuses_another_group_and_another_sets_requests() {
    let mut group = Group::start(&[1, 1]);
    group.add_set(1, |_| {});
    let mut spec = group.spec();
    let [of_first, of_second, own] = [0, 1, 2].map(|at| spec["sets"][at].clone());
    let misplaced = json!({"name": "shop-7", "addresses": of_first["addresses"]});
    (spec["id"], spec["sets"]) = ("another".into(), json!([own, of_second, misplaced]));
    group.sets[2].expect(204, "PUT", GROUP, &spec);
    let status = group.sets[2].expect(200, "GET", GROUP, NONE);
    let problem = |at: usize| status["sets"][at]["problem"].as_str().unwrap();
    assert!(problem(1).contains("belongs to group 'shop' with id 'test'"), "{status}");
    assert!(problem(2).contains("belongs to set 'shop-0'"), "{status}");
}

pub(super) fn declare(vhost: &str, queue: &'static str) -> Change {
    let vhost = vhost.to_owned();
    Change::DeclareQueue(wire::QueueDefinition { vhost, name: queue.into(), durable: true, ..Default::default() })
}

/// A user without a password.
pub(super) fn add_user(name: &str) -> Change {
    let algorithm = wire::HashAlgorithm::Argon2id.into();
    Change::AddUser(wire::UserDefinition { name: name.to_owned(), algorithm, ..Default::default() })
}

pub(super) fn permit(user: &str, vhost: &str) -> Change {
    let [user, vhost, configure, write, read] = [user, vhost, ".*", ".*", ".*"].map(str::to_owned);
    Change::SetPermission(wire::PermissionDefinition { user, vhost, configure, write, read })
}

fn log_in(set: &Set, user: &str, vhost: &str) -> Result<Client, ClientEnd> {
    let [user, password, virtual_host] = [user, "secret", vhost].map(str::to_owned);
    let config = ClientConfig { user, password, virtual_host, heartbeat_seconds: 0, ..ClientConfig::default() };
    Client::connect(set.primary().amqp(), config)
}

fn messages(status: &GroupStatus) -> u64 {
    status.sets.iter().map(|set| set.messages).sum()
}

/// Waits until every set's own log has the first set's definitions, and returns them.
#[track_caller]
pub(super) fn same_definitions(group: &Group) -> wire::Definitions {
    let read = |set: &Set| {
        let mut definitions = set.definitions(false).ok()?;
        definitions.vhosts.sort_by(|one, other| one.name.cmp(&other.name));
        definitions.permissions.sort_by_key(|it| (it.user.clone(), it.vhost.clone()));
        Some(definitions)
    };
    let catalog = read(&group.sets[0]);
    await_true("all sets match the catalog", || group.sets.iter().all(|set| read(set) == catalog));
    catalog.unwrap()
}

/// `path` is below the group's route.
#[track_caller]
pub(super) fn assert_refused(set: &Set, method: &str, path: &str, body: &Value, reason: &str) {
    let answer = set.expect(409, method, &format!("{GROUP}{path}"), body);
    assert!(answer["reason"].as_str().unwrap().contains(reason), "{answer}");
}

#[test]
fn a_set_in_a_disk_alarm_limits_additions_to_the_catalog_but_no_deletions() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(root.path(), 8) else { return };
    let group = Group::start_with(&[1, 1], json!([]), |settings| {
        if settings.extra.iter().any(|it| it == "--group-set=shop-1") {
            (settings.data, settings.through) = (root.path().to_owned(), disk.enter());
            settings.extra.push(format!("--disk-free-watermark={}", 16 << 20));
        }
    });
    let (first, path) = (&group.sets[0], |number: usize| format!("/api/global-parameters/p{number}"));
    let body = json!({"value": "x".repeat(16_000)});
    // The limit is a 32nd of the watermark, which the 33rd reaches.
    (0..33).for_each(|number| _ = first.expect(201, "PUT", &path(number), &body));
    let mut attempts = 0;
    await_true("the first set refuses additions", || {
        attempts += 1;
        let (status, answer) = first.request("PUT", "/api/global-parameters/small", &json!({"value": attempts}));
        status == 400 && answer.to_string().contains("in set 'shop-1', there is no room for more definitions")
    });
    first.expect(400, "PUT", "/api/users/new", &json!({"password": "secret", "tags": ""}));
    first.expect(204, "PUT", &path(32), &body);
    first.expect(204, "DELETE", &path(0), NONE);
    disk.resize(root.path(), 64);
    await_true("additions are accepted again", || first.request("PUT", &path(0), &body).0 == 201);
}
