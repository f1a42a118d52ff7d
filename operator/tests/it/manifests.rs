//! Kustomize, `install.yaml` and the Helm chart render the same objects, with only fields that Kubernetes knows.
//!
//! Tests that need kustomize and helm are ignored unless `make manifests-check` runs them, with their paths in `KUSTOMIZE`
//! and `HELM`. `UPDATE_EXPECT=1` regenerates the files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use expect_test::{expect, expect_file};
use k8s_openapi::api::admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Namespace, Service, ServiceAccount};
use k8s_openapi::api::flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const NAMESPACE: &str = "understudy-system";
const KEEP: &str = "helm.sh/resource-policy";
/// Every value of the chart that changes what is rendered.
const EVERY_VALUE: &str = r#"
namespaced: true
replicas: 3
image: {repository: registry.example/operator, tag: "1", pullPolicy: Always}
brokerImage: registry.example/broker:1
imagePullSecrets: [{name: registry}]
resources: {requests: {cpu: 1m}}
priorityClassName: system-cluster-critical
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: dedicated, operator: Exists}]
affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}}
topologySpreadConstraints: [{topologyKey: rack, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}]
flowSchema: {enabled: true, namespaces: [shop]}
podLabels: {team: platform}
podAnnotations: {note: seen}
serviceAccount: {annotations: {note: seen}}
env: [{name: RUST_LOG, value: debug}]
"#;

/// The Helm values that correspond to the overlay in docs/install.md.
const OWN_IMAGES: &str = "image.repository=registry.example/understudy/operator,image.tag=0.4.0,\
                          brokerImage=registry.example/understudy/broker:0.4.0";
/// The API server's limit for all annotations of an object. Client-side apply stores the object in one.
const ANNOTATION_BYTES: usize = 256 * 1024;

/// By kind and name.
type Objects = BTreeMap<(String, String), Value>;

fn manifests() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../manifests")
}

fn objects(text: &str) -> Objects {
    let documents = serde_yaml::Deserializer::from_str(text).map(|document| Value::deserialize(document).unwrap());
    let named = documents.filter(|document| !document.is_null()).map(|object| {
        let text = |pointer| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
        ((text("/kind"), text("/metadata/name")), object)
    });
    let list: Vec<_> = named.collect();
    let count = list.len();
    let objects: Objects = list.into_iter().collect();
    assert_eq!(objects.len(), count, "an object stands there twice");
    objects
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn tool(variable: &str) -> Command {
    let program =
        std::env::var(variable).unwrap_or_else(|_| panic!("{variable} is not set: use `make manifests-check`"));
    Command::new(program)
}

fn kustomized(folder: &str) -> String {
    output(tool("KUSTOMIZE").arg("build").arg("--load-restrictor=LoadRestrictionsNone").arg(manifests().join(folder)))
}

fn chart() -> PathBuf {
    manifests().join("helm/understudy-operator")
}

fn templated(arguments: &[&str]) -> Objects {
    rendered(&chart(), arguments)
}

fn rendered(chart: &Path, arguments: &[&str]) -> Objects {
    let mut helm = tool("HELM");
    helm.args(["template", "any", "--namespace", NAMESPACE, "--kube-version", "1.34.0"]).arg(chart).args(arguments);
    let mut objects = objects(&output(&mut helm));
    for object in objects.values_mut() {
        assert_eq!(object.pointer("/metadata/namespace").is_some(), is_namespaced(object), "{object}");
    }
    for crd in objects.values_mut().filter(|object| object["kind"] == "CustomResourceDefinition") {
        let annotations = crd["metadata"].as_object_mut().unwrap().remove("annotations").unwrap();
        assert_eq!(annotations, json!({KEEP: "keep"}), "the CRD stays when the chart goes");
    }
    objects
}

fn is_namespaced(object: &Value) -> bool {
    let kind = object["kind"].as_str().unwrap();
    let cluster_scoped = [
        "Namespace",
        "CustomResourceDefinition",
        "ClusterRole",
        "ClusterRoleBinding",
        "FlowSchema",
        "PriorityLevelConfiguration",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionPolicyBinding",
    ];
    !cluster_scoped.contains(&kind)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(manifests().join(path)).unwrap()
}

fn names<'a>(objects: &'a Objects, kind: &str) -> Vec<&'a str> {
    objects.keys().filter(|key| key.0 == kind).map(|key| key.1.as_str()).collect()
}

fn operator_pod(objects: &Objects) -> &Value {
    &objects[&("Deployment".to_owned(), "understudy-operator".to_owned())]["spec"]["template"]["spec"]
}

/// The operator's image and its pull policy.
fn image(objects: &Objects) -> [&str; 2] {
    ["image", "imagePullPolicy"].map(|field| operator_pod(objects)["containers"][0][field].as_str().unwrap())
}

/// Builds the overlay in docs/install.md that contains `marker`, on the given base.
fn documented_overlay(marker: &str, base: &str) -> Objects {
    let page = read("../docs/install.md");
    let mut blocks = page.split("```yaml\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    let overlay = blocks.find(|block| block.contains(marker)).unwrap();
    let directory = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(manifests().join(".."), directory.path().join("understudy")).unwrap();
    let folder = directory.path().join("overlay");
    std::fs::create_dir(&folder).unwrap();
    let overlay = overlay.replace("manifests/base", &format!("manifests/{base}"));
    std::fs::write(folder.join("kustomization.yaml"), overlay).unwrap();
    objects(&output(tool("KUSTOMIZE").arg("build").arg(folder)))
}

fn assert_same(mut kustomize: Objects, helm: &Objects) {
    // With Helm, the namespace comes from --create-namespace and not from a template.
    kustomize.remove(&("Namespace".into(), NAMESPACE.into())).expect("kustomize makes the namespace");
    assert_eq!(kustomize.keys().collect::<Vec<_>>(), helm.keys().collect::<Vec<_>>());
    for (key, object) in &mut kustomize {
        // Kustomize gives a namespace to kinds that it does not know. The API server discards it.
        if key.0.starts_with("ValidatingAdmissionPolicy") {
            object["metadata"].as_object_mut().unwrap().remove("namespace");
        }
        assert_eq!(object, &helm[key], "{key:?}: kustomize left, helm right");
    }
}

/// The chart needs copies, because it cannot read files outside its directory.
#[test]
fn the_chart_has_the_crd_and_the_rules() {
    for source in [
        "../crds/yaml/brokercluster.yaml",
        "../crds/yaml/brokergroup.yaml",
        "../crds/yaml/topology.yaml",
        "base/endpoint-policy.yaml",
        "base/user-roles.yaml",
        "flow-control/flow-schema.yaml",
    ] {
        expect_file![chart().join("files").join(Path::new(source).file_name().unwrap())].assert_eq(&read(source));
    }
    let access = objects(&read("base/access.yaml"));
    let role = &access[&("ClusterRole".to_owned(), "understudy-operator".to_owned())];
    let rules = serde_yaml::to_string(&role["rules"]).unwrap();
    let text = format!("# Generated from manifests/base/access.yaml by `make generate`; do not edit.\n{rules}");
    expect_file![chart().join("files/rules.yaml")].assert_eq(&text);
}

#[test]
#[ignore = "needs kustomize"]
fn the_one_file_is_what_kustomize_makes() {
    let text = format!(
        "# Installs the CRDs and the operator on nodes that already have the images. For a registry, use `make push`.\n# Generated from manifests/preloaded by `make manifests`; do not edit.\n{}",
        kustomized("preloaded")
    );
    expect_file![manifests().join("install.yaml")].assert_eq(&text);
}

#[test]
#[ignore = "needs kustomize and helm"]
fn kustomize_and_helm_render_the_same() {
    assert_same(objects(&kustomized("preloaded")), &templated(&[]));
    assert_same(documented_overlay("components:", "namespaced"), &templated(&["--set", "namespaced=true"]));
    assert_same(documented_overlay("images:", "base"), &templated(&["--set", OWN_IMAGES]));
    let namespaced = templated(&["--set", OWN_IMAGES, "--set", "namespaced=true"]);
    assert_same(documented_overlay("images:", "namespaced"), &namespaced);
}

/// A stranger who could serve the image would get access to all Secrets.
#[test]
#[ignore = "needs kustomize and helm"]
fn only_an_image_that_the_user_names_is_pulled() {
    for objects in [objects(&read("install.yaml")), templated(&[])] {
        assert_eq!(image(&objects), ["understudy.invalid/operator:dev", "Never"]);
    }
    assert_eq!(image(&templated(&["--set-string", "image.tag=2"])), ["understudy.invalid/operator:2", "Never"]);
    for base in ["base", "namespaced"] {
        // Overlays rely on the pull policy.
        assert_eq!(image(&objects(&kustomized(base))), ["understudy.invalid/operator:dev", "IfNotPresent"]);
        let overlaid = documented_overlay("images:", base);
        assert_eq!(image(&overlaid), ["registry.example/understudy/operator:0.4.0", "IfNotPresent"]);
    }
    assert_eq!(image(&templated(&["--set", "image.repository=understudy/operator"]))[1], "Never");
    let repository_only = templated(&["--set", "image.repository=registry.example/operator"]);
    assert_eq!(image(&repository_only), ["registry.example/operator:dev", "IfNotPresent"]);
}

/// A name without a host means Docker Hub, and anyone may register a domain that the project does not own.
#[test]
fn no_manifest_names_an_image_or_a_link_that_a_stranger_could_serve() {
    let examples = std::fs::read_dir(manifests().join("examples")).unwrap().map(|entry| entry.unwrap().path());
    let others = ["install.yaml", "base/operator.yaml", "compose/compose.yaml", "monitoring/rules.yaml"];
    let others = others.into_iter().chain(["helm/understudy-operator/values.yaml"]).map(|it| manifests().join(it));
    let mut names = 0;
    for path in examples.chain(others) {
        for line in std::fs::read_to_string(&path).unwrap().lines() {
            let Some((key, value)) = line.trim().split_once(": ") else { continue };
            if ["image", "brokerImage", "repository", "runbook_url"].contains(&key) || value.ends_with(":dev") {
                let host = value.trim_start_matches("https://").split('/').next().unwrap();
                assert!(
                    key.starts_with('#') || value == "\"\"" || host == "understudy.invalid",
                    "{}: {line}",
                    path.display()
                );
                names += 1;
            }
        }
    }
    assert!(names > 40, "{names} names");
}

#[test]
fn the_operator_accepts_any_user_id_and_spreads_over_nodes_and_zones() {
    let objects = objects(&read("install.yaml"));
    let pod = operator_pod(&objects);
    assert_eq!(pod["securityContext"], json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}}));
    assert!(!pod["containers"].to_string().contains("runAs"));
    let required = &pod["topologySpreadConstraints"][0];
    assert_eq!(required["topologyKey"], "kubernetes.io/hostname");
    assert_eq!(required["whenUnsatisfiable"], "DoNotSchedule");
    assert_eq!(required["nodeTaintsPolicy"], "Honor", "a lost node must not keep the second pod pending");
    let preferred = &pod["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"];
    assert_eq!(preferred[1]["podAffinityTerm"]["topologyKey"], "topology.kubernetes.io/zone");
}

#[test]
fn every_object_fits_client_side_apply() {
    let objects = objects(&read("install.yaml"));
    assert_eq!(names(&objects, "CustomResourceDefinition").len(), 14);
    for (key, object) in objects {
        // kubectl escapes these three characters as `\\u003c` and so on.
        let text = object.to_string();
        let bytes = text.len() + 5 * text.matches(['<', '>', '&']).count();
        assert!(bytes < ANNOTATION_BYTES - 1024, "{key:?} has {bytes} bytes: shorten its descriptions");
    }
}

#[test]
#[ignore = "needs helm"]
fn the_chart_can_leave_out_cluster_scoped_objects() {
    let without_topology = templated(&["--set", "crd.topology=false"]);
    assert_eq!(
        names(&without_topology, "CustomResourceDefinition"),
        ["brokerclusters.understudy.dev", "brokergroups.understudy.dev"]
    );
    assert_eq!(names(&templated(&["--set", "userRoles.enabled=false"]), "ClusterRole"), ["understudy-operator"]);
    let without_crds = templated(&["--set", "crd.install=false"]);
    assert!(names(&without_crds, "CustomResourceDefinition").is_empty());
    assert_eq!(
        names(&without_crds, "ClusterRole"),
        ["understudy-create-clusters", "understudy-edit", "understudy-operator", "understudy-view"]
    );
    let for_tenant = templated(&["--set", "crd.install=false,namespaced=true"]);
    assert_eq!(names(&for_tenant, "Role"), ["understudy-operator"]);
    assert!(for_tenant.values().all(is_namespaced));
}

/// The built-in role `admin` lacks some of the operator's rights, and so cannot create its Role.
#[test]
#[ignore = "needs helm"]
fn an_administrator_can_create_the_role_for_a_tenants_release() {
    let tenant = "crd.install=false,namespaced=true";
    let mut objects = templated(&["--set", tenant, "--set", "rbac.create=false"]);
    let by_administrator = templated(&["--set", tenant, "--show-only", "templates/access.yaml"]);
    assert_eq!(Vec::from_iter(by_administrator.keys().map(|key| key.0.as_str())), ["Role", "RoleBinding"]);
    assert!(by_administrator.keys().all(|key| !objects.contains_key(key)));
    objects.extend(by_administrator);
    assert_eq!(objects, templated(&["--set", tenant]));
}

#[test]
#[ignore = "needs helm"]
fn the_packaged_chart_names_its_images_and_works_as_a_dependency() {
    let parent = tempfile::tempdir().unwrap();
    let charts = parent.path().join("charts");
    std::fs::create_dir(&charts).unwrap();
    let mut package = Command::new(manifests().join("../tools/package-chart"));
    let archive = output(package.args(["registry.example/understudy", "0.4.0"]).arg(&charts));
    let expected = templated(&["--set", OWN_IMAGES]);
    assert_eq!(rendered(Path::new(archive.trim()), &[]), expected);

    let dependency = json!({"name": "understudy-operator", "version": "*", "condition": "understudy-operator.enabled"});
    let metadata = json!({"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": [dependency]});
    std::fs::write(parent.path().join("Chart.yaml"), metadata.to_string()).unwrap();
    assert_eq!(rendered(parent.path(), &["--set", "understudy-operator.enabled=true"]), expected);
}

/// `helm upgrade --reuse-values` passes only the values that the earlier chart had.
#[test]
#[ignore = "needs helm"]
fn the_chart_renders_without_the_values_added_since_the_release() {
    let removed = "crd.topology=null,rbac=null,userRoles=null,flowSchema=null,topologySpreadConstraints=null";
    assert_eq!(templated(&["--set", removed]), templated(&[]));
}

#[test]
#[ignore = "needs kustomize and helm"]
fn the_flow_schema_is_opt_in_and_the_same_in_both() {
    let mut expected = templated(&[]);
    assert!(names(&expected, "FlowSchema").is_empty());
    expected.extend(objects(&kustomized("flow-control")));
    assert_eq!(templated(&["--set", "flowSchema.enabled=true"]), expected);
    let narrowed = templated(&["--set", "flowSchema.enabled=true,flowSchema.namespaces={shop,bank}"]);
    let schema = &narrowed[&("FlowSchema".to_owned(), "understudy-failover".to_owned())];
    assert_eq!(schema["spec"]["rules"][0]["resourceRules"][0]["namespaces"], json!(["shop", "bank"]));
}

#[test]
fn the_dockerfile_has_the_pinned_rust_version() {
    let toolchain = read("../rust-toolchain.toml");
    let version = toolchain.lines().find_map(|line| line.strip_prefix("channel = ")).unwrap().trim_matches('"');
    assert!(read("../Dockerfile").contains(&format!("RUST_IMAGE=docker.io/library/rust:{version}-")));
}

#[test]
#[ignore = "needs kustomize and helm"]
fn kustomize_and_helm_render_an_identical_service_monitor() {
    let helm = templated(&["--set", "metrics.serviceMonitor.enabled=true"]);
    let key = ("ServiceMonitor".to_owned(), "understudy-operator".to_owned());
    let mut of_chart = helm[&key].clone();
    of_chart["metadata"].as_object_mut().unwrap().remove("namespace");
    assert_eq!(
        objects(&std::fs::read_to_string(manifests().join("monitoring/operator.yaml")).unwrap())[&key],
        of_chart
    );
}

/// An operator that manages only its own namespace needs no access to the rest of the Kubernetes cluster.
#[test]
#[ignore = "needs kustomize"]
fn the_namespaced_operator_has_no_cluster_wide_permissions() {
    let objects = objects(&kustomized("namespaced"));
    assert_eq!(names(&objects, "ClusterRole"), ["understudy-create-clusters", "understudy-edit", "understudy-view"]);
    assert!(names(&objects, "ClusterRoleBinding").is_empty());
    let role = &objects[&("Role".to_owned(), "understudy-operator".to_owned())];
    assert!(!role.to_string().contains("nodes"), "{role}");
    assert!(role["rules"].as_array().unwrap().len() > 10);
}

#[test]
#[ignore = "needs helm"]
fn every_value_of_the_chart_has_its_effect_and_others_are_refused() {
    let file = std::env::temp_dir().join(format!("understudy-values-{}.yaml", std::process::id()));
    std::fs::write(&file, EVERY_VALUE).unwrap();
    let rendered = templated(&["--values", file.to_str().unwrap()]);
    std::fs::remove_file(&file).unwrap();
    rendered.values().for_each(assert_known);
    let deployment = &rendered[&("Deployment".to_owned(), "understudy-operator".to_owned())];
    let pod = &deployment["spec"]["template"];
    assert_eq!(pod["spec"]["topologySpreadConstraints"][0]["topologyKey"], "rack");
    let picked = json!({
        "replicas": deployment["spec"]["replicas"],
        "image": pod["spec"]["containers"][0]["image"],
        "pull": pod["spec"]["containers"][0]["imagePullPolicy"],
        "env": pod["spec"]["containers"][0]["env"].as_array().unwrap().iter().map(|v| &v["name"]).collect::<Vec<_>>(),
        "resources": pod["spec"]["containers"][0]["resources"],
        "secrets": pod["spec"]["imagePullSecrets"],
        "priority": pod["spec"]["priorityClassName"],
        "nodes": pod["spec"]["nodeSelector"],
        "tolerations": pod["spec"]["tolerations"].as_array().unwrap().len(),
        "affinity": pod["spec"]["affinity"].as_object().unwrap().keys().collect::<Vec<_>>(),
        "metadata": pod["metadata"],
    });
    expect![[r#"{"affinity":["nodeAffinity"],"env":["UNDERSTUDY_BROKER_IMAGE","POD_NAME","POD_NAMESPACE","UNDERSTUDY_NAMESPACE","RUST_LOG"],"image":"registry.example/operator:1","metadata":{"annotations":{"note":"seen"},"labels":{"app.kubernetes.io/name":"understudy-operator","team":"platform"}},"nodes":{"kubernetes.io/os":"linux"},"priority":"system-cluster-critical","pull":"Always","replicas":3,"resources":{"limits":{"cpu":"1","memory":"256Mi"},"requests":{"cpu":"1m","memory":"64Mi"}},"secrets":[{"name":"registry"}],"tolerations":3}"#]]
        .assert_eq(&picked.to_string());
    for wrong in [
        "replica=1",
        "image.pullPolicy=Sometimes",
        "replicas=-1",
        "namespaced=perhaps",
        "crd.topology=perhaps",
        "flowSchema.namespaces={Shop}",
        "userRoles.enable=false",
    ] {
        let mut helm = tool("HELM");
        helm.args(["template", "any", "--set", wrong]).arg(chart());
        let refused = helm.output().unwrap();
        assert!(!refused.status.success(), "{wrong} is taken");
    }
    output(tool("HELM").args(["lint", "--strict", "--quiet"]).arg(chart()));
}

#[test]
fn the_one_file_has_only_fields_that_kubernetes_knows() {
    let objects = objects(&std::fs::read_to_string(manifests().join("install.yaml")).unwrap());
    assert!(objects.len() >= 8);
    objects.values().for_each(assert_known);
}

/// There are no Rust types for the Prometheus operator's kinds here, so the test lists the fields in use. promtool
/// checks the rules.
#[test]
#[ignore = "needs kustomize"]
fn prometheus_operator_objects_have_the_expected_fields() {
    let objects = objects(&kustomized("monitoring"));
    let fields = |kind: &str, name: &str, pointer: &str| -> Vec<String> {
        let object = &objects[&(kind.to_owned(), name.to_owned())];
        assert_eq!(object["apiVersion"], "monitoring.coreos.com/v1");
        assert_eq!(object["metadata"]["namespace"], NAMESPACE);
        object.pointer(pointer).unwrap().as_object().unwrap().keys().cloned().collect()
    };
    assert_eq!(fields("ServiceMonitor", "understudy-operator", "/spec"), ["endpoints", "selector"]);
    assert_eq!(fields("ServiceMonitor", "understudy-operator", "/spec/endpoints/0"), ["honorLabels", "path", "port"]);
    let brokers = |pointer| fields("PodMonitor", "understudy-brokers", pointer);
    assert_eq!(brokers("/spec"), ["namespaceSelector", "podMetricsEndpoints", "selector"]);
    assert_eq!(brokers("/spec/podMetricsEndpoints/0"), ["path", "port", "relabelings"]);
    assert_eq!(brokers("/spec/podMetricsEndpoints/0/relabelings/0"), ["sourceLabels", "targetLabel"]);
    assert_eq!(fields("PrometheusRule", "understudy", "/spec"), ["groups"]);
    assert_eq!(objects.len(), 3);
}

/// Google's managed Prometheus refuses a configuration that writes one of its own labels.
#[test]
#[ignore = "needs kustomize"]
fn the_objects_for_gke_have_the_same_rules_and_write_no_reserved_label() {
    let (usual, gke) = (objects(&kustomized("monitoring")), objects(&kustomized("monitoring-gke")));
    let key = |kind: &str, name: &str| (kind.to_owned(), name.to_owned());
    assert_eq!(gke.len(), 3);
    for object in gke.values() {
        assert!(object["apiVersion"] == "monitoring.googleapis.com/v1" && object["metadata"]["namespace"].is_null());
    }
    assert_eq!(gke[&key("ClusterRules", "understudy")]["spec"], usual[&key("PrometheusRule", "understudy")]["spec"]);
    let brokers = &gke[&key("ClusterPodMonitoring", "understudy-brokers")]["spec"];
    assert_eq!(brokers["selector"], usual[&key("PodMonitor", "understudy-brokers")]["spec"]["selector"]);
    let written =
        [&brokers["targetLabels"]["fromPod"][0]["to"], &brokers["endpoints"][0]["metricRelabeling"][0]["targetLabel"]];
    assert_eq!(written, ["broker_cluster", "broker_namespace"]);
}

/// Asserts that no field is lost in a round trip through the object's Kubernetes type.
fn assert_known(object: &Value) {
    let kind = object["kind"].as_str().unwrap();
    match kind {
        "ClusterRole" => assert_whole::<ClusterRole>(object),
        "ClusterRoleBinding" => assert_whole::<ClusterRoleBinding>(object),
        "CustomResourceDefinition" => assert_whole::<CustomResourceDefinition>(object),
        "Deployment" => assert_whole::<Deployment>(object),
        "FlowSchema" => assert_whole::<FlowSchema>(object),
        "PriorityLevelConfiguration" => assert_whole::<PriorityLevelConfiguration>(object),
        "Namespace" => assert_whole::<Namespace>(object),
        "PodDisruptionBudget" => assert_whole::<PodDisruptionBudget>(object),
        "Role" => assert_whole::<Role>(object),
        "RoleBinding" => assert_whole::<RoleBinding>(object),
        "Service" => assert_whole::<Service>(object),
        "ServiceAccount" => assert_whole::<ServiceAccount>(object),
        "ValidatingAdmissionPolicy" => assert_whole::<ValidatingAdmissionPolicy>(object),
        "ValidatingAdmissionPolicyBinding" => assert_whole::<ValidatingAdmissionPolicyBinding>(object),
        kind => panic!("no type is known for {kind}"),
    }
}

fn assert_whole<K: DeserializeOwned + Serialize>(object: &Value) {
    let typed: K = serde_json::from_value(object.clone()).unwrap_or_else(|error| panic!("{error}: {object}"));
    let again = serde_json::to_value(typed).unwrap();
    let mut lost = Vec::new();
    compare("", object, &again, &mut lost);
    assert_eq!(lost, Vec::<String>::new(), "{}", object["kind"]);
}

fn compare(path: &str, left: &Value, right: &Value, lost: &mut Vec<String>) {
    match (left, right) {
        (Value::Object(left), Value::Object(right)) => {
            for (key, value) in left {
                match right.get(key) {
                    Some(other) => compare(&format!("{path}.{key}"), value, other, lost),
                    None => lost.push(format!("{path}.{key}")),
                }
            }
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            left.iter().zip(right).enumerate().for_each(|(at, (l, r))| compare(&format!("{path}[{at}]"), l, r, lost));
        }
        (Value::Number(left), Value::Number(right)) if left.as_f64() == right.as_f64() => {}
        _ if left == right => {}
        _ => lost.push(path.to_owned()),
    }
}
