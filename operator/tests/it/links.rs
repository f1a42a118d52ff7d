//! The pod for `spec.links`.

use serde_json::json;
use understudy_operator::dereference::Observed;

use crate::management::{container, object};
use crate::objects::built;

#[test]
fn each_secret_is_mounted_under_its_name_in_a_stable_order() {
    let with = |names: &[&str]| built(json!({"links": {"credentialSecrets": names}}), &Observed::default());
    let built = with(&["west.example", "east", "east"]);
    assert_eq!(
        container(&built)["args"].as_array().unwrap().last().unwrap(),
        "--link-credentials-dir=/etc/understudy/links"
    );
    let mounts = container(&built)["volumeMounts"].as_array().unwrap();
    let paths = Vec::from_iter(mounts[4..].iter().map(|mount| &mount["mountPath"]));
    assert_eq!(paths, ["/etc/understudy/links/east", "/etc/understudy/links/west.example"]);
    let set = object(&built, "StatefulSet", "orders");
    assert_eq!(set["spec"]["template"]["spec"]["volumes"][3]["secret"]["optional"], true);
    assert_eq!(set, object(&with(&["east", "west.example"]), "StatefulSet", "orders"));
    assert!(!container(&with(&[])).to_string().contains("link"));
}
