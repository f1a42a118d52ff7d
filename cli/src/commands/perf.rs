//! `understudy perf`: runs the load generator as a Job in the cluster's namespace, against its Service.
//!
//! The Job reads the credentials from the cluster's Secret; this process never sees them. The Job is deleted at the
//! end, including after Ctrl-C.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, Service, ServicePort};
use kube::api::{Api, DeleteParams, ListParams, LogParams, PostParams};
use serde_json::{Value, json};

use futures::io::AsyncReadExt;

use crate::arguments::PerfOptions;
use crate::kubernetes::{Kubernetes, ObservedCluster, api_error};

const PROGRAM: &str = "/usr/local/bin/understudy-bench";
const CONTAINER: &str = "bench";
const BROKER_CONTAINER: &str = "broker";
/// For connecting, draining and deleting the queue.
const SETUP_TIMEOUT: Duration = Duration::from_secs(120);
/// Kubernetes deletes the finished Job if this command fails to.
const JOB_TTL_SECONDS: u32 = 600;
/// Long enough to schedule the pod and pull its image.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Excludes unconfirmed messages.
const BASE_MEMORY_BYTES: u64 = 256 << 20;

/// Container states that waiting does not resolve.
const FATAL_WAITING_REASONS: [&str; 6] = [
    "CreateContainerConfigError",
    "CreateContainerError",
    "ErrImageNeverPull",
    "ImagePullBackOff",
    "InvalidImageName",
    "RunContainerError",
];

pub(crate) async fn run(options: PerfOptions) -> anyhow::Result<ExitCode> {
    let kubernetes = Kubernetes::connect(&options.kube_options).await?;
    perform(&kubernetes, &options, &mut std::io::stdout()).await
}

async fn perform(kubernetes: &Kubernetes, options: &PerfOptions, out: &mut impl Write) -> anyhow::Result<ExitCode> {
    let observed = kubernetes.cluster(options.name.as_deref()).await?;
    let job = Plan::read(kubernetes, &observed, options).await?.job();
    let jobs: Api<Job> = kubernetes.api();
    let parameters = PostParams { dry_run: options.dry_run, ..PostParams::default() };
    let created = jobs.create(&parameters, &serde_json::from_value(job.clone())?).await.map_err(api_error);
    let created = created.context("cannot create the load generator's Job")?;
    if options.dry_run {
        write!(out, "{}", serde_yaml::to_string(&job)?)?;
        return Ok(ExitCode::SUCCESS);
    }
    let job = created.metadata.name.context("the API server returned a Job without a name")?;
    eprintln!(
        "-- Job {job}: {} publishers, {} consumers, {} s --",
        options.publishers, options.consumers, options.duration
    );
    let outcome = tokio::select! {
        outcome = watch(kubernetes, &job, out) => outcome,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted; a queue named bench-* may be left on the broker")),
    };
    let deleted = jobs.delete(&job, &DeleteParams::background()).await;
    if let Err(error) = deleted {
        let error = error.to_string();
        let error = understudy_text::escape(&error);
        eprintln!(
            "warning: cannot delete Job {job}; Kubernetes deletes it {JOB_TTL_SECONDS} s after it finishes: {error}"
        );
    }
    outcome
}

/// Streams the Job's log and returns its exit code.
async fn watch(kubernetes: &Kubernetes, job: &str, out: &mut impl Write) -> anyhow::Result<ExitCode> {
    let started = async {
        loop {
            if let Some(pod) = pod_of(kubernetes, job).await? {
                let container = container(&pod);
                let state = container.and_then(|container| container.state.as_ref());
                if let Some(waiting) = state.and_then(|state| state.waiting.as_ref()) {
                    let (reason, message) = (waiting.reason.as_deref().unwrap_or_default(), waiting.message.as_deref());
                    if FATAL_WAITING_REASONS.contains(&reason) {
                        bail!("the load generator failed to start: {reason}: {}", message.unwrap_or("no message"));
                    }
                } else if state.is_some() {
                    return Ok(pod);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let pod = tokio::time::timeout(START_TIMEOUT, started).await.with_context(|| {
        format!(
            "the pod of Job {job} did not start within {} s; see `kubectl get events` for the reason",
            START_TIMEOUT.as_secs()
        )
    })??;
    let pod = pod.metadata.name.context("the API server returned a pod without a name")?;
    let api: Api<Pod> = kubernetes.api();
    let parameters = LogParams { container: Some(CONTAINER.into()), follow: true, ..LogParams::default() };
    match api.log_stream(&pod, &parameters).await {
        Ok(stream) => {
            let mut stream = std::pin::pin!(stream);
            let mut bytes = [0; 8192];
            while let Ok(read @ 1..) = stream.read(&mut bytes).await {
                out.write_all(&bytes[..read])?;
                out.flush()?;
            }
        }
        // A container that never started has no log. The reason is reported below.
        Err(error) => tracing::debug!(%error, "cannot read the load generator's log"),
    }
    let ended = async {
        loop {
            let pod = api.get(&pod).await?;
            let state = container(&pod).and_then(|container| container.state.as_ref());
            if let Some(terminated) = state.and_then(|state| state.terminated.clone()) {
                return anyhow::Ok(terminated);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let ended = tokio::time::timeout(SETUP_TIMEOUT, ended)
        .await
        .context("timed out waiting for the load generator to exit")??;
    let reason = ended.reason.unwrap_or_default();
    if matches!(reason.as_str(), "StartError" | "ContainerCannotRun") {
        bail!(
            "the load generator failed to start; if its image lacks {PROGRAM}, choose another with --image: {}",
            ended.message.unwrap_or(reason)
        );
    }
    match u8::try_from(ended.exit_code) {
        Ok(code) => Ok(ExitCode::from(code)),
        Err(_) => Ok(ExitCode::FAILURE),
    }
}

async fn pod_of(kubernetes: &Kubernetes, job: &str) -> anyhow::Result<Option<Pod>> {
    let selected = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={job}")).limit(1);
    Ok(kubernetes.api::<Pod>().list(&selected).await.map_err(api_error)?.items.into_iter().next())
}

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    pod.status.as_ref()?.container_statuses.as_ref()?.iter().find(|container| container.name == CONTAINER)
}

/// The inputs from which the Job is built.
struct Plan<'a> {
    options: &'a PerfOptions,
    cluster: &'a str,
    namespace: &'a str,
    image: String,
    pull_secrets: Value,
    port: i32,
    /// The Secret with the CA certificate, if the cluster requires TLS.
    ca_secret: Option<String>,
    suffix: String,
}

/// Returns the client port and, for TLS, the Secret with the CA certificate. Prefers plaintext, because the test is
/// meant to measure the broker.
fn client_port(cluster: &ObservedCluster, ports: &[ServicePort]) -> anyhow::Result<(i32, Option<String>)> {
    let name = cluster.name();
    let port = |of: &str| ports.iter().find(|port| port.name.as_deref() == Some(of)).map(|port| port.port);
    if let Some(port) = port("amqp") {
        return Ok((port, None));
    }
    let port = port("amqps").with_context(|| format!("Service {name} has no amqp or amqps port"))?;
    let tls = &cluster.spec("clients")["tls"];
    ensure!(
        tls["clientCertificates"] != "Required",
        "{name} requires client certificates (clients.tls.clientCertificates), but the load generator has none"
    );
    ensure!(
        tls["onlyDnsNames"] != true || tls["secretName"].is_string(),
        "the certificate of {name} does not cover its Service (clients.tls.onlyDnsNames), so the load generator cannot \
         verify it; run understudy-bench against one of clients.tls.dnsNames instead"
    );
    let secret = tls["secretName"].as_str().map_or_else(|| format!("{name}-client-tls"), str::to_owned);
    Ok((port, Some(secret)))
}

impl<'a> Plan<'a> {
    async fn read(
        kubernetes: &'a Kubernetes,
        observed: &'a ObservedCluster,
        options: &'a PerfOptions,
    ) -> anyhow::Result<Self> {
        let cluster = observed.name();
        let service = kubernetes.api::<Service>().get(cluster).await.map_err(api_error);
        let service = service.with_context(|| format!("cannot read Service {cluster}"))?;
        let ports = service.spec.and_then(|spec| spec.ports).unwrap_or_default();
        let (port, ca_secret) = client_port(observed, &ports)?;
        let set = kubernetes.api::<StatefulSet>().get(cluster).await.map_err(api_error);
        let set = set.with_context(|| format!("cannot read StatefulSet {cluster}"))?;
        let template = set.spec.and_then(|spec| spec.template.spec).unwrap_or_default();
        let broker = template.containers.into_iter().find(|container| container.name == BROKER_CONTAINER);
        let image = options.image.clone().or_else(|| broker.and_then(|container| container.image));
        let image = image.context("cannot determine the brokers' image; specify one with --image")?;
        let pull_secrets = serde_json::to_value(template.image_pull_secrets.unwrap_or_default())?;
        let suffix = format!("{:06x}", rand::random::<u32>() & 0xff_ffff);
        let namespace = &kubernetes.namespace;
        Ok(Self { options, cluster, namespace, image, pull_secrets, port, ca_secret, suffix })
    }

    fn arguments(&self) -> Vec<String> {
        let PerfOptions { publishers, consumers, size, duration, window, rate, allow_repeats, json, .. } = self.options;
        let mut arguments = vec![
            "run".to_owned(),
            format!("--addresses={}.{}.svc:{}", self.cluster, self.namespace, self.port),
            "--user=$(UNDERSTUDY_BENCH_USER)".to_owned(),
            format!("--publishers={publishers}"),
            format!("--consumers={consumers}"),
            format!("--size={size}"),
            format!("--duration={duration}"),
            format!("--window={window}"),
        ];
        arguments.extend(rate.map(|rate| format!("--rate={rate}")));
        arguments.extend(allow_repeats.then(|| "--allow-repeats".to_owned()));
        arguments.extend(json.then(|| "--json".to_owned()));
        arguments
    }

    fn memory_bytes(&self) -> u64 {
        let options = self.options;
        // Each message is held once by its publisher and once by a consumer.
        let waiting = u64::from(options.publishers) * u64::from(options.window) * u64::from(options.size) * 2;
        BASE_MEMORY_BYTES + waiting
    }

    fn job(&self) -> Value {
        let user_secret = format!("{}-user", self.cluster);
        let from_secret = |variable: &str, secret: &str, key: &str| json!({ "name": variable, "valueFrom": { "secretKeyRef": { "name": secret, "key": key } } });
        let mut environment = vec![
            from_secret("UNDERSTUDY_BENCH_USER", &user_secret, "username"),
            from_secret("UNDERSTUDY_BENCH_PASSWORD", &user_secret, "password"),
        ];
        let ca = self.ca_secret.iter();
        environment.extend(ca.map(|secret| from_secret("UNDERSTUDY_BENCH_TLS_CA", secret, "ca.crt")));
        // These differ from the brokers' labels, so that no Service selects this pod.
        let labels = json!({ "app.kubernetes.io/name": "understudy-perf", "app.kubernetes.io/instance": self.cluster });
        let mut job = json!({
            "apiVersion": "batch/v1", "kind": "Job",
            "metadata": {
                "name": format!("{}-perf-{}", self.cluster, self.suffix), "namespace": self.namespace, "labels": labels,
            },
            "spec": {
                "backoffLimit": 0,
                "activeDeadlineSeconds": self.options.duration + 2 * SETUP_TIMEOUT.as_secs(),
                "ttlSecondsAfterFinished": JOB_TTL_SECONDS,
                "template": {
                    "metadata": { "labels": labels },
                    "spec": {
                        "restartPolicy": "Never",
                        "automountServiceAccountToken": false,
                        "enableServiceLinks": false,
                        "imagePullSecrets": self.pull_secrets,
                        "securityContext": {
                            "runAsNonRoot": true,
                            "seccompProfile": { "type": "RuntimeDefault" },
                        },
                        "containers": [{
                            "name": CONTAINER,
                            "image": self.image,
                            "command": [PROGRAM],
                            "args": self.arguments(),
                            "env": environment,
                            "resources": {
                                "requests": { "cpu": "100m", "memory": "64Mi" },
                                "limits": { "cpu": "2", "memory": self.memory_bytes().to_string() },
                            },
                            "securityContext": {
                                "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
                                "capabilities": { "drop": ["ALL"] },
                            },
                        }],
                    },
                },
            },
        });
        // As for the brokers: this name means Docker Hub, where the project publishes nothing.
        if self.image == "understudy/broker:dev" {
            job["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"] = json!("Never");
        }
        job
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use expect_test::expect;

    use super::*;
    use crate::fake_api::{FakeApi, cluster_path};

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: PerfOptions,
    }

    fn options(line: &str) -> PerfOptions {
        Line::parse_from(line.split(' ')).options
    }

    fn path(api: &str, rest: &str) -> String {
        format!("/{api}/namespaces/shop/{rest}")
    }

    /// A cluster in which the Job's container is in this state.
    fn api(state: Value) -> FakeApi {
        let api = FakeApi::with_cluster("orders");
        let template = json!({"spec": {"containers": [{"name": "broker", "image": "registry/broker:1"}],
                                       "imagePullSecrets": [{"name": "pull"}]}});
        let set = json!({"metadata": {"name": "orders"},
                         "spec": {"selector": {}, "serviceName": "x", "template": template}});
        api.put(&path("apis/apps/v1", "statefulsets/orders"), set);
        let service = json!({"metadata": {"name": "orders"}, "spec": {"ports": [{"name": "amqp", "port": 5672}]}});
        api.put(&path("api/v1", "services/orders"), service);
        let container =
            json!({"name": "bench", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        let pod = json!({"metadata": {"name": "load"}, "status": {"containerStatuses": [container]}});
        api.put(&path("api/v1", "pods/load"), pod);
        api.put_text(&path("api/v1", "pods/load/log"), "confirmed 70000 msg/s\n");
        api
    }

    async fn run_command(api: &FakeApi, line: &str) -> (String, Result<ExitCode, String>) {
        let mut out = Vec::new();
        let outcome = perform(&api.kubernetes(), &options(line), &mut out).await;
        (String::from_utf8(out).unwrap(), outcome.map_err(|error| format!("{error:#}")))
    }

    #[tokio::test]
    async fn the_job_is_run_logged_and_deleted() {
        for (exit, code) in [(0, ExitCode::SUCCESS), (1, ExitCode::FAILURE)] {
            let api = api(json!({"terminated": {"exitCode": exit, "reason": "x"}}));
            let (text, outcome) = run_command(&api, "perf orders --duration 5").await;
            assert_eq!(text, "confirmed 70000 msg/s\n");
            assert_eq!(format!("{:?}", outcome.unwrap()), format!("{code:?}"));
            assert_eq!(api.first_not_granted(), None);
            let writes = api.take_writes();
            assert!(writes[0].starts_with("POST /apis/batch/v1/namespaces/shop/jobs"), "{writes:?}");
            assert!(writes[1].starts_with("DELETE /apis/batch/v1/namespaces/shop/jobs/orders-perf-"), "{writes:?}");
        }
    }

    #[tokio::test]
    async fn a_start_failure_is_reported_and_the_job_is_deleted() {
        for (state, text) in [
            (
                json!({"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}}),
                "ImagePullBackOff: no such image",
            ),
            (
                json!({"terminated": {"exitCode": 128, "reason": "StartError", "message": "no such file"}}),
                "lacks /usr/local/bin/understudy-bench, choose another with --image: no such file",
            ),
        ] {
            let api = api(state);
            let error = run_command(&api, "perf").await.1.unwrap_err();
            assert!(error.contains(text), "{error}");
            assert!(api.take_writes()[1].starts_with("DELETE"));
        }
    }

    /// A cluster that requires TLS.
    fn encrypted(tls: Value) -> FakeApi {
        let api = api(json!({}));
        let ports = json!([{"name": "amqps", "port": 5671}]);
        api.change(&path("api/v1", "services/orders"), |service| service["spec"]["ports"] = ports);
        let clients = json!({"plaintext": "Refuse", "tls": tls});
        api.change(&cluster_path("orders"), |cluster| cluster["spec"]["clients"] = clients);
        api
    }

    #[tokio::test]
    async fn with_tls_the_ca_comes_from_the_client_secret() {
        for (tls, secret) in [(json!({}), "orders-client-tls"), (json!({"secretName": "own-cert"}), "own-cert")] {
            let (text, outcome) = run_command(&encrypted(tls), "perf --dry-run").await;
            assert!(outcome.is_ok() && text.contains("- --addresses=orders.shop.svc:5671\n"), "{outcome:?} {text}");
            let job: Value = serde_yaml::from_str(&text).unwrap();
            let environment = &job["spec"]["template"]["spec"]["containers"][0]["env"];
            let ca = json!({"name": "UNDERSTUDY_BENCH_TLS_CA",
                                   "valueFrom": {"secretKeyRef": {"name": secret, "key": "ca.crt"}}});
            assert_eq!(environment[2], ca, "{environment}");
        }
        let api = encrypted(json!({"clientAuthority": {"secretName": "x"}, "clientCertificates": "Required"}));
        let error = run_command(&api, "perf").await.1.unwrap_err();
        assert!(error.contains("requires client certificates"), "{error}");
        let public = encrypted(json!({"dnsNames": ["mq.example.com"], "onlyDnsNames": true}));
        let error = run_command(&public, "perf").await.1.unwrap_err();
        assert!(error.contains("does not cover its Service"), "{error}");
        assert_eq!(api.take_writes(), Vec::<String>::new());
    }

    #[tokio::test]
    async fn the_job_meets_the_restricted_standard_and_contains_no_password() {
        let api = api(json!({}));
        let (text, _) = run_command(&api, "perf --dry-run --publishers 2 --rate 100 --size 2000 --json").await;
        let writes = api.take_writes();
        assert!(writes.len() == 1 && writes[0].contains("dryRun=All"), "{writes:?}");
        let name = text.lines().find_map(|line| line.strip_prefix("  name: orders-perf-")).unwrap();
        expect![[r#"
            apiVersion: batch/v1
            kind: Job
            metadata:
              labels:
                app.kubernetes.io/instance: orders
                app.kubernetes.io/name: understudy-perf
              name: orders-perf-NAME
              namespace: shop
            spec:
              activeDeadlineSeconds: 250
              backoffLimit: 0
              template:
                metadata:
                  labels:
                    app.kubernetes.io/instance: orders
                    app.kubernetes.io/name: understudy-perf
                spec:
                  automountServiceAccountToken: false
                  containers:
                  - args:
                    - run
                    - --addresses=orders.shop.svc:5672
                    - --user=$(UNDERSTUDY_BENCH_USER)
                    - --publishers=2
                    - --consumers=1
                    - --size=2000
                    - --duration=10
                    - --window=500
                    - --rate=100
                    - --json
                    command:
                    - /usr/local/bin/understudy-bench
                    env:
                    - name: UNDERSTUDY_BENCH_USER
                      valueFrom:
                        secretKeyRef:
                          key: username
                          name: orders-user
                    - name: UNDERSTUDY_BENCH_PASSWORD
                      valueFrom:
                        secretKeyRef:
                          key: password
                          name: orders-user
                    image: registry/broker:1
                    name: bench
                    resources:
                      limits:
                        cpu: '2'
                        memory: '272435456'
                      requests:
                        cpu: 100m
                        memory: 64Mi
                    securityContext:
                      allowPrivilegeEscalation: false
                      capabilities:
                        drop:
                        - ALL
                      readOnlyRootFilesystem: true
                  enableServiceLinks: false
                  imagePullSecrets:
                  - name: pull
                  restartPolicy: Never
                  securityContext:
                    runAsNonRoot: true
                    seccompProfile:
                      type: RuntimeDefault
              ttlSecondsAfterFinished: 600
        "#]]
        .assert_eq(&text.replace(name, "NAME"));
    }
}
