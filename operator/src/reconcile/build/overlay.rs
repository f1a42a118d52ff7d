//! Merges the spec's overrides into a pod template, as `kubectl patch` does: objects are merged by field, and lists of
//! named items by name.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::Value;
use understudy_crds::PodTemplate;

/// The lists that are merged item by item, each with its merge key.
const KEYED_LISTS: [(&str, &str); 8] = [
    ("containers", "name"),
    ("initContainers", "name"),
    ("volumes", "name"),
    ("env", "name"),
    ("ports", "containerPort"),
    ("volumeMounts", "mountPath"),
    ("imagePullSecrets", "name"),
    ("hostAliases", "ip"),
];

/// # Errors
/// If the result is not a valid pod template.
pub(super) fn pod_template(made: PodTemplateSpec, over: &PodTemplate) -> serde_json::Result<PodTemplateSpec> {
    if *over == PodTemplate::default() {
        return Ok(made);
    }
    let mut template = serde_json::to_value(made)?;
    if let Some(spec) = &over.spec {
        merge(&mut template["spec"], spec, "spec");
    }
    let metadata = serde_json::to_value(&over.metadata)?;
    merge(&mut template["metadata"], &metadata, "metadata");
    serde_json::from_value(template)
}

/// The fields of which an object in `field` may have only one.
fn alternatives(field: &str) -> &'static [&'static str] {
    match field {
        "livenessProbe" | "readinessProbe" | "startupProbe" | "preStop" => {
            &["exec", "grpc", "httpGet", "sleep", "tcpSocket"]
        }
        "env" => &["value", "valueFrom"],
        _ => &[],
    }
}

/// Null removes a field. `field` is the name under which both values, or their lists, stand.
fn merge(into: &mut Value, over: &Value, field: &str) {
    let list_key = KEYED_LISTS.iter().find(|(list, _)| *list == field).map(|(_, key)| *key);
    match (into, over) {
        (Value::Object(into), Value::Object(over)) => {
            if let Some(chosen) =
                alternatives(field).iter().find(|name| over.get(**name).is_some_and(|it| !it.is_null()))
            {
                into.retain(|name, _| name == chosen || !alternatives(field).contains(&name.as_str()));
            }
            for (name, value) in over {
                if value.is_null() {
                    into.remove(name);
                    continue;
                }
                merge(into.entry(name.clone()).or_insert(Value::Null), value, name);
            }
        }
        (Value::Array(into), Value::Array(over)) if list_key.is_some() => {
            let key = list_key.unwrap_or_default();
            for item in over {
                let same = into.iter_mut().find(|there| there.get(key).is_some() && there.get(key) == item.get(key));
                match same {
                    Some(there) => merge(there, item, field),
                    None => into.push(item.clone()),
                }
            }
        }
        (into, over) => *into = over.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn laid_over(over: Value) -> Value {
        let made = json!({
            "metadata": {"labels": {"ours": "1"}},
            "spec": {"enableServiceLinks": false, "containers": [
                {"name": "broker", "image": "i", "env": [{"name": "A", "value": "1"}], "volumeMounts": [{"name": "data", "mountPath": "/d"}]},
            ], "tolerations": [{"key": "x"}]},
        });
        let over: PodTemplate = serde_json::from_value(over).unwrap();
        let merged = pod_template(serde_json::from_value(made).unwrap(), &over).unwrap();
        serde_json::to_value(merged).unwrap()
    }

    #[test]
    fn named_list_items_are_merged_and_other_lists_are_replaced() {
        let merged = laid_over(json!({
            "metadata": {"labels": {"team": "shop"}, "annotations": {"a": "b"}},
            "spec": {"enableServiceLinks": null, "hostname": "h", "tolerations": [{"key": "y"}], "containers": [
                {"name": "side", "image": "s"},
                {"name": "broker", "env": [{"name": "B", "value": "2"}, {"name": "A", "value": "3"}],
                 "volumeMounts": [{"name": "more", "mountPath": "/m"}]},
            ]},
        }));
        expect_test::expect![[r#"
            {
              "metadata": {
                "annotations": {
                  "a": "b"
                },
                "labels": {
                  "ours": "1",
                  "team": "shop"
                }
              },
              "spec": {
                "containers": [
                  {
                    "env": [
                      {
                        "name": "A",
                        "value": "3"
                      },
                      {
                        "name": "B",
                        "value": "2"
                      }
                    ],
                    "image": "i",
                    "name": "broker",
                    "volumeMounts": [
                      {
                        "mountPath": "/d",
                        "name": "data"
                      },
                      {
                        "mountPath": "/m",
                        "name": "more"
                      }
                    ]
                  },
                  {
                    "image": "s",
                    "name": "side"
                  }
                ],
                "hostname": "h",
                "tolerations": [
                  {
                    "key": "y"
                  }
                ]
              }
            }"#]]
        .assert_eq(&format!("{merged:#}"));
    }

    #[test]
    fn another_handler_or_source_replaces_the_operators() {
        let probe = json!({"httpGet": {"port": 1}, "periodSeconds": 2});
        let mut made = json!({"livenessProbe": probe, "startupProbe": probe, "env": [{"name": "A", "valueFrom": {}}]});
        let env = json!([{"name": "A", "value": "1"}]);
        let over = json!({"livenessProbe": {"tcpSocket": {"port": 3}}, "startupProbe": {"httpGet": {}}, "env": env});
        merge(&mut made, &over, "containers");
        let replaced = json!({"tcpSocket": {"port": 3}, "periodSeconds": 2});
        assert_eq!(made, json!({"livenessProbe": replaced, "startupProbe": probe, "env": env}));
    }

    #[test]
    fn an_overlay_that_gives_an_invalid_pod_is_an_error() {
        let over: PodTemplate = serde_json::from_value(json!({"spec": {"hostNetwork": "maybe"}})).unwrap();
        assert!(pod_template(PodTemplateSpec::default(), &over).is_err());
    }
}
