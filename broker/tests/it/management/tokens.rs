//! Tokens in the `Authorization` header.

use serde_json::{Value, json};

use super::http::Api;
use crate::harness::issuer::Issuer;
use crate::harness::{Client, Cluster, Single, free_ports, loopback};

#[test]
fn a_token_logs_in_as_a_bearer_or_as_the_password_and_has_its_users_tags() {
    let (issuer, [address]) = (Issuer::start(), free_ports().map(loopback));
    let broker = Single::start_with(|settings| {
        issuer.configure(settings);
        settings.extra.push(format!("--management-listen={address}"));
    });
    let guest = Api::guest(address);
    guest.expect(201, "PUT", "/api/users/oidc:anna", json!({"tags": "monitoring"}));
    let bearer = |token: &str| guest.logged_in(None).with_header(&format!("Authorization: Bearer {token}"));
    let token = issuer.token_with("anna", json!({"groups": "g".repeat(12_000)}));
    for api in [bearer(&token), guest.logged_in(Some(&format!("guest:{token}")))] {
        assert_eq!(api.get("/api/whoami"), json!({"name": "oidc:anna", "tags": ["monitoring"]}));
        api.expect(401, "GET", "/api/users", Value::Null);
    }
    for refused in [issuer.token_with("anna", json!({"aud": "other"})), issuer.token("bob"), "guest".to_owned()] {
        bearer(&refused).expect(401, "GET", "/api/whoami", Value::Null);
    }
    assert!(!broker.log().contains(token.rsplit('.').next().unwrap()));
}

#[test]
fn a_lock_out_finds_a_person_by_email_and_refuses_a_name_that_nobody_has() {
    let issuer = Issuer::start();
    let cluster = Cluster::start_with(|settings| issuer.configure(settings));
    cluster.understudy(&["user", "add", "oidc:Zk3", "--no-password", "--tag", "management"]).unwrap();
    cluster.understudy(&["permission", "set", "oidc:Zk3", ".*", ".*", ".*"]).unwrap();
    let token = issuer.token_with("Zk3", json!({"email": "anna@example.com"}));
    let mut client = Client::with_token(cluster.brokers[cluster.primary()].amqp(), &token).unwrap();

    let refusal = cluster.understudy(&["user", "lock-out", "oidc:anna", "--yes"]).unwrap_err();
    assert!(refusal.contains("nobody was locked out"), "{refusal}");
    let refusal = cluster.understudy(&["user", "lock-out", "anna@example.com", "--exact", "--yes"]).unwrap_err();
    assert!(refusal.contains("only another name of user 'oidc:Zk3'"), "{refusal}");
    Client::with_token(cluster.brokers[cluster.primary()].amqp(), &issuer.token("Zk3")).unwrap();
    client.declare("before").unwrap();

    let done = cluster.understudy(&["user", "lock-out", "anna@example.com", "--yes"]).unwrap();
    assert!(done.starts_with("locked out user 'oidc:Zk3' (anna@example.com)"), "{done}");
    assert!(client.declare("after").is_err());
    assert!(Client::with_token(cluster.brokers[cluster.primary()].amqp(), &token).is_err());
}
