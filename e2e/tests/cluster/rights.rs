//! Checks the RBAC permissions of the brokers' and the operator's ServiceAccounts with access reviews: for every
//! resource and verb, in the cluster's namespace and in another, with and without resource names. Exactly the
//! permissions listed here must be granted.
//!
//! The permissions of every user (`system:basic-user`, `system:discovery`) are found with an account that has no
//! bindings.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec, SelfSubjectRulesReview,
    SelfSubjectRulesReviewSpec,
};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, Secret, ServiceAccount};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::discovery::Discovery;
use kube::{Client, ResourceExt};
use serde_json::json;
use understudy_crds::{BrokerCluster, HIBERNATION_ANNOTATION};
use understudy_e2e::{Account, Space, eventually, with_temp_ns};

use crate::{PATIENCE, small};

const VERBS: [&str; 8] = ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"];
/// The number of concurrent access reviews.
const AT_A_TIME: usize = 32;
const ELSEWHERE: &str = "default";
/// A name that none of the cluster's objects has.
const STRANGER: &str = "someone-else";

/// API group, resource, verbs and resource names. An empty list of names allows all.
type Rights = &'static [(&'static str, &'static str, &'static str, &'static [&'static str])];

/// The permissions of the brokers of a one-replica cluster `orders`, in its namespace. RBAC cannot restrict `create` by
/// name.
const BROKER: Rights = &[
    ("coordination.k8s.io", "leases", "get list watch update", &["orders"]),
    ("coordination.k8s.io", "leases", "create", &[]),
    ("discovery.k8s.io", "endpointslices", "get update", &["orders-primary", "orders-primary-2"]),
    ("discovery.k8s.io", "endpointslices/restricted", "create", &[]),
    ("", "pods", "patch", &["orders-0"]),
    ("", "configmaps", "get", &["kube-root-ca.crt"]),
];

/// The permissions of an operator that manages all namespaces.
const OPERATOR: Rights = &[
    ("", "nodes", "list watch", &[]),
    ("understudy.dev", "brokerclusters", "get list watch create patch delete", &[]),
    ("understudy.dev", "brokerclusters/status", "patch", &[]),
    ("understudy.dev", "brokerclusters/finalizers", "update", &[]),
    ("understudy.dev", "brokergroups", "get list watch", &[]),
    ("understudy.dev", "brokergroups/status", "patch", &[]),
    ("understudy.dev", "brokergroups/finalizers", "update", &[]),
    ("understudy.dev", "vhosts", "get list watch patch", &[]),
    ("understudy.dev", "vhosts/status", "patch", &[]),
    ("understudy.dev", "vhosts/finalizers", "update", &[]),
    ("understudy.dev", "topicpermissions", "get list watch patch", &[]),
    ("understudy.dev", "topicpermissions/status", "patch", &[]),
    ("understudy.dev", "topicpermissions/finalizers", "update", &[]),
    ("understudy.dev", "operatorpolicies", "get list watch patch", &[]),
    ("understudy.dev", "operatorpolicies/status", "patch", &[]),
    ("understudy.dev", "operatorpolicies/finalizers", "update", &[]),
    ("understudy.dev", "usagelimits", "get list watch patch", &[]),
    ("understudy.dev", "usagelimits/status", "patch", &[]),
    ("understudy.dev", "usagelimits/finalizers", "update", &[]),
    ("understudy.dev", "shovels", "get list watch patch", &[]),
    ("understudy.dev", "shovels/status", "patch", &[]),
    ("understudy.dev", "shovels/finalizers", "update", &[]),
    ("understudy.dev", "federations", "get list watch patch", &[]),
    ("understudy.dev", "federations/status", "patch", &[]),
    ("understudy.dev", "federations/finalizers", "update", &[]),
    ("understudy.dev", "users", "get list watch patch", &[]),
    ("understudy.dev", "users/status", "patch", &[]),
    ("understudy.dev", "users/finalizers", "update", &[]),
    ("understudy.dev", "permissions", "get list watch patch", &[]),
    ("understudy.dev", "permissions/status", "patch", &[]),
    ("understudy.dev", "permissions/finalizers", "update", &[]),
    ("understudy.dev", "queues", "get list watch patch", &[]),
    ("understudy.dev", "queues/status", "patch", &[]),
    ("understudy.dev", "queues/finalizers", "update", &[]),
    ("understudy.dev", "exchanges", "get list watch patch", &[]),
    ("understudy.dev", "exchanges/status", "patch", &[]),
    ("understudy.dev", "exchanges/finalizers", "update", &[]),
    ("understudy.dev", "bindings", "get list watch patch", &[]),
    ("understudy.dev", "bindings/status", "patch", &[]),
    ("understudy.dev", "bindings/finalizers", "update", &[]),
    ("understudy.dev", "policies", "get list watch patch", &[]),
    ("understudy.dev", "policies/status", "patch", &[]),
    ("understudy.dev", "policies/finalizers", "update", &[]),
    ("apps", "statefulsets", "get list watch create patch delete", &[]),
    ("apps", "deployments", "get list watch create patch delete", &[]),
    ("batch", "cronjobs", "get list watch create patch delete", &[]),
    ("batch", "jobs", "get list watch create delete", &[]),
    ("", "services", "get list watch create patch delete", &[]),
    ("", "serviceaccounts", "get list watch create patch delete", &[]),
    ("", "secrets", "get list watch create patch delete", &[]),
    ("", "pods", "list watch delete patch", &[]),
    ("", "configmaps", "get list watch create patch delete", &[]),
    ("", "persistentvolumeclaims", "get list watch create patch delete", &[]),
    ("", "events", "list", &[]),
    ("events.k8s.io", "events", "create patch", &[]),
    ("policy", "poddisruptionbudgets", "get list watch create patch delete", &[]),
    ("networking.k8s.io", "networkpolicies", "get list watch create patch delete", &[]),
    ("cert-manager.io", "certificates", "get create patch delete", &[]),
    ("monitoring.coreos.com", "podmonitors", "get create patch delete", &[]),
    ("rbac.authorization.k8s.io", "roles", "get list watch create patch delete", &[]),
    ("rbac.authorization.k8s.io", "rolebindings", "get list watch create patch delete", &[]),
    ("coordination.k8s.io", "leases", "get list watch create update delete", &[]),
    ("discovery.k8s.io", "endpointslices", "get list watch create update delete", &[]),
    ("discovery.k8s.io", "endpointslices/restricted", "create", &[]),
];

/// One access review. An empty `name` means no particular object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Question {
    namespace: String,
    group: String,
    resource: String,
    verb: &'static str,
    name: &'static str,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn service_accounts_have_exactly_the_listed_permissions() {
    with_temp_ns("rights", |space| async move {
        let (broker, nobody) = accounts(&space).await?;
        let (broker, nobody) = (broker.client(&space.client).await?, nobody.client(&space.client).await?);
        let operator = Account::operator().client(&space.client).await?;
        let resources = resources(&space.client).await?;
        let places = [space.namespace.as_str(), ELSEWHERE];

        let names = ["", STRANGER, "orders", "orders-primary", "orders-0", "orders-1", "kube-root-ca.crt"];
        let asked = questions(&resources, &places, &names);
        let listed = |question: &Question| question.namespace == space.namespace && allows(BROKER, question);
        let answered = differences(&broker, &nobody, &asked, listed).await.context("brokers")?;
        println!("brokers: {answered} questions about {} resources, {} allowed", resources.len(), {
            asked.iter().filter(|question| listed(question)).count()
        });

        let asked = questions(&resources, &places, &["", STRANGER]);
        let listed = |question: &Question| allows(OPERATOR, question);
        let answered = differences(&operator, &nobody, &asked, listed).await.context("the operator")?;
        println!("the operator: {answered} questions, {} allowed", asked.iter().filter(|q| listed(q)).count());

        // Rules reviews also cover what discovery omits: other verbs (`escalate`, `impersonate`), non-resource paths
        // and wildcards.
        let rules = async |client: &Client, place: &str| rules(client, place).await;
        for (who, client, place, rights) in [
            ("brokers", &broker, places[0], BROKER),
            ("brokers elsewhere", &broker, ELSEWHERE, &[] as Rights),
            ("the operator", &operator, ELSEWHERE, OPERATOR),
        ] {
            let everybodys = rules(&nobody, place).await?;
            let own: BTreeSet<String> = rules(client, place).await?.difference(&everybodys).cloned().collect();
            let listed = written(rights);
            let (more, less): (Vec<_>, Vec<_>) = (own.difference(&listed).collect(), listed.difference(&own).collect());
            ensure!(more.is_empty() && less.is_empty(), "{who}: not listed: {more:?}; listed, and not given: {less:?}");
        }
        calls_are_refused(&space, &broker).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn the_built_in_roles_cover_our_resources() {
    with_temp_ns("user-roles", |space| async move {
        let namespace = space.namespace.clone();
        let accounts: Api<ServiceAccount> = Api::namespaced(space.client.clone(), &namespace);
        let bindings: Api<RoleBinding> = Api::namespaced(space.client.clone(), &namespace);
        let mut resources = resources(&space.client).await?;
        resources.retain(|(group, _)| group == "understudy.dev");
        let asked = questions(&resources, &[&namespace, ELSEWHERE], &[""]);
        for role in ["view", "edit", "admin"] {
            let account = json!({ "metadata": { "name": role } });
            accounts.create(&PostParams::default(), &serde_json::from_value(account)?).await?;
            let binding = json!({
                "metadata": { "name": role },
                "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role },
                "subjects": [{ "kind": "ServiceAccount", "name": role, "namespace": namespace }],
            });
            bindings.create(&PostParams::default(), &serde_json::from_value(binding)?).await?;
            let client = Account { namespace: namespace.clone(), name: role.into() }.client(&space.client).await?;
            // The authorizer learns of the binding through a watch.
            eventually("the binding to take effect", PATIENCE, async || {
                Ok(Api::<Pod>::namespaced(client.clone(), &namespace).list(&ListParams::default()).await.map(drop)?)
            })
            .await?;
            for question in &asked {
                let expected = question.namespace == namespace && is_for_users(role, question);
                ensure!(ask(&client, question).await? == expected, "{role}: expected {expected} for {question:?}");
            }
        }
        Ok(())
    })
    .await;
}

/// The roles `edit` and `admin` can obtain the brokers' token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn the_brokers_account_directs_the_service_only_to_its_own_pods() {
    const LISTED: &str = "understudy.dev/replica-addresses";
    const FOREIGN: &str = "192.0.2.9";
    with_temp_ns("own-endpoints", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let broker = Account { namespace: space.namespace.clone(), name: format!("{}-broker", cluster.name) };
        let slices: Api<EndpointSlice> = Api::namespaced(broker.client(&space.client).await?, &space.namespace);
        let write = async |change: &(dyn Fn(&mut EndpointSlice) + Sync)| {
            let mut slice = slices.get("orders-primary").await?;
            change(&mut slice);
            slices.replace("orders-primary", &PostParams { dry_run: true, ..PostParams::default() }, &slice).await
        };
        for name in ["orders-0", "orders-1", "orders-2"] {
            let ip = cluster.read::<Pod>(name).await?.status.and_then(|it| it.pod_ip).context("no address")?;
            eventually("the operator to list the pod", PATIENCE, async || {
                write(&|slice| slice.endpoints[0].addresses = vec![ip.clone()]).await.context(name)
            })
            .await?;
        }
        for (what, outcome) in [
            ("write a foreign address", write(&|slice| slice.endpoints[0].addresses = vec![FOREIGN.into()]).await),
            ("add one", write(&|slice| slice.endpoints[0].addresses.push(FOREIGN.into())).await),
            ("list one", write(&|slice| drop(slice.annotations_mut().insert(LISTED.into(), FOREIGN.into()))).await),
            ("hide the slice from the policy", write(&|slice| slice.labels_mut().clear()).await),
        ] {
            let is_refused = matches!(&outcome, Err(kube::Error::Api(status)) if status.message.contains(LISTED));
            ensure!(is_refused, "a broker may {what}: {outcome:?}");
        }
        let hibernate = Patch::Merge(json!({ "metadata": { "annotations": { HIBERNATION_ANNOTATION: "on" } } }));
        cluster.api::<BrokerCluster>().patch(&cluster.name, &PatchParams::default(), &hibernate).await?;
        eventually("the addresses of deleted pods to be removed", PATIENCE, async || {
            let slice = slices.get("orders-primary").await?;
            ensure!(slice.endpoints.is_empty() && slice.annotations()[LISTED].is_empty(), "{slice:?}");
            Ok(())
        })
        .await
    })
    .await;
}

fn is_for_users(role: &str, question: &Question) -> bool {
    match (question.resource.split_once('/').map(|(_, sub)| sub), question.verb) {
        (None, "get" | "list" | "watch") | (Some("status" | "scale"), "get") => true,
        (None, "create") if question.resource.starts_with("broker") => false,
        (None, _) | (Some("scale"), "update" | "patch") => role != "view",
        _ => false,
    }
}

/// Creates a cluster. Returns its brokers' account, and an account without permissions.
async fn accounts(space: &Space) -> Result<(Account, Account)> {
    let mut spec = small();
    spec["replicas"] = json!(1);
    let cluster = space.create_cluster(spec).await?;
    let name = format!("{}-broker", cluster.name);
    eventually("the brokers' rights", PATIENCE, async || {
        cluster.read::<RoleBinding>(&name).await?;
        cluster.read::<Lease>(&cluster.name).await.map(drop)
    })
    .await?;
    let accounts: Api<ServiceAccount> = cluster.api();
    let nobody = serde_json::from_value(json!({ "metadata": { "name": "nobody" } }))?;
    accounts.create(&PostParams::default(), &nobody).await?;
    let account = |name: String| Account { namespace: space.namespace.clone(), name };
    Ok((account(name), account("nobody".into())))
}

/// Group and name of each resource and subresource that the API server knows, and of those that the operator would ask for.
async fn resources(client: &Client) -> Result<BTreeSet<(String, String)>> {
    let discovery = Discovery::new(client.clone()).run().await?;
    let mut resources = BTreeSet::new();
    for group in discovery.groups() {
        for version in group.versions() {
            for (resource, capabilities) in group.versioned_resources(version) {
                let subresources = capabilities.subresources.iter().map(|(sub, _)| {
                    let sub = sub.plural.rsplit('/').next().unwrap_or(&sub.plural).to_owned();
                    (resource.group.clone(), format!("{}/{sub}", resource.plural))
                });
                resources.extend(subresources);
                resources.insert((resource.group.clone(), resource.plural));
            }
        }
    }
    ensure!(resources.len() > 60, "the API server knows only {resources:?}");
    resources.extend(OPERATOR.iter().map(|(group, resource, ..)| ((*group).to_owned(), (*resource).to_owned())));
    Ok(resources)
}

fn questions(resources: &BTreeSet<(String, String)>, places: &[&str], names: &[&'static str]) -> BTreeSet<Question> {
    let mut questions = BTreeSet::new();
    for (group, resource) in resources {
        for verb in VERBS {
            for name in names {
                questions.extend(places.iter().map(|place| Question {
                    namespace: (*place).to_owned(),
                    group: group.clone(),
                    resource: resource.clone(),
                    verb,
                    name,
                }));
            }
        }
    }
    questions
}

fn allows(rights: Rights, question: &Question) -> bool {
    rights.iter().any(|(group, resource, verbs, names)| {
        *group == question.group
            && *resource == question.resource
            && verbs.split(' ').any(|verb| verb == question.verb)
            && (names.is_empty() || names.contains(&question.name))
    })
}

/// Checks every access review against `listed`, and returns the number of reviews.
async fn differences(
    client: &Client,
    nobody: &Client,
    questions: &BTreeSet<Question>,
    listed: impl Fn(&Question) -> bool,
) -> Result<usize> {
    let answers = futures::stream::iter(questions.iter().cloned().map(|question| async move {
        let is_allowed = ask(client, &question).await?;
        anyhow::Ok((question, is_allowed))
    }));
    let answers: Vec<(Question, bool)> = answers.buffer_unordered(AT_A_TIME).try_collect().await?;
    let (mut more, mut less) = (Vec::new(), Vec::new());
    for (question, is_allowed) in &answers {
        match (is_allowed, listed(question)) {
            (true, false) if !ask(nobody, question).await? => more.push(question),
            (false, true) => less.push(question),
            _ => {}
        }
    }
    ensure!(more.is_empty(), "{} allowed and not listed, as {:?}", more.len(), &more[..more.len().min(5)]);
    ensure!(less.is_empty(), "{} listed and not allowed, as {:?}", less.len(), &less[..less.len().min(5)]);
    Ok(answers.len())
}

async fn ask(client: &Client, question: &Question) -> Result<bool> {
    let (resource, sub) = match question.resource.split_once('/') {
        Some((resource, sub)) => (resource, Some(sub.to_owned())),
        None => (question.resource.as_str(), None),
    };
    let attributes = ResourceAttributes {
        namespace: Some(question.namespace.clone()),
        group: Some(question.group.clone()),
        resource: Some(resource.to_owned()),
        subresource: sub,
        verb: Some(question.verb.to_owned()),
        name: Some(question.name.to_owned()).filter(|name| !name.is_empty()),
        ..ResourceAttributes::default()
    };
    let spec = SelfSubjectAccessReviewSpec { resource_attributes: Some(attributes), ..Default::default() };
    let review = SelfSubjectAccessReview { spec, ..SelfSubjectAccessReview::default() };
    let answer = Api::all(client.clone()).create(&PostParams::default(), &review).await?;
    Ok(answer.status.context("no answer")?.allowed)
}

/// The permissions in a namespace as the API server lists them, with one line per verb and resource or path.
async fn rules(client: &Client, namespace: &str) -> Result<BTreeSet<String>> {
    let spec = SelfSubjectRulesReviewSpec { namespace: Some(namespace.to_owned()) };
    let review = SelfSubjectRulesReview { spec, ..SelfSubjectRulesReview::default() };
    let answer: SelfSubjectRulesReview = Api::all(client.clone()).create(&PostParams::default(), &review).await?;
    let status = answer.status.context("no answer")?;
    let mut rules = BTreeSet::new();
    for rule in status.resource_rules {
        for group in rule.api_groups.iter().flatten() {
            for resource in rule.resources.iter().flatten() {
                rules.extend(rule.verbs.iter().map(|verb| line(group, resource, verb, rule.resource_names.as_deref())));
            }
        }
    }
    for rule in status.non_resource_rules {
        for path in rule.non_resource_urls.iter().flatten() {
            rules.extend(rule.verbs.iter().map(|verb| format!("{verb} {path}")));
        }
    }
    Ok(rules)
}

fn line(group: &str, resource: &str, verb: &str, names: Option<&[String]>) -> String {
    let mut names = names.unwrap_or_default().to_vec();
    names.sort();
    format!("{verb} {resource}.{group} {}", names.join(","))
}

fn written(rights: Rights) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for (group, resource, verbs, names) in rights {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        lines.extend(verbs.split(' ').map(|verb| line(group, resource, verb, Some(&names))));
    }
    lines
}

/// Checks with real requests that the API server enforces these permissions.
async fn calls_are_refused(space: &Space, broker: &Client) -> Result<()> {
    let here = space.namespace.as_str();
    let (secrets, pods): (Api<Secret>, Api<Pod>) =
        (Api::namespaced(broker.clone(), here), Api::namespaced(broker.clone(), here));
    let (leases, elsewhere): (Api<Lease>, Api<Lease>) =
        (Api::namespaced(broker.clone(), here), Api::namespaced(broker.clone(), ELSEWHERE));
    let slices: Api<EndpointSlice> = Api::namespaced(broker.clone(), here);
    let dry = PatchParams { dry_run: true, ..PatchParams::default() };
    let label = Patch::Merge(json!({ "metadata": { "labels": { "understudy.dev/role": "primary" } } }));
    let pod: Pod = serde_json::from_value(json!({
        "metadata": { "name": "another" }, "spec": { "containers": [{ "name": "a", "image": "a" }] },
    }))?;
    let tried = [
        ("read its users' Secret", secrets.get("orders-user").await.map(drop)),
        ("read its certificates", secrets.get("orders-tls").await.map(drop)),
        ("list Secrets", secrets.list(&ListParams::default()).await.map(drop)),
        ("read another cluster's Lease", leases.get("payments").await.map(drop)),
        ("list all Leases", leases.list(&ListParams::default()).await.map(drop)),
        ("delete its own Lease", leases.delete("orders", &DeleteParams::default()).await.map(drop)),
        ("patch its own Lease", leases.patch("orders", &dry, &label).await.map(drop)),
        ("read a Lease elsewhere", elsewhere.get("orders").await.map(drop)),
        ("delete its own slice", slices.delete("orders-primary", &DeleteParams::default()).await.map(drop)),
        ("read another slice", slices.get("payments-primary").await.map(drop)),
        ("make a pod", pods.create(&PostParams::default(), &pod).await.map(drop)),
        ("delete its own pod", pods.delete("orders-0", &DeleteParams::default()).await.map(drop)),
        ("label another pod", pods.patch("orders-1", &dry, &label).await.map(drop)),
        ("read its own pod", pods.get("orders-0").await.map(drop)),
    ];
    for (what, outcome) in tried {
        let is_refused = matches!(&outcome, Err(kube::Error::Api(status)) if status.code == 403);
        ensure!(is_refused, "a broker may {what}: {outcome:?}");
    }
    // The requests that a broker needs are allowed.
    let lease = leases.get("orders").await?;
    let unchanged = PostParams { dry_run: true, ..PostParams::default() };
    leases.replace("orders", &unchanged, &lease).await?;
    ensure!(!lease.name_any().is_empty() && !slices.get("orders-primary").await?.name_any().is_empty(), "unnamed");
    pods.patch("orders-0", &dry, &label).await.map(drop).context("its own pod's label")
}
