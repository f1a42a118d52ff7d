//! Tokens and `connection.update-secret` through the gateway.

use super::{Gateway, assert_closed};
use crate::harness::issuer::Issuer;
use crate::harness::{Client, Cluster};

fn start() -> (Issuer, Cluster, Gateway) {
    let issuer = Issuer::start();
    let cluster = Cluster::start_with(|settings| issuer.configure(settings));
    ["oidc:anna", "oidc:bob"].into_iter().for_each(|user| cluster.brokers[cluster.primary()].add_user(user, ""));
    let gateway = Gateway::start(&cluster.addresses(), &[]);
    (issuer, cluster, gateway)
}

#[test]
fn a_session_resumes_with_the_latest_token_and_a_password_session_with_its_password() {
    let (issuer, mut cluster, gateway) = start();
    let brief = issuer.brief_token("anna");
    let [mut renewed, mut expiring] = [(); 2].map(|()| Client::with_token(gateway.address, &brief).unwrap());
    renewed.update_secret(&issuer.token_with("anna", serde_json::json!({"groups": "g".repeat(12_000)}))).unwrap();
    let mut guest = gateway.client();
    guest.update_secret("ignored").unwrap();
    assert_closed(&expiring.await_ended(), 320, "the token has expired");

    let old = cluster.primary();
    cluster.brokers[old].kill();
    renewed.declare("work").unwrap();
    guest.declare("work").unwrap();
    assert_eq!(renewed.update_secret(&issuer.token("bob")).unwrap_err().code(), 530);
    assert!(!gateway.log().contains(brief.rsplit('.').next().unwrap()));
}

#[test]
fn an_update_during_a_failover_is_answered_only_if_the_new_primary_accepts_it() {
    let (issuer, mut cluster, gateway) = start();
    let mut clients = [(); 2].map(|()| Client::with_token(gateway.address, &issuer.token("anna")).unwrap());
    let (old, backups) = (cluster.primary(), cluster.backups());
    backups.iter().for_each(|at| cluster.brokers[*at].freeze());
    cluster.brokers[old].kill();
    gateway.await_metric("paused_connections", 2);
    clients[0].send_secret(&issuer.token("anna"));
    clients[1].send_secret(&issuer.token("bob"));
    backups.iter().for_each(|at| cluster.brokers[*at].thaw());
    clients[0].await_secret_accepted().unwrap();
    clients[0].declare("work").unwrap();
    // 320 if the resume has used the token, or 530 if the update came just after it.
    assert!([320, 530].contains(&clients[1].await_secret_accepted().unwrap_err().code()));
}

#[test]
fn a_session_with_roles_resumes_with_their_permissions() {
    let issuer = Issuer::start();
    let mut cluster = Cluster::start_with(|settings| {
        issuer.configure(settings);
        settings.extra.push("--sso-role=shop=team-shop".to_owned());
    });
    let (old, gateway) = (cluster.primary(), Gateway::start(&cluster.addresses(), &[]));
    cluster.brokers[old].add_user("shop", "");
    let token = issuer.token_with("anna", serde_json::json!({"groups": ["team-shop"]}));
    let mut client = Client::with_token(gateway.address, &token).unwrap().publishing_to("work");
    client.publish_confirmed("work", "before").unwrap();
    cluster.brokers[old].kill();
    client.publish_confirmed("work", "after").unwrap();
    assert_eq!(client.declare("work").unwrap().message_count, 2);
}
