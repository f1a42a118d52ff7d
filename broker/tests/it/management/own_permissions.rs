//! The report of a user's own permissions.

use serde_json::{Value, json};

use super::http::{Api, column};
use crate::harness::issuer::Issuer;
use crate::harness::{Single, free_ports, loopback};

#[test]
fn users_with_a_password_or_a_token_learn_their_own_permissions() {
    let (issuer, [address]) = (Issuer::start(), free_ports().map(loopback));
    let _broker = Single::start_with(|settings| {
        issuer.configure(settings);
        settings.extra.push(format!("--management-listen={address}"));
    });
    let guest = Api::guest(address);
    guest.expect(201, "PUT", "/api/vhosts/other", Value::Null);
    guest.expect(201, "PUT", "/api/users/oidc:bob", json!({"tags": "management"}));
    let bob = guest.logged_in(None).with_header(&format!("Authorization: Bearer {}", issuer.token("bob")));
    let only = |need: &str| json!({"configure": need == "c", "write": need == "w", "read": need == "r"});

    for (name, user) in [("anna", guest.new_user("anna", "management", None)), ("oidc:bob", bob)] {
        let grant = format!("/api/permissions/%2F/{name}");
        guest.expect(201, "PUT", &grant, json!({"configure": "^c", "write": "^w|^amq.default$", "read": "^r"}));
        for kind in ["queues", "exchanges"] {
            for object in ["c", "w", "r", "neither"] {
                assert_eq!(user.get(&format!("/api/{kind}/%2F/{object}/permissions")), only(object), "{kind}");
            }
        }
        assert_eq!(user.get("/api/exchanges/%2F/amq.default/permissions"), only("w"));
        guest.expect(204, "PUT", &grant, json!({"configure": "", "write": "^w", "read": ".*"}));
        let expected = json!([{"vhost": "/", "configure": "none", "write": "some", "read": "all"}]);
        assert_eq!(user.get("/api/whoami/permissions"), expected);
    }

    let outsider = guest.new_user("root", "administrator", None);
    assert_eq!(outsider.get("/api/queues/%2F/c/permissions"), only(""));
    assert_eq!(outsider.get("/api/whoami/permissions"), json!([]));
    assert_eq!(guest.get("/api/queues/other/c/permissions"), json!({"configure": true, "write": true, "read": true}));
    assert_eq!(column(&guest.get("/api/whoami/permissions"), "configure"), json!(["all", "all"]));
}
