//! Collects the objects, logs and metrics of a support bundle. Everything is redacted before it is added.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, anyhow};
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use time::OffsetDateTime;

use super::redact::Redactor;
use crate::kubernetes::{GROUP, KIND, Kubernetes, ObservedCluster, VERSION, api_error};
use crate::summary::View;
use crate::summary::kubernetes::summarize;

/// A few hours of a busy broker's log.
const MAX_LOG_BYTES: u64 = 2 << 20;
/// Only Events, which are listed for the whole namespace, need more than one page: a cluster has at most nine objects
/// of any other kind.
const PAGE_OBJECTS: u32 = 1_000;
/// 20,000 Events, or a few hours in a busy namespace.
const MAX_PAGES: usize = 20;
/// The API server waits a long time for an unresponsive node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const OPERATOR_LABEL: &str = "app.kubernetes.io/name=understudy-operator";
const HTTP_PORT: u16 = 15_692;
/// Everything except the unreserved characters of RFC 3986.
const QUERY_VALUE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Secret keys whose values are not confidential.
const PUBLIC_KEYS: [&str; 6] = ["host", "port", "tls-port", "username", "ca.crt", "tls.crt"];

/// The kinds that carry the cluster's label, as file name, API path and resource.
const LABELLED: [(&str, &str, &str); 8] = [
    ("statefulsets", "apis/apps/v1", "statefulsets"),
    ("pods", "api/v1", "pods"),
    ("services", "api/v1", "services"),
    ("endpointslices", "apis/discovery.k8s.io/v1", "endpointslices"),
    ("persistentvolumeclaims", "api/v1", "persistentvolumeclaims"),
    ("poddisruptionbudgets", "apis/policy/v1", "poddisruptionbudgets"),
    ("networkpolicies", "apis/networking.k8s.io/v1", "networkpolicies"),
    ("serviceaccounts", "api/v1", "serviceaccounts"),
];

pub(super) struct Bundle {
    pub(super) cluster: String,
    /// File contents by path in the archive.
    pub(super) files: BTreeMap<String, String>,
    /// What could not be read, and why.
    pub(super) problems: Vec<String>,
}

struct Collector<'a> {
    kubernetes: &'a Kubernetes,
    redactor: Redactor,
    bundle: Bundle,
}

/// Fails only if the BrokerCluster cannot be read. Other failures are listed in [`Bundle::problems`].
pub(super) async fn collect(
    kubernetes: &Kubernetes,
    name: Option<&str>,
    operator_namespace: &str,
    now: OffsetDateTime,
) -> anyhow::Result<Bundle> {
    let observed = kubernetes.cluster(name).await?;
    let name = observed.name().to_owned();
    let bundle = Bundle { cluster: name.clone(), files: BTreeMap::new(), problems: Vec::new() };
    let mut collector = Collector { kubernetes, redactor: Redactor::default(), bundle };
    let namespace = &kubernetes.namespace;
    let here = |api: &str, rest: &str| format!("/{api}/namespaces/{namespace}/{rest}");

    let own = here(&format!("apis/{GROUP}/{VERSION}"), &format!("brokerclusters/{name}"));
    let mut objects: Vec<(&str, Vec<Value>)> = vec![("brokercluster", collector.object(KIND, &own).await)];
    for (file, api, resource) in LABELLED {
        let path = with_label(&here(api, resource), &format!("app.kubernetes.io/instance={name}"));
        let found = collector.list(resource, &path, |_| true).await;
        objects.push((file, found));
    }
    objects.push((
        "lease",
        collector.object("the Lease", &here("apis/coordination.k8s.io/v1", &format!("leases/{name}"))).await,
    ));
    let events = format!("{}?limit={PAGE_OBJECTS}", here("api/v1", "events"));
    objects.push(("events", collector.list("events", &events, |event| concerns(event, &name)).await));
    let operators = collector.operator(operator_namespace).await;
    objects.push(("operator", operators.clone()));

    // Read the Secrets first, so that their values are redacted from every file.
    let secrets = collector.secrets(&name, &objects).await;
    objects.push(("secrets", secrets));
    let of = |file: &str| objects.iter().find(|(name, _)| *name == file).map(|(_, found)| found.clone());
    let pods: Vec<Value> = of("pods").unwrap_or_default();
    for (file, found) in objects {
        collector.add_objects(&format!("{file}.yaml"), found);
    }
    collector.status(&observed, now);
    for object in &pods {
        let Some(pod) = object["metadata"]["name"].as_str() else { continue };
        collector.log(namespace, pod, &format!("logs/{pod}.log"), false).await;
        collector.log(namespace, pod, &format!("logs/{pod}.previous.log"), true).await;
        let key: Option<&str> = object["metadata"]["labels"][understudy_crds::METRICS_KEY_LABEL].as_str();
        let query: String = key.map(|key| format!("?key={key}")).unwrap_or_default();
        let path = here("api/v1", &format!("pods/{pod}:{HTTP_PORT}/proxy/metrics{query}"));
        match collector.text(&path).await {
            Ok(text) => collector.add(&format!("metrics/{pod}.txt"), &text),
            Err(error) => collector.problem(&format!("the metrics of {pod}"), &error),
        }
    }
    for pod in names(&operators) {
        collector.log(operator_namespace, &pod, &format!("operator/{pod}.log"), false).await;
        collector.log(operator_namespace, &pod, &format!("operator/{pod}.previous.log"), true).await;
    }
    collector.about(now);
    Ok(collector.bundle)
}

impl Collector<'_> {
    async fn text(&self, path: &str) -> anyhow::Result<String> {
        let request = http::Request::get(path).body(Vec::new())?;
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, self.kubernetes.client.request_text(request)).await;
        let answer = answer.map_err(|_| anyhow!("no response within {} s", RESPONSE_TIMEOUT.as_secs()))?;
        answer.map_err(api_error)
    }

    async fn json(&self, path: &str) -> anyhow::Result<Value> {
        serde_json::from_str(&self.text(path).await?).context("the response is not valid JSON")
    }

    async fn object(&mut self, what: &str, path: &str) -> Vec<Value> {
        match self.json(path).await {
            Ok(object) => vec![object],
            Err(error) => {
                self.problem(what, &error);
                Vec::new()
            }
        }
    }

    /// Reads a paginated list and filters it. `path` must already have a query. If a page fails, returns the earlier
    /// pages.
    async fn list(&mut self, what: &str, path: &str, is_wanted: impl Fn(&Value) -> bool) -> Vec<Value> {
        let (mut found, mut read) = (Vec::new(), 0);
        let mut page = path.to_owned();
        for _ in 0..MAX_PAGES {
            let mut list = match self.json(&page).await {
                Ok(list) => list,
                Err(error) if read == 0 => {
                    self.problem(what, &error);
                    return found;
                }
                Err(error) => {
                    self.problem(&format!("{what} after the first {read} in the namespace"), &error);
                    return found;
                }
            };
            let items = items_of(&mut list);
            read += items.len();
            found.extend(items.into_iter().filter(&is_wanted));
            match list["metadata"]["continue"].as_str() {
                Some(token) if !token.is_empty() => {
                    page = format!("{path}&continue={}", utf8_percent_encode(token, QUERY_VALUE));
                }
                _ => return found,
            }
        }
        let error = anyhow!("the limit of {MAX_PAGES} pages was reached");
        self.problem(&format!("{what} after the first {read} in the namespace"), &error);
        found
    }

    async fn operator(&mut self, namespace: &str) -> Vec<Value> {
        let path = with_label(&format!("/api/v1/namespaces/{namespace}/pods"), OPERATOR_LABEL);
        let found = self.list("the operator's pods", &path, |_| true).await;
        if found.is_empty() {
            let error = anyhow!("no pod has the label {OPERATOR_LABEL}; set --operator-namespace");
            self.problem(&format!("the operator in namespace {namespace}"), &error);
        }
        found
    }

    /// Reads the cluster's own and referenced Secrets, and redacts their values from everything added later. The
    /// returned objects still contain their data; [`Self::add_objects`] removes it.
    async fn secrets(&mut self, cluster: &str, objects: &[(&str, Vec<Value>)]) -> Vec<Value> {
        let mut wanted: BTreeSet<String> =
            ["user", "tls", "ca", "client-tls", "client-ca"].map(|what| format!("{cluster}-{what}")).into();
        for (_, found) in objects {
            found.iter().for_each(|object| references(object, &mut wanted));
        }
        let api: Api<Secret> = self.kubernetes.api();
        let (mut secrets, mut values) = (Vec::new(), Vec::new());
        for name in wanted {
            match api.get_opt(&name).await {
                Ok(Some(secret)) => {
                    let data = secret.data.iter().flatten().map(|(key, value)| (key, value.0.clone()));
                    let secret_data = data.filter(|(key, _)| !PUBLIC_KEYS.contains(&key.as_str()));
                    values.extend(secret_data.filter_map(|(_, value)| String::from_utf8(value).ok()));
                    let mut object = serde_json::to_value(&secret).unwrap_or_default();
                    object["kind"] = "Secret".into();
                    secrets.push(object);
                }
                Ok(None) => {}
                Err(error) => self.problem(
                    &format!("Secret {name} (its values are redacted only where they match a pattern)"),
                    &api_error(error),
                ),
            }
        }
        self.redactor = Redactor::with_values(values);
        secrets
    }

    async fn log(&mut self, namespace: &str, pod: &str, file: &str, previous: bool) {
        let path = format!(
            "/api/v1/namespaces/{namespace}/pods/{pod}/log?timestamps=true&previous={previous}&tailLines=20000&limitBytes={MAX_LOG_BYTES}"
        );
        match self.text(&path).await {
            Ok(text) => self.add(file, &text),
            // Most containers have never restarted.
            Err(_) if previous => {}
            Err(error) => self.problem(&format!("the log of {pod}"), &error),
        }
    }

    fn status(&mut self, observed: &ObservedCluster, now: OffsetDateTime) {
        let cluster = format!("{}/{}", self.kubernetes.namespace, observed.name());
        match summarize(&cluster, observed) {
            Ok(summary) => {
                let text = summary.to_text(&View { now, colour: false, failovers: true });
                self.add("status.txt", &text);
            }
            Err(error) => self.problem("the status summary", &error.into()),
        }
    }

    fn about(&mut self, now: OffsetDateTime) {
        let mut text = format!(
            "understudy {}\ncluster {}/{}\ncreated {now}\n\nSecrets are listed by name, type and keys only. Text \
             that looks like a secret is redacted.\n",
            env!("CARGO_PKG_VERSION"),
            self.kubernetes.namespace,
            self.bundle.cluster,
        );
        if !self.bundle.problems.is_empty() {
            text.push_str("\nNot collected:\n");
        }
        for problem in &self.bundle.problems {
            text.push_str(&format!("  {problem}\n"));
        }
        self.add("about.txt", &text);
    }

    fn add_objects(&mut self, file: &str, mut objects: Vec<Value>) {
        let mut text = String::new();
        for object in &mut objects {
            self.redactor.object(object);
            text.push_str("---\n");
            text.push_str(&serde_yaml::to_string(object).unwrap_or_else(|error| format!("# {error}\n")));
        }
        if !text.is_empty() {
            // Fields are already redacted by name and pattern. Applying the patterns to the YAML would mistake keys for
            // secrets.
            self.bundle.files.insert(file.to_owned(), self.redactor.known(&text));
        }
    }

    fn add(&mut self, file: &str, text: &str) {
        let text = self.redactor.text(text);
        self.bundle.files.insert(file.to_owned(), text);
    }

    fn problem(&mut self, what: &str, error: &anyhow::Error) {
        self.bundle.problems.push(self.redactor.text(&format!("{what}: {error:#}")));
    }
}

/// Adds `kind`, which list items omit and redaction depends on.
fn items_of(list: &mut Value) -> Vec<Value> {
    let kind = list["kind"].as_str().and_then(|kind| kind.strip_suffix("List")).map(str::to_owned);
    let items = list["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
    let named = |mut item: Value| {
        if let (Some(kind), true) = (&kind, item["kind"].is_null()) {
            item["kind"] = kind.clone().into();
        }
        item
    };
    items.into_iter().map(named).collect()
}

fn with_label(list_path: &str, label: &str) -> String {
    format!("{list_path}?limit={PAGE_OBJECTS}&labelSelector={}", utf8_percent_encode(label, QUERY_VALUE))
}

/// Whether an Event is about the cluster. Its objects are named NAME, NAME-* or, for volume claims, data-NAME-*.
fn concerns(event: &Value, cluster: &str) -> bool {
    let name = event["involvedObject"]["name"].as_str().unwrap_or_default();
    let name = name.strip_prefix("data-").unwrap_or(name);
    name.strip_prefix(cluster).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
}

fn names(objects: &[Value]) -> Vec<String> {
    objects.iter().filter_map(|object| object["metadata"]["name"].as_str()).map(str::to_owned).collect()
}

/// Collects the names of the Secrets that an object refers to.
fn references(value: &Value, into: &mut BTreeSet<String>) {
    match value {
        Value::Array(values) => values.iter().for_each(|value| references(value, into)),
        Value::Object(fields) => {
            for (field, value) in fields {
                let name = match field.as_str() {
                    "secretName" => value.as_str(),
                    "secretKeyRef" | "secretRef" => value["name"].as_str(),
                    _ => None,
                };
                into.extend(name.map(str::to_owned));
                if field.eq_ignore_ascii_case("imagePullSecrets") {
                    let listed = value.as_array().into_iter().flatten().filter_map(|entry| entry["name"].as_str());
                    into.extend(listed.map(str::to_owned));
                }
                references(value, into);
            }
        }
        _ => {}
    }
}
