//! Access by the groups in a token, over HTTP and AMQP.

use serde_json::{Value, json};
use understudy_protocol::BasicProperties;

use super::http::{Api, column};
use crate::harness::issuer::Issuer;
use crate::harness::{Client, Single, free_ports, loopback, short};

const ANNA: &str = "oidc:anna (roles: billing, shop)";

struct Company {
    issuer: Issuer,
    broker: Single,
    admin: Api,
}

impl Company {
    /// The role `shop` may use the names that start with `shop`, and `billing` likewise.
    fn start(flags: &[&str]) -> Self {
        let (issuer, [address]) = (Issuer::start(), free_ports().map(loopback));
        let broker = Single::start_with(|settings| {
            issuer.configure(settings);
            let roles = ["shop=team-shop", "billing=cn=billing,dc=example", "absent=team-new"];
            settings.extra.extend(roles.map(|role| format!("--sso-role={role}")));
            settings.extra.extend([format!("--management-listen={address}"), "--sso-admin-group=sre".to_owned()]);
            settings.extra.extend(flags.iter().map(ToString::to_string));
        });
        let company = Self { issuer, broker, admin: Api::guest(address) };
        for (role, tags) in [("shop", "management"), ("billing", "management,policymaker")] {
            company.admin.expect(201, "PUT", &format!("/api/users/{role}"), json!({"tags": tags}));
            company.permit(201, role, &format!("^{role}"));
        }
        company
    }

    fn permit(&self, status: u16, role: &str, pattern: &str) {
        let permission = json!({"configure": pattern, "write": pattern, "read": pattern});
        self.admin.expect(status, "PUT", &format!("/api/permissions/%2F/{role}"), permission);
    }

    fn token(&self, person: &str, groups: &[&str]) -> String {
        self.issuer.token_with(person, json!({"groups": groups}))
    }

    /// A member of both teams.
    fn anna(&self) -> String {
        self.token("anna", &["team-shop", "other", "cn=billing,dc=example"])
    }

    fn api(&self, token: &str) -> Api {
        self.admin.logged_in(None).with_header(&format!("Authorization: Bearer {token}"))
    }

    fn client(&self, token: &str) -> Client {
        Client::with_token(self.broker.amqp(), token).unwrap()
    }

    fn may_publish(&self, token: &str, exchange: &str, key: &str) -> bool {
        let mut client = self.client(token);
        client.publish_to(exchange, key, "");
        client.declare("shop.next").inspect_err(|refusal| assert_eq!(refusal.code(), 403)).is_ok()
    }
}

#[test]
fn a_person_has_the_access_of_all_roles_and_the_log_names_the_person() {
    let company = Company::start(&[]);
    let (anna, ben) = (company.api(&company.anna()), company.api(&company.token("ben", &["team-shop"])));
    assert_eq!(anna.get("/api/whoami"), json!({"name": ANNA, "tags": ["management", "policymaker"]}));
    for (api, queue, status) in
        [(&anna, "shop.a", 201), (&anna, "billing.a", 201), (&anna, "other", 401), (&ben, "billing.b", 401)]
    {
        api.expect(status, "PUT", &format!("/api/queues/%2F/{queue}"), json!({"durable": true}));
    }
    anna.expect(401, "GET", "/api/users", Value::Null);
    company.broker.await_log(&format!("management request user={ANNA:?}"));

    let mut client = company.client(&company.anna());
    client.declare("shop.c").unwrap();
    client.declare("billing.c").unwrap();
    assert_eq!(column(&anna.get("/api/connections"), "user"), json!([ANNA]));
    assert_eq!(ben.get("/api/connections"), json!([]), "a shared role does not share connections");
    assert_eq!(client.declare("other").unwrap_err().code(), 403);
    company.admin.expect(204, "DELETE", "/api/connections/username/oidc:anna", Value::Null);
    client.await_ended();
    assert_eq!(column(&company.admin.get("/api/users"), "name"), json!(["billing", "shop", "guest"]));
}

#[test]
fn an_admin_group_has_full_access_unless_the_person_has_a_stored_user() {
    let company = Company::start(&["--sso-groups-claim=resource_access.orders.example.roles"]);
    let token = company.issuer.token_with("carl", json!({"resource_access": {"orders.example": {"roles": "sre"}}}));
    assert_eq!(company.api(&token).get("/api/whoami"), json!({"name": "oidc:carl", "tags": ["administrator"]}));
    company.client(&token).declare("anything").unwrap();
    company.admin.expect(201, "PUT", "/api/users/oidc:carl", json!({"tags": "monitoring"}));
    assert_eq!(company.api(&token).get("/api/whoami")["tags"], json!(["monitoring"]));
}

#[test]
fn a_person_without_a_role_is_refused_and_a_name_gives_no_role() {
    let company = Company::start(&[]);
    for (token, reason) in [
        (company.token("dora", &["Team-Shop", "SRE"]), "is in no group that has a role"),
        (company.issuer.token("dora"), "have the provider add the groups"),
        (company.issuer.token_with("dora", json!({"_claim_names": {"groups": "src1"}})), "has too many groups"),
        (company.token("dora", &["team-new"]), "none of these roles is a stored user"),
        (company.token("dora (roles: billing)", &["team-shop"]), "reserved for single sign-on"),
    ] {
        company.api(&token).expect(401, "GET", "/api/whoami", Value::Null);
        company.broker.await_log(reason);
    }
    company.admin.expect(400, "PUT", "/api/users/eve%20(roles:%20shop)", json!({"password": "secret", "tags": ""}));
}

#[test]
fn changes_to_a_role_or_to_the_groups_reach_open_connections() {
    let company = Company::start(&[]);
    let mut client = company.client(&company.anna());
    client.declare("shop.a").unwrap();
    client.update_secret(&company.anna()).unwrap();
    company.permit(204, "shop", "^$");
    assert_eq!(client.declare("shop.a").unwrap_err().code(), 403);
    company.admin.expect(204, "DELETE", "/api/users/shop", Value::Null);
    client.await_ended();

    for before in [company.anna(), company.token("anna", &["sre"])] {
        let renewed = company.client(&before).update_secret(&company.token("anna", &["cn=billing,dc=example"]));
        assert_eq!(renewed.unwrap_err().code(), 530);
    }
}

#[test]
fn a_role_lifts_a_topic_restriction_only_if_it_may_use_the_exchange() {
    let (company, exchange) = (Company::start(&[]), "shop.events");
    company.admin.expect(201, "PUT", &format!("/api/exchanges/%2F/{exchange}"), json!({"type": "topic"}));
    let restrict = |role: &str, pattern: &str| {
        let permission = json!({"exchange": exchange, "write": pattern, "read": pattern});
        company.admin.expect(201, "PUT", &format!("/api/topic-permissions/%2F/{role}"), permission);
    };
    let allowed = || ["oidc:anna", "invoice", "other"].map(|key| company.may_publish(&company.anna(), exchange, key));
    restrict("shop", "^{username}$");
    assert_eq!(allowed(), [true, false, false]);
    company.permit(204, "billing", "^shop");
    assert_eq!(allowed(), [true, true, true]);
    restrict("billing", "^invoice$");
    assert_eq!(allowed(), [true, true, false]);
}

#[test]
fn the_user_id_of_a_message_is_the_person() {
    let company = Company::start(&[]);
    company.permit(204, "shop", ".*");
    for (user, refusal) in [("oidc:anna", None), ("shop", Some(406))] {
        let mut client = company.client(&company.anna());
        client.publish_as("nowhere", BasicProperties { user_id: Some(short(user)), ..Default::default() }, "");
        assert_eq!(client.declare("shop.next").err().map(|it| it.code()), refusal, "{user}");
    }
}

#[test]
fn a_tag_of_one_role_does_not_apply_in_the_virtual_hosts_of_another() {
    let company = Company::start(&[]);
    let (admin, anna, all) = (&company.admin, company.api(&company.anna()), ".*");
    admin.expect(204, "PUT", "/api/users/billing", json!({"tags": "policymaker,impersonator"}));
    admin.expect(201, "PUT", "/api/vhosts/test", json!({}));
    admin.expect(201, "PUT", "/api/permissions/test/billing", json!({"configure": all, "write": all, "read": all}));
    company.permit(204, "shop", all);
    let refusal_of_foreign_id = || {
        let mut client = company.client(&company.anna());
        client.publish_as("nowhere", BasicProperties { user_id: Some(short("ben")), ..Default::default() }, "");
        client.declare("shop.next").err().map(|it| it.code())
    };
    assert_eq!(refusal_of_foreign_id(), None);

    admin.expect(204, "DELETE", "/api/permissions/%2F/billing", Value::Null);
    assert_eq!(refusal_of_foreign_id(), Some(406));
    let policy = json!({"pattern": all, "definition": {"max-length": 0}});
    anna.expect(201, "PUT", "/api/policies/test/empty", policy.clone());
    anna.expect(401, "PUT", "/api/policies/%2F/empty", policy);
    anna.expect(200, "GET", "/api/queues/%2F", Value::Null);
}

#[test]
fn a_limit_counts_the_connections_of_a_person_with_any_roles() {
    let company = Company::start(&[]);
    company.admin.expect(204, "PUT", "/api/user-limits/shop/max-connections", json!({"value": 1}));
    let _open =
        [company.token("anna", &["team-shop"]), company.token("ben", &["team-shop"])].map(|it| company.client(&it));
    assert!(Client::with_token(company.broker.amqp(), &company.anna()).is_err());
}
