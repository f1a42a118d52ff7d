//! Listing branches and deciding them by hand, over HTTP and on the command line.

use serde_json::{Value, json};

use super::{TRANSACTIONS, Transfer};
use crate::clocks::shifted_clock;
use crate::harness::{Cluster, await_true};
use crate::management::http::{Api, column};
use crate::management::single;

fn of_anna(name: &'static str) -> Transfer {
    Transfer { login: ("anna", "secret"), ..Transfer::new(name) }
}

#[test]
fn a_user_sees_and_decides_only_own_branches() {
    let (broker, guest) = single();
    let anna = guest.new_user("anna", "monitoring", Some(".*"));
    let (own, revoked, foreign) = (of_anna("own"), of_anna("revoked"), Transfer::new("foreign"));
    [&own, &revoked, &foreign].iter().for_each(|transfer| transfer.prepare(broker.amqp()));
    let users = |api: &Api| column(&api.get(&format!("{TRANSACTIONS}?sort=user")), "user");
    assert_eq!([users(&guest), users(&anna)], [json!(["anna", "anna", "guest"]), json!(["anna", "anna"])]);
    guest.expect(201, "PUT", "/api/vhosts/other", Value::Null);
    assert_eq!(guest.get(&format!("{TRANSACTIONS}/other")), json!([]));
    assert_eq!(
        anna.get(&own.path("?columns=state,overdue,publishes,settlements,queues")),
        json!({"state": "in-doubt", "overdue": false, "publishes": 1, "settlements": 1, "queues": ["in-own", "out-own"]})
    );
    for (method, verb) in [("GET", ""), ("POST", "commit"), ("POST", "rollback"), ("POST", "forget")] {
        anna.expect(404, method, &foreign.path(verb), Value::Null);
        anna.expect(400, method, &format!("{TRANSACTIONS}/%2F/1:xyz:/{verb}"), Value::Null);
    }

    for (status, verb) in [(400, "forget"), (204, "commit"), (204, "commit"), (400, "rollback")] {
        anna.expect(status, "POST", &own.path(verb), Value::Null);
    }
    own.expect_messages(broker.amqp(), [false, true]);
    assert_eq!(anna.get(&own.path(""))["state"], "heuristic-commit");
    broker.await_metric("xa_branches_heuristic", 1);
    broker.await_metric("xa_branches_in_doubt", 2);
    anna.expect(204, "POST", &own.path("forget"), Value::Null);
    anna.expect(404, "GET", &own.path(""), Value::Null);

    guest.expect(204, "DELETE", "/api/permissions/%2F/anna", Value::Null);
    assert_eq!(users(&anna), json!([]));
    anna.expect(401, "POST", &revoked.path("commit"), Value::Null);
    guest.expect(204, "POST", &revoked.path("rollback"), Value::Null);
    let log = broker.log();
    let entries = Vec::from_iter(log.lines().filter(|line| line.contains("XA branch of 'anna' in '/'")));
    let expected = [("anna", "commit", &own), ("anna", "forget", &own), ("guest", "rollback", &revoked)];
    assert_eq!(entries.len(), expected.len(), "{log}");
    for (entry, (user, verb, transfer)) in entries.iter().zip(expected) {
        let parts = [format!("user=\"{user}\""), format!("{verb} {}", transfer.xid())];
        assert!(parts.iter().all(|part| entry.contains(part)), "{entry}");
    }
}

#[test]
fn a_parameter_cannot_decide_a_branch() {
    use understudy_proto::admin_change::Change;
    use understudy_proto::control_client::ControlClient;
    use understudy_proto::{AdminChange, AdministerRequest, Parameter};

    let ((broker, guest), transfer) = (single(), Transfer::new("a"));
    transfer.prepare(broker.amqp());
    let (component, value) = ("understudy.resolve-branch", format!("commit {}", transfer.xid()));
    guest.expect(400, "PUT", &format!("/api/parameters/{component}/%2F/guest"), json!({"value": value}));
    let file = json!({"parameters": [{"vhost": "/", "component": component, "name": "guest", "value": value}]});
    let answer = guest.send("POST", "/api/definitions", &file.to_string());
    assert!(format!("{answer:?}").contains(component), "{answer:?}");

    let parameter =
        Parameter { vhost: "/".into(), component: component.into(), name: "guest".into(), value, resume: false };
    let request = AdministerRequest { changes: vec![AdminChange { change: Some(Change::SetParameter(parameter)) }] };
    let reply = broker.over_grpc(async |channel| ControlClient::new(channel).administer(request).await).unwrap();
    assert!(reply.outcomes[0].why.contains("is reserved"), "{reply:?}");
    assert_eq!(guest.get(&transfer.path(""))["state"], "in-doubt");
}

#[test]
fn an_old_branch_is_reported_only_to_users_who_may_see_it() {
    let ((mut broker, guest), transfer) = (single(), Transfer::new("a"));
    let anna = guest.new_user("anna", "management", Some(".*"));
    let problems = |api: &Api| column(&api.get("/api/understudy/cluster")["problems"], "reason");
    transfer.prepare(broker.amqp());
    broker.await_metric("xa_branches_in_doubt", 1);
    assert_eq!(problems(&guest), json!([]));

    let preload = format!("LD_PRELOAD={}", shifted_clock(broker.root.path()));
    broker.settings.program = crate::harness::debug_broker();
    broker.settings.through = vec!["env".into(), preload, "CLOCK_SHIFT_SECONDS=600".into()];
    broker.restart();
    broker.await_ready();
    broker.await_metric("xa_branches_in_doubt", 1);
    assert!((600..900).contains(&broker.metric("xa_oldest_branch_age_seconds").unwrap()));
    // A new primary holds confirms until its first commit, and its status follows at the next tick.
    await_true("confirms are not held", || problems(&guest)[0] != "ConfirmsHeld");
    assert_eq!([problems(&guest), problems(&anna)], [json!(["BranchInDoubt"]), json!([])]);
    assert_eq!(guest.get("/api/overview")["xa_branches_overdue"], 1);
    guest.expect(204, "POST", &transfer.path("commit"), Value::Null);
    assert_eq!(problems(&guest), json!([]));
    broker.await_metric("xa_oldest_branch_age_seconds", 0);
}

#[test]
fn the_command_line_explains_the_risk_before_it_decides_or_deletes() {
    let (cluster, transfer) = (Cluster::start(), Transfer::new("a"));
    let (address, xid) = (cluster.brokers[cluster.primary()].amqp(), transfer.xid().to_string());
    let run = |line: &str| cluster.understudy(&Vec::from_iter(line.replace("XID", &xid).split(' ')));
    let refuses = |line: &str, reason: &str| {
        let error = run(line).unwrap_err();
        assert!(error.contains(reason), "{line}: {error}");
    };
    transfer.prepare(address);
    refuses("transaction commit XID", "It publishes 1 message and settles 1 message. A commit by hand");
    refuses("transaction rollback XID", "permanently discards its messages");
    refuses("transaction commit 1:00: --yes", "there is no branch 1:00: in virtual host '/'");
    refuses("transaction forget --yes XID", "the branch is in doubt");
    refuses("queue delete out-a", "It is used by 1 XA branch in doubt");
    let table = run("transaction list").unwrap();
    assert!(table.contains("in-doubt") && table.contains(&xid), "{table}");

    let result: Value = serde_json::from_str(&run("transaction commit XID --yes --json").unwrap()).unwrap();
    assert_eq!(result, json!({"vhost": "/", "xid": xid, "result": "committed"}));
    transfer.expect_messages(address, [false, true]);
    refuses("transaction forget XID", "It was committed by hand");
    run("transaction forget XID --yes").unwrap();
    assert_eq!(run("transaction list --vhost / --json").unwrap(), "[]\n");

    run("user add anna secret").unwrap();
    run("vhost add shop").unwrap();
    run("permission set anna .* .* .* --vhost shop").unwrap();
    [of_anna("b"), transfer].into_iter().for_each(|it| Transfer { vhost: "shop", ..it }.prepare(address));
    for (kind, name, warning) in [("user", "anna", "leaves 1 XA branch,"), ("vhost", "shop", "discards 2 XA branches")]
    {
        let mut command = std::process::Command::new(crate::harness::program("understudy"));
        let output = command.args([kind, "delete", name, "--dir"]).arg(cluster.root.path()).output().unwrap();
        assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains(warning), "{output:?}");
    }
    assert_eq!(run("transaction list --json").unwrap(), "[]\n");
}
