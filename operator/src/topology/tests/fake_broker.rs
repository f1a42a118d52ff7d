//! A cluster `shop/orders` whose management API keeps objects by their path.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use futures::future::BoxFuture;
use http::Method;
use serde_json::{Value, json};
use understudy_crds::{BrokerCluster, ValidatedCluster};

use crate::model::assignment::{ClusterKey, Warning};
use crate::model::lineage::Lineage;
use crate::topology::broker::{Brokers, Request, Response};
use crate::topology::status::{Problem, Reason};

#[derive(Default)]
pub(super) struct FakeBroker(Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    /// The spec of the BrokerCluster, if it exists. With a `group`, every name in `shop` is a set of that group.
    pub(super) cluster: Option<Value>,
    /// By path below `/api/`. The path of a binding or a topic permission has a list.
    pub(super) objects: BTreeMap<String, Value>,
    pub(super) writes: Vec<String>,
    pub(super) is_down: bool,
    /// Changes are applied and can be read, but are not committed, so their requests fail.
    pub(super) holds_commits: bool,
    pub(super) refusal: Option<&'static str>,
    /// As with `--redact-link-passwords`.
    pub(super) redacts: bool,
    pub(super) lineage: Lineage,
    /// The condition `UsersManaged`, as last reported.
    pub(super) warning: Option<Warning>,
}

impl FakeBroker {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl State {
    fn answer(&mut self, Request { method, path, body, .. }: Request) -> (u32, Value) {
        let path = path.strip_prefix("/api/").unwrap();
        if method == Method::GET {
            return self.read(path).map_or((404, Value::Null), |object| (200, object));
        }
        if let Some(reason) = self.refusal {
            return (400, json!({"reason": reason}));
        }
        if path != "users/bulk-delete" {
            self.writes.push(format!("{method} {path}"));
            self.change(&method, path, body.unwrap_or_default());
        }
        if self.holds_commits { (503, json!({"reason": "the primary changed"})) } else { (204, Value::Null) }
    }

    fn read(&self, path: &str) -> Option<Value> {
        if path.starts_with("vhost-limits/") || path.starts_with("user-limits/") {
            let limit = |(key, body): (&String, &Value)| {
                Some((key.strip_prefix(path)?.strip_prefix('/')?.to_owned(), body["value"].clone()))
            };
            return Some(json!([{"value": self.objects.iter().filter_map(limit).collect::<Value>()}]));
        }
        if let Some(fields) =
            [("users", &["name"][..]), ("permissions", &["vhost", "user"])].iter().find(|it| it.0 == path)
        {
            let entry = |(key, body): (&String, &Value)| {
                let mut body = body.clone();
                for (field, name) in fields.1.iter().zip(key.strip_prefix(path)?.strip_prefix('/')?.split('/')) {
                    body[*field] = percent_encoding::percent_decode_str(name).decode_utf8().unwrap().into();
                }
                Some(body)
            };
            return Some(self.objects.iter().filter_map(entry).collect());
        }
        let mut object = self.objects.get(path)?.clone();
        if self.redacts {
            understudy_definitions::links::redact(&mut object);
        }
        Some(object)
    }

    fn change(&mut self, method: &Method, path: &str, mut body: Value) {
        if path.starts_with("topic-permissions/") {
            let (path, exchange) = match *method {
                Method::PUT => (path, body["exchange"].as_str().unwrap()),
                _ => path.rsplit_once('/').unwrap(),
            };
            let all = self.objects.entry(path.to_owned()).or_insert(json!([])).as_array_mut().unwrap();
            all.retain(|it| it["exchange"] != exchange);
            all.extend((method == Method::PUT).then_some(body));
        } else if method == Method::PUT {
            self.objects.insert(path.to_owned(), body);
        } else if method == Method::POST {
            body["properties_key"] = body["routing_key"].clone();
            self.objects.entry(path.to_owned()).or_insert(json!([])).as_array_mut().unwrap().push(body);
        } else if let Some((path, key)) = path.rsplit_once('/').filter(|_| path.starts_with("bindings/")) {
            self.objects.get_mut(path).unwrap().as_array_mut().unwrap().retain(|it| it["properties_key"] != key);
        } else {
            self.objects.remove(path);
        }
    }
}

impl Brokers for FakeBroker {
    fn cluster(&self, (namespace, name): &ClusterKey) -> Result<ValidatedCluster, Problem> {
        let exists = |spec: &Value| namespace == "shop" && (name == "orders" || spec["group"].is_object());
        let spec = self.state().cluster.clone().filter(exists);
        let spec = spec.ok_or_else(|| Reason::ClusterNotFound.with("no such cluster"))?;
        let cluster = json!({
            "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster", "spec": spec,
            "metadata": {"name": name, "namespace": namespace, "uid": "u-1"},
        });
        let stored: BrokerCluster = serde_json::from_value(cluster).unwrap();
        Ok(ValidatedCluster::parse(&stored).unwrap())
    }

    fn keys(&self) -> Vec<ClusterKey> {
        vec![("shop".into(), "orders".into())]
    }

    fn lineage(&self, _: &ClusterKey) -> Option<Lineage> {
        Some(self.state().lineage)
    }

    fn call_routine<'a>(&'a self, key: &'a ClusterKey, request: Request) -> BoxFuture<'a, Result<Response, String>> {
        self.call(key, request)
    }

    fn call<'a>(&'a self, _: &'a ClusterKey, request: Request) -> BoxFuture<'a, Result<Response, String>> {
        Box::pin(async move {
            // Lets other reconciliations run in between, as a network would.
            tokio::task::yield_now().await;
            let mut state = self.state();
            if state.is_down {
                return Err("it has no primary".to_owned());
            }
            let (status, body) = state.answer(request);
            Ok(Response { status, body })
        })
    }
}
