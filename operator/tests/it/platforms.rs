//! Objects for managed Kubernetes: OpenShift, zones, load balancers, IP families, network policies and GitOps tools.

use http::Method;
use serde_json::{Value, json};
use understudy_crds::ValidatedCluster;
use understudy_operator::build::{Built, Mode};
use understudy_operator::claim_metadata;
use understudy_operator::dereference::{Observed, Platform, dereference};

use crate::fake::FakeApi;
use crate::objects::built;

const ZONE: &str = "topology.kubernetes.io/zone";
const SYNC_OPTIONS: &str = "argocd.argoproj.io/sync-options";

fn fresh(spec: Value) -> Built {
    built(spec, &Observed::default())
}

fn parsed(spec: Value) -> ValidatedCluster {
    let object = json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1"}, "spec": spec,
    });
    ValidatedCluster::parse(&serde_json::from_value(object).unwrap()).unwrap()
}

fn object(built: &Built, kind: &str, name: &str) -> Value {
    let found = built.objects.iter().find(|object| object.resource.kind == kind && object.name == name);
    found.unwrap_or_else(|| panic!("no {kind} {name}")).value.clone()
}

fn broker_pod(built: &Built) -> Value {
    object(built, "StatefulSet", "orders")["spec"]["template"]["spec"].clone()
}

fn gateway_pod(built: &Built) -> Value {
    object(built, "Deployment", "orders-gateway")["spec"]["template"]["spec"].clone()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn arguments(pod: &Value, prefix: &str) -> Vec<String> {
    let all = items(&pod["containers"][0]["args"]).filter_map(Value::as_str);
    all.filter(|argument| argument.starts_with(prefix)).map(str::to_owned).collect()
}

/// The YAML example in `docs/networking.md` that contains `word`.
fn documented(word: &str) -> Value {
    let blocks = include_str!("../../../docs/networking.md").split("```yaml\n").skip(1);
    let block = blocks.filter_map(|rest| rest.split("```").next()).find(|block| block.contains(word));
    serde_yaml::from_str(block.unwrap()).unwrap()
}

#[test]
fn token_and_proxy_flags_are_passed_only_on_request() {
    let plain = fresh(json!({"gateway": {}}));
    for pod in [broker_pod(&plain), gateway_pod(&plain)] {
        assert_eq!([arguments(&pod, "--token"), arguments(&pod, "--proxy")].concat(), [""; 0]);
    }
    let oidc = json!({"issuer": "https://login.example.com", "audience": "$(POD_NAME)", "caSecretName": "login-ca",
        "audienceClaim": "client_id", "jwksUri": "https://login.example.com/keys"});
    let built = fresh(json!({
        "clients": {"tokens": {"serviceAccounts": {}, "oidc": oidc}, "proxyProtocol": {"from": ["10.0.0.0/24", "fd00::/64"]}},
        "gateway": {"proxyProtocol": {"from": ["10.1.0.0/24"]}},
    }));
    let pod = broker_pod(&built);
    let expected = [
        "--token-kubernetes-audience=understudy.dev/shop/orders",
        "--token-issuer=https://login.example.com",
        "--token-audience=$$(POD_NAME)",
        "--token-audience-claim=client_id",
        "--token-jwks-url=https://login.example.com/keys",
        "--token-username-claim=sub",
        "--token-username-prefix=oidc:",
        "--token-ca-file=/etc/understudy/token-ca/ca.crt",
    ];
    assert_eq!(arguments(&pod, "--token"), expected);
    assert_eq!(arguments(&pod, "--proxy"), ["--proxy-protocol-from=10.0.0.0/24,fd00::/64"]);
    assert_eq!(arguments(&gateway_pod(&built), "--proxy"), ["--proxy-protocol-from=10.1.0.0/24"]);
    let mount = items(&pod["containers"][0]["volumeMounts"]).find(|it| it["mountPath"] == "/etc/understudy/token-ca");
    let volume = items(&pod["volumes"]).find(|volume| volume["name"] == mount.unwrap()["name"]);
    assert_eq!(volume.unwrap()["secret"]["secretName"], "login-ca");
}

#[tokio::test]
async fn pods_wait_for_the_ca_of_the_token_issuer() {
    let oidc = json!({"issuer": "https://login.example.com", "audience": "orders", "caSecretName": "login-ca"});
    let (api, spec) = (FakeApi::default(), json!({"clients": {"tokens": {"oidc": oidc}}}));
    let mode = async || {
        let observed = dereference(&api.client(), &parsed(spec.clone())).await.unwrap();
        built(spec.clone(), &observed).objects.iter().find(|it| it.resource.kind == "StatefulSet").unwrap().mode
    };
    assert_eq!(mode().await, Mode::Leave);
    api.put("/api/v1/namespaces/shop/secrets/login-ca", json!({"metadata": {}, "data": {"ca.crt": "eA=="}}));
    assert_eq!(mode().await, Mode::Apply);
}

#[tokio::test]
async fn openshift_is_detected_by_its_api_group_and_never_guessed() {
    const GROUP: &str = "/apis/security.openshift.io";
    let (api, cluster) = (FakeApi::default(), parsed(json!({})));
    let platform = async || dereference(&api.client(), &cluster).await.ok().map(|observed| observed.platform);
    assert_eq!(platform().await, Some(Platform::Kubernetes));
    api.put(GROUP, json!({"kind": "APIGroup", "name": "security.openshift.io"}));
    assert_eq!(platform().await, Some(Platform::OpenShift));
    api.refuse(&Method::GET, GROUP, 500, "unavailable");
    assert_eq!(platform().await, None);
}

#[test]
fn pods_leave_their_ids_to_openshift() {
    let template = json!({"spec": {"containers": [{"name": "side", "image": "side"}]}});
    let spec = json!({"podTemplate": template, "gateway": {"podTemplate": template}});
    let built = built(spec, &Observed { platform: Platform::OpenShift, ..Observed::default() });
    for pod in [broker_pod(&built), gateway_pod(&built)] {
        assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
        for field in ["\"runAsUser\"", "\"runAsGroup\"", "\"fsGroup\""] {
            assert!(!pod.to_string().contains(field), "{field} in {pod}");
        }
    }
}

#[test]
fn elsewhere_volumes_get_a_group_and_sidecars_a_user() {
    let users = |context: Value| {
        let pod = broker_pod(&fresh(json!({"podTemplate": {"spec": {
            "securityContext": context,
            "containers": [{"name": "side"}, {"name": "own-user", "securityContext": {"runAsUser": 7}}],
            "initContainers": [{"name": "first"}],
        }}})));
        assert_eq!(pod["securityContext"]["fsGroup"], 65532);
        let containers = items(&pod["containers"]).chain(items(&pod["initContainers"]));
        containers.map(|container| container["securityContext"]["runAsUser"].as_i64()).collect::<Vec<_>>()
    };
    assert_eq!(users(json!({})), [None, Some(65532), Some(7), Some(65532)]);
    assert_eq!(users(json!({"runAsUser": 9})), [None, None, Some(7), None]);
}

#[test]
fn ip_families_reach_every_service_and_pod() {
    let service = json!({"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv6", "IPv4"]});
    let built = fresh(json!({"service": service, "gateway": {}}));
    for name in ["orders", "orders-any", "orders-nodes", "orders-gateway"] {
        let spec = &object(&built, "Service", name)["spec"];
        assert_eq!(json!({"ipFamilyPolicy": spec["ipFamilyPolicy"], "ipFamilies": spec["ipFamilies"]}), service);
    }
    let variable = |pod: &Value, name: &str| items(&pod["containers"][0]["env"]).find(|it| it["name"] == name).cloned();
    let (broker, gateway) = (broker_pod(&built), gateway_pod(&built));
    for pod in [&broker, &gateway] {
        assert_eq!(variable(pod, "UNDERSTUDY_DUAL_STACK").unwrap()["value"], "true");
    }
    for (name, path) in [("UNDERSTUDY_POD_IPS", "status.podIPs"), ("UNDERSTUDY_POD_UID", "metadata.uid")] {
        assert_eq!(variable(&broker, name).unwrap()["valueFrom"]["fieldRef"]["fieldPath"], path);
    }
    let built = fresh(json!({"service": service, "anyService": {"ipFamilies": ["IPv4"]}}));
    let spec = &object(&built, "Service", "orders-any")["spec"];
    assert_eq!([&spec["ipFamilyPolicy"], &spec["ipFamilies"]], [&Value::Null, &json!(["IPv4"])]);
}

#[test]
fn a_load_balancer_covers_all_brokers_without_the_management_port() {
    let mut spec = documented("anyService")["spec"].clone();
    spec["anyService"]["amqpPort"] = 80.into();
    spec["gateway"] = json!({});
    let built = fresh(spec);
    let service = &object(&built, "Service", "orders-any")["spec"];
    assert_eq!(service["type"], "LoadBalancer");
    assert_eq!(service["selector"], object(&built, "StatefulSet", "orders")["spec"]["selector"]["matchLabels"]);
    let ports: Vec<_> = items(&service["ports"]).map(|port| json!([port["port"], port["targetPort"]])).collect();
    assert_eq!(ports, [json!([80, 5672])]);
    assert!(object(&built, "Service", "orders")["spec"]["type"].is_null());
    let expected = "--brokers=orders-nodes.shop.svc:5672,orders-any.shop.svc:80";
    assert_eq!(arguments(&gateway_pod(&built), "--brokers"), [expected]);
}

#[test]
fn zones_are_preferred_unless_the_spec_decides() {
    let prefers_zones = |scheduling: Value| {
        let apart = broker_pod(&fresh(json!({"scheduling": scheduling})))["affinity"]["podAntiAffinity"].clone();
        assert!(items(&apart["requiredDuringSchedulingIgnoredDuringExecution"]).all(|it| it["topologyKey"] != ZONE));
        items(&apart["preferredDuringSchedulingIgnoredDuringExecution"])
            .any(|term| term["podAffinityTerm"]["topologyKey"] == ZONE)
    };
    let on_nodes = |key: &str| {
        let term = json!({"weight": 1, "preference": {"matchExpressions": [{"key": key, "operator": "Exists"}]}});
        json!({"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [term]}}})
    };
    assert!(prefers_zones(json!({})));
    assert!(prefers_zones(json!({"spread": "Required"})));
    assert!(prefers_zones(on_nodes("disk")));
    assert!(!prefers_zones(on_nodes(ZONE)));
    assert!(!prefers_zones(json!({"affinity": {"podAntiAffinity": {}}})));
    assert!(!prefers_zones(json!({"topologySpreadConstraints": [{"topologyKey": "rack"}]})));
}

#[test]
fn min_domains_reaches_the_pods() {
    let constraint = json!({"topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "minDomains": 3});
    let pod = broker_pod(&fresh(json!({"scheduling": {"topologySpreadConstraints": [constraint]}})));
    assert_eq!(pod["topologySpreadConstraints"][0]["minDomains"], 3);
}

/// The sources that a policy admits to `port`, each as its first distinguishing value.
fn admitted(built: &Built, policy: &str, port: i64) -> Vec<String> {
    let policy = object(built, "NetworkPolicy", policy);
    let rules = items(&policy["spec"]["ingress"]).filter(|rule| items(&rule["ports"]).any(|it| it["port"] == port));
    let describe = |peer: &Value| {
        let labels = &peer["podSelector"]["matchLabels"];
        let namespace = &peer["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"];
        let values = [&labels["app.kubernetes.io/name"], &labels["app"], namespace, &peer["ipBlock"]["cidr"]];
        values.into_iter().find_map(Value::as_str).unwrap().to_owned()
    };
    let sources = |rule: &Value| match items(&rule["from"]).map(describe).collect::<Vec<_>>() {
        listed if listed.is_empty() => vec!["everyone".to_owned()],
        listed => listed,
    };
    rules.flat_map(sources).collect()
}

#[test]
fn the_default_policies_admit_mesh_proxies() {
    let built = fresh(json!({"gateway": {}}));
    for policy in ["orders", "orders-gateway"] {
        for port in [5672, 15_692, 4143, 15_008] {
            assert_eq!(admitted(&built, policy, port), ["everyone"], "{policy} {port}");
        }
    }
}

#[test]
fn source_lists_narrow_the_policies() {
    const OWN: [&str; 3] = ["understudy", "understudy-gateway", "understudy-perf"];
    const LISTED: [&str; 2] = ["checkout", "192.0.2.0/24"];
    let with = |policies: &Value| fresh(json!({"gateway": {}, "networkPolicies": policies}));
    let built = with(&documented("clientsFrom")["spec"]["networkPolicies"]);
    for port in [5672, 15_672] {
        assert_eq!(admitted(&built, "orders", port), [&LISTED[..], &OWN].concat());
    }
    assert_eq!(admitted(&built, "orders", 4143), [&LISTED[..], &OWN, &["monitoring"]].concat());
    assert_eq!(admitted(&built, "orders-gateway", 5672), LISTED);
    for policy in ["orders", "orders-gateway"] {
        assert_eq!(admitted(&built, policy, 15_692), ["monitoring"]);
    }
    // Neither an empty list nor an open metrics port may admit everyone to AMQP.
    let built = with(&json!({"clientsFrom": []}));
    for port in [5672, 4143, 15_008] {
        assert_eq!(admitted(&built, "orders", port), OWN);
        assert_eq!(admitted(&built, "orders-gateway", port), [""; 0]);
    }
    assert_eq!(admitted(&with(&json!({"metricsFrom": []})), "orders", 15_692), [""; 0]);
}

fn replication_port(built: &Built) -> Value {
    let pod = broker_pod(built);
    items(&pod["containers"][0]["ports"]).find(|port| port["name"] == "grpc").unwrap()["containerPort"].clone()
}

#[test]
fn the_egress_example_matches_the_brokers() {
    let (built, policy) = (fresh(json!({})), documented("Egress"));
    let selector = &object(&built, "StatefulSet", "orders")["spec"]["selector"];
    let replication = &policy["spec"]["egress"][0];
    assert_eq!([&policy["spec"]["podSelector"], &replication["to"][0]["podSelector"]], [selector, selector]);
    assert_eq!(replication["ports"][0]["port"], replication_port(&built));
    // The Amazon VPC CNI and `kubectl port-forward` need a Service with a selector.
    assert_eq!(object(&built, "Service", "orders-any")["spec"]["selector"], selector["matchLabels"]);
}

#[test]
fn the_istio_example_excludes_the_replication_port() {
    let built = fresh(documented("istio")["spec"].clone());
    let annotations = &object(&built, "StatefulSet", "orders")["spec"]["template"]["metadata"]["annotations"];
    for direction in ["Inbound", "Outbound"] {
        let ports = &annotations[format!("traffic.sidecar.istio.io/exclude{direction}Ports")];
        assert_eq!(*ports, replication_port(&built).to_string());
    }
}

#[test]
fn a_certificate_can_omit_internal_names_or_use_another_domain() {
    let with = |mut tls: Value| {
        tls["issuer"] = json!({"name": "acme"});
        fresh(json!({"clients": {"tls": tls}, "gateway": {}}))
    };
    let names = |built: &Built| object(built, "Certificate", "orders-client-tls")["spec"]["dnsNames"].clone();
    for (name, verified) in [("mq.example.com", "mq.example.com"), ("*.example.com", "orders.example.com")] {
        let built = with(json!({"dnsNames": [name], "onlyDnsNames": true}));
        assert_eq!(names(&built), json!([name]));
        let expected = format!("--broker-server-name={verified}");
        assert_eq!(arguments(&gateway_pod(&built), "--broker-server-name"), [expected]);
    }
    let common_name = |tls| object(&with(tls), "Certificate", "orders-client-tls")["spec"].get("commonName").cloned();
    assert_eq!(
        [json!({}), json!({"commonName": "mq.example.com"})].map(common_name),
        [None, Some("mq.example.com".into())]
    );
    let expected = names(&with(json!({}))).to_string().replace(".cluster.local", ".k8s.example");
    assert!(expected.contains("orders-gateway.shop.svc.k8s.example"), "{expected}");
    assert_eq!(names(&with(json!({"clusterDomain": "k8s.example"}))).to_string(), expected);
}

#[test]
fn common_metadata_reaches_objects_pods_and_claims_but_no_selector() {
    let built = fresh(json!({
        "commonMetadata": {"labels": {"app.kubernetes.io/part-of": "shop", "team": "all"}, "annotations": {"cost": "7"}},
        "service": {"labels": {"team": "edge"}}, "clients": {"tls": {}}, "gateway": {}, "monitoring": {"podMonitor": {}},
    }));
    let applied = built.objects.iter().filter(|it| it.mode == Mode::Apply && it.resource.kind != "EndpointSlice");
    let mut checked = 0;
    for value in applied.map(|object| &object.value) {
        let pointers = ["/metadata", "/spec/template/metadata", "/spec/volumeClaimTemplates/0/metadata"];
        for metadata in pointers.into_iter().filter_map(|pointer| value.pointer(pointer)) {
            assert_eq!(metadata["labels"]["app.kubernetes.io/part-of"], "shop", "{metadata}");
            assert_eq!(metadata["annotations"]["cost"], "7", "{metadata}");
            checked += 1;
        }
        assert!(!value["spec"]["selector"].to_string().contains("team"), "{value}");
    }
    assert!(checked > 20, "{checked}");
    assert_eq!(object(&built, "Service", "orders")["metadata"]["labels"]["team"], "edge");
}

#[test]
fn only_a_new_stateful_set_gets_new_claim_metadata() {
    let claim = |built: &Built| object(built, "StatefulSet", "orders")["spec"]["volumeClaimTemplates"][0].clone();
    let new = fresh(json!({}));
    assert_eq!(claim(&new)["metadata"]["annotations"][SYNC_OPTIONS], "Prune=false,Delete=false");
    let mut released = object(&new, "StatefulSet", "orders");
    released["spec"]["volumeClaimTemplates"][0]["metadata"].as_object_mut().unwrap().remove("annotations");
    let expected = released["spec"]["volumeClaimTemplates"][0].clone();
    let observed = Observed { stateful_set: serde_json::from_value(released).unwrap(), ..Observed::default() };
    assert_eq!(claim(&built(json!({"commonMetadata": {"labels": {"team": "shop"}}}), &observed)), expected);
}

#[tokio::test]
async fn existing_claims_are_patched_once() {
    let api = FakeApi::default();
    let path = |name: &str| format!("/api/v1/namespaces/shop/persistentvolumeclaims/{name}");
    let claims =
        [("data-orders-0", json!({})), ("data-orders-7", json!({SYNC_OPTIONS: "Prune=confirm"})), ("copy", json!({}))];
    for (name, annotations) in claims {
        api.put(
            &path(name),
            json!({"metadata": {"name": name, "labels": {"team": "old"}, "annotations": annotations}}),
        );
    }
    let mut cluster = parsed(json!({"commonMetadata": {"labels": {"team": "shop"}}}));
    for (paused, expected_writes) in [(true, 0), (false, 2), (false, 0)] {
        cluster.orders.paused = paused;
        let observed = dereference(&api.client(), &cluster).await.unwrap();
        assert!(claim_metadata::update(&api.client(), &cluster, &observed.claims).await.is_none());
        assert_eq!(api.take_writes().len(), expected_writes);
    }
    let state = |name: &str| {
        let metadata = &api.get(&path(name)).unwrap()["metadata"];
        json!([metadata["labels"]["team"], metadata["annotations"][SYNC_OPTIONS]])
    };
    assert_eq!(state("data-orders-0"), json!(["shop", "Prune=false,Delete=false"]));
    assert_eq!(state("data-orders-7"), json!(["shop", "Prune=confirm"]));
    assert_eq!(state("copy"), json!(["old", null]));
}

/// Amazon EKS adds its own region to `env` unless one is there, and `env` overrides `envFrom`.
#[tokio::test]
async fn the_region_of_the_credentials_secret_is_repeated_in_the_environment_of_both_jobs() {
    let access = json!({"credentialsSecretName": "s3"});
    let backup = json!({"schedule": "@daily", "destination": "s3://b/", "access": access});
    let spec = json!({"backup": backup, "restore": {"source": "s3://b/one", "access": access}});
    for (key, is_repeated) in [("AWS_REGION", true), ("AWS_DEFAULT_REGION", true), ("AWS_ENDPOINT", false)] {
        let api = FakeApi::default();
        api.put("/api/v1/namespaces/shop/secrets/s3", json!({"metadata": {}, "data": {key: "eA=="}}));
        let mut observed = dereference(&api.client(), &parsed(spec.clone())).await.unwrap();
        let claim = object(&built(spec.clone(), &observed), "PersistentVolumeClaim", "data-orders-0");
        observed.claims.push(serde_json::from_value(claim).unwrap());
        let built = built(spec.clone(), &observed);
        let scheduled = object(&built, "CronJob", "orders-backup")["spec"]["jobTemplate"].take();
        for job in [scheduled, object(&built, "Job", "orders-restore")] {
            let variables = items(&job["spec"]["template"]["spec"]["containers"][0]["env"]);
            let found = Vec::from_iter(variables.filter(|it| it["valueFrom"].is_object()).cloned());
            let source = json!({"secretKeyRef": {"name": "s3", "key": key, "optional": true}});
            assert_eq!(found, Vec::from_iter(is_repeated.then(|| json!({"name": key, "valueFrom": source}))));
        }
    }
}

#[test]
fn the_example_for_a_load_balancer_delays_the_end_of_a_gateway() {
    let pod = gateway_pod(&fresh(documented("acceptDelay")["spec"].clone()));
    let delay = items(&pod["containers"][0]["env"]).find(|it| it["name"] == "UNDERSTUDY_GATEWAY_ACCEPT_DELAY_MS");
    assert_eq!([&delay.unwrap()["value"], &pod["terminationGracePeriodSeconds"]], [&json!("180000"), &json!(370)]);
}

#[test]
fn the_cpu_limit_can_be_omitted() {
    let resources = json!({"omitCpuLimit": true, "requests": {"cpu": 3}});
    let built = fresh(json!({"resources": resources, "gateway": {"resources": resources}}));
    for pod in [broker_pod(&built), gateway_pod(&built)] {
        let resources = &pod["containers"][0]["resources"];
        assert_eq!([&resources["limits"], &resources["requests"]["cpu"]], [&json!({"memory": "1Gi"}), &json!("3")]);
    }
}
