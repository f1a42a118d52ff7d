//! Adds the flags for single sign-on to the brokers' StatefulSet.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::Value;
use understudy_crds::extended::Additions;

use super::Prepared;
use super::pod::literal;

const PREFIX: &str = "--sso-";

/// Without a `valid` spec, the flags stay as they are in the `live` StatefulSet, so that a mistake restarts no pod.
pub(crate) fn apply(objects: &mut [Prepared], valid: Option<&Additions>, live: Option<&StatefulSet>) {
    let flags: Vec<String> = valid.map_or_else(|| live_flags(live), flags);
    let sets = objects.iter_mut().filter(|object| object.resource.kind == "StatefulSet");
    let containers = sets.filter_map(|set| set.value.pointer_mut("/spec/template/spec/containers")?.as_array_mut());
    let mut arguments = containers.flatten().filter_map(|container| container.get_mut("args")?.as_array_mut());
    let has_issuer =
        |all: &&mut Vec<Value>| all.iter().filter_map(Value::as_str).any(|it| it.starts_with("--token-issuer="));
    if let Some(arguments) = arguments.find(has_issuer) {
        // `spec.podTemplate` may have added some of the live flags.
        let missing: Vec<Value> = flags.into_iter().map(Value::from).filter(|flag| !arguments.contains(flag)).collect();
        arguments.extend(missing);
    }
}

fn flags(additions: &Additions) -> Vec<String> {
    let oidc = &additions.clients.tokens.oidc;
    let mut flags: Vec<String> = oidc.groups_claim.iter().map(|claim| format!("groups-claim={claim}")).collect();
    flags.extend(oidc.admin_groups.iter().map(|group| format!("admin-group={group}")));
    flags.extend(oidc.roles.iter().map(|role| format!("role={}={}", role.user, role.group)));
    if let Some(console) = &oidc.console {
        flags.push(format!("client-id={}", console.client_id));
        flags.extend(console.scopes.iter().map(|scope| format!("scope={scope}")));
        // OAuth treats a parameter without a value as omitted.
        let parameters = console.parameters.iter().filter(|(name, value)| !name.is_empty() && !value.is_empty());
        flags.extend(parameters.map(|(name, value)| format!("parameter={name}={value}")));
    }
    flags.iter().map(|flag| literal(&format!("{PREFIX}{flag}"))).collect()
}

fn live_flags(set: Option<&StatefulSet>) -> Vec<String> {
    let pod = set.and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
    let arguments = pod.iter().flat_map(|pod| &pod.containers).flat_map(|container| container.args.iter().flatten());
    arguments.filter(|argument| argument.starts_with(PREFIX)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::reconcile::build::{Mode, prepare};

    fn applied(arguments: &[&str], valid: Option<&Additions>, live: Option<&StatefulSet>) -> StatefulSet {
        let containers = json!([{"name": "sidecar", "args": ["-v"]}, {"name": "broker", "args": arguments}]);
        let set = json!({"spec": {"selector": {}, "template": {"spec": {"containers": containers}}}});
        let mut objects = [prepare::<StatefulSet>(&serde_json::from_value(set).unwrap(), Mode::Apply).unwrap()];
        apply(&mut objects, valid, live);
        assert_eq!(objects[0].value["spec"]["template"]["spec"]["containers"][0]["args"], json!(["-v"]));
        serde_json::from_value(objects[0].value.clone()).unwrap()
    }

    #[test]
    fn the_flags_follow_a_valid_spec_and_outlast_an_invalid_one() {
        let oidc = json!({
            "groupsClaim": "teams", "adminGroups": ["$(POD_NAME)"], "roles": [{"group": "cn=shop,dc=example", "user": "shop"}],
            "console": {"clientId": "console", "scopes": ["groups"], "parameters": {"audience": "orders", "empty": ""}},
        });
        let additions: Additions = serde_json::from_value(json!({"clients": {"tokens": {"oidc": oidc}}})).unwrap();
        let issuer = ["--token-issuer=https://login.example.com"];
        let live = applied(&issuer, Some(&additions), None);
        let expected = [
            "--sso-groups-claim=teams",
            "--sso-admin-group=$$(POD_NAME)",
            "--sso-role=shop=cn=shop,dc=example",
            "--sso-client-id=console",
            "--sso-scope=groups",
            "--sso-parameter=audience=orders",
        ];
        assert_eq!(live_flags(Some(&live)), expected);
        assert_eq!(applied(&issuer, None, Some(&live)), live);
        assert_eq!(live_flags(Some(&applied(&issuer, Some(&Additions::default()), Some(&live)))), [""; 0]);
        assert_eq!(live_flags(Some(&applied(&[], Some(&additions), None))), [""; 0], "they need an issuer");
    }
}
