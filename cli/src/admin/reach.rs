//! The primary's `Control` service, wherever the cluster is: on this machine by its directory, in Kubernetes through
//! `kubectl port-forward` and with the certificate of the cluster's Secret. It says what is asked and hands back what is
//! answered; a primary that has changed meanwhile is looked for again.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow};
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Code;
use tonic::transport::Channel;
use understudy_proto::control_client::ControlClient;
use understudy_proto::{self as proto, AdminChange, AdminOutcome};

use crate::arguments::ReachOptions;
use crate::cluster_file::ClusterFile;
use crate::control::{self, ControlError, Tls};
use crate::kubernetes::{Kubernetes, said};
use crate::status::ask_all;

/// In one request: the broker takes no more than five times as many.
const CHANGES_PER_REQUEST: usize = 200;
/// Until what was changed is on every replica in sync.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
/// A primary is looked for so long, all in all: somebody else may move the role at the same time, or a failover is under way, which
/// takes a Lease's duration, 10 s, at most.
const FOUND_WITHIN: Duration = Duration::from_secs(20);
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// `kubectl` says where it listens as soon as the API server has answered.
const FORWARDED_WITHIN: Duration = Duration::from_secs(15);
/// Of what `kubectl` complains of: a line or two say it.
const MAX_COMPLAINT_BYTES: usize = 4 << 10;
/// A broker's gRPC port in its pod.
const GRPC_PORT: u16 = 7672;

/// Which cluster, and how it is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Local(PathBuf),
    Kubernetes { reach: ReachOptions, name: String },
}

/// What became of changes.
#[derive(Debug)]
pub(super) struct Administered {
    /// Of the first ones, in their order.
    pub(super) outcomes: Vec<AdminOutcome>,
    /// So many were sent. Those beyond the outcomes may be made.
    pub(super) sent: usize,
    /// Why it ended before all of them.
    pub(super) failure: Option<anyhow::Error>,
}

/// A question without an answer.
#[derive(Debug)]
struct Unanswered {
    error: anyhow::Error,
    /// A primary may have heard it.
    may_be_done: bool,
}

/// Why there is no way to a primary.
#[derive(Debug)]
enum NotReached {
    /// The next look may find one: a failover is under way.
    Passing(anyhow::Error),
    /// Every look would find the same: a name that is wrong, a right that is missing, no kubectl.
    Lasting(anyhow::Error),
}

struct Primary {
    client: ControlClient<Channel>,
    /// Ends with this.
    _forward: Option<Forward>,
}

/// A running `kubectl port-forward`.
struct Forward {
    address: SocketAddr,
    _child: Child,
    /// It says something for each connection, and would end if nobody were there to hear it.
    _output: Lines<BufReader<ChildStdout>>,
}

impl Place {
    /// In their order. The first ones stay made where a later one has no answer.
    pub(super) async fn administer(&self, changes: &[AdminChange]) -> Administered {
        administer(changes, async |request| {
            self.ask(async |client| client.administer(request.clone()).await.map(tonic::Response::into_inner)).await
        })
        .await
    }

    /// `topology`: with exchanges, queues and bindings.
    pub(super) async fn definitions(&self, topology: bool) -> anyhow::Result<proto::Definitions> {
        let request = proto::ReadDefinitionsRequest { topology };
        let read = self.ask(async |client| {
            let mut parts = client.read_definitions(request).await?.into_inner();
            let mut whole = proto::Definitions::default();
            while let Some(part) = parts.message().await? {
                whole.open_guest |= part.open_guest;
                whole.vhosts.extend(part.vhosts);
                whole.users.extend(part.users);
                whole.permissions.extend(part.permissions);
                whole.topic_permissions.extend(part.topic_permissions);
                whole.policies.extend(part.policies);
                whole.exchanges.extend(part.exchanges);
                whole.queues.extend(part.queues);
                whole.bindings.extend(part.bindings);
                whole.default_queue_types.extend(part.default_queue_types);
                whole.global_parameters.extend(part.global_parameters);
            }
            Ok(whole)
        });
        read.await.map_err(|unanswered| unanswered.error)
    }

    async fn ask<T>(
        &self,
        call: impl AsyncFn(&mut ControlClient<Channel>) -> Result<T, tonic::Status>,
    ) -> Result<T, Unanswered> {
        // The connection ends with the primary that is handed over.
        ask(|| self.primary(), async |mut primary: Primary| call(&mut primary.client).await).await
    }

    async fn primary(&self) -> Result<Primary, NotReached> {
        match self {
            Self::Local(dir) => local(dir).await,
            Self::Kubernetes { reach, name } => forwarded(reach, name).await,
        }
    }
}

async fn administer(
    changes: &[AdminChange],
    ask: impl AsyncFn(proto::AdministerRequest) -> Result<proto::AdministerReply, Unanswered>,
) -> Administered {
    let mut done = Administered { outcomes: Vec::new(), sent: 0, failure: None };
    for part in changes.chunks(CHANGES_PER_REQUEST) {
        match ask(proto::AdministerRequest { changes: part.to_vec() }).await {
            Ok(reply) => {
                done.sent += part.len();
                let answered = reply.outcomes.len();
                done.outcomes.extend(reply.outcomes.into_iter().take(part.len()));
                if answered != part.len() {
                    let error = anyhow!("the broker was asked for {} changes and told of {answered}", part.len());
                    done.failure = Some(error);
                    break;
                }
            }
            Err(Unanswered { error, may_be_done }) => {
                done.sent += if may_be_done { part.len() } else { 0 };
                done.failure = Some(error);
                break;
            }
        }
    }
    done
}

/// Looks for a primary and asks it; while there is none, or it has lost the role, again and again for [`FOUND_WITHIN`].
async fn ask<P, T, L>(look: impl Fn() -> L, call: impl AsyncFn(P) -> Result<T, tonic::Status>) -> Result<T, Unanswered>
where
    L: Future<Output = Result<P, NotReached>>,
{
    let deadline = Instant::now() + FOUND_WITHIN;
    let mut refusal = anyhow!("nobody answers");
    while Instant::now() < deadline {
        match timeout_at(deadline, look()).await {
            Ok(Ok(primary)) => match timeout(ANSWER_WITHIN, call(primary)).await {
                Ok(Ok(reply)) => return Ok(reply),
                // It has done nothing: it is not the primary any more, or is about not to be.
                Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                    refusal = anyhow!("{}", status.message());
                }
                Ok(Err(status)) => return Err(Unanswered::perhaps_done(anyhow!("{}", status.message()))),
                Err(_) => {
                    return Err(Unanswered::perhaps_done(anyhow!(
                        "no answer within {} s: it is done as soon as enough replicas are in sync, see `understudy status`",
                        ANSWER_WITHIN.as_secs()
                    )));
                }
            },
            Ok(Err(NotReached::Passing(error))) => refusal = error,
            Ok(Err(NotReached::Lasting(error))) => return Err(Unanswered::not_asked(error)),
            Err(_) => break,
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    let tried = format!("given up after {} s", FOUND_WITHIN.as_secs());
    Err(Unanswered::not_asked(refusal.context(tried)))
}

impl Unanswered {
    fn not_asked(error: anyhow::Error) -> Self {
        Self { error, may_be_done: false }
    }

    fn perhaps_done(error: anyhow::Error) -> Self {
        Self { error, may_be_done: true }
    }
}

impl From<anyhow::Error> for NotReached {
    fn from(error: anyhow::Error) -> Self {
        Self::Lasting(error)
    }
}

async fn local(dir: &Path) -> Result<Primary, NotReached> {
    let file = ClusterFile::read(dir).map_err(anyhow::Error::from)?;
    let tls = Tls::read(&file.tls_dir).map_err(anyhow::Error::from)?;
    let answers = ask_all(&file, &tls).await;
    let heard = file.brokers.iter().zip(&answers).filter_map(|(broker, answer)| {
        let status = answer.as_ref().ok().filter(|status| status.role() == proto::Role::Primary)?;
        Some((broker, status.epoch))
    });
    let Some((broker, _)) = heard.max_by_key(|(_, epoch)| *epoch) else {
        return Err(NotReached::Passing(anyhow!("no broker serves as primary now")));
    };
    let client = connected(broker.grpc, &tls).await?;
    Ok(Primary { client, _forward: None })
}

async fn forwarded(reach: &ReachOptions, name: &str) -> Result<Primary, NotReached> {
    let kubernetes = Kubernetes::reach(reach).await?;
    let (pod, tls) = primary_of(&kubernetes, name).await?;
    let forward = forward(port_forward(reach, &kubernetes.namespace, &pod)).await?;
    let client = connected(forward.address, &tls).await?;
    Ok(Primary { client, _forward: Some(forward) })
}

/// One that has just died still has its name in the status, and `kubectl` forwards to its pod: it has heard nothing, and soon another
/// is the primary.
async fn connected(address: SocketAddr, tls: &Tls) -> Result<ControlClient<Channel>, NotReached> {
    control::connected(address, tls).await.map_err(|error| match error {
        ControlError::Silent { .. } => NotReached::Passing(error.into()),
        ControlError::Read { .. } | ControlError::Certificates { .. } => NotReached::Lasting(error.into()),
    })
}

/// Its pod, and how it is spoken to.
async fn primary_of(kubernetes: &Kubernetes, name: &str) -> Result<(String, Tls), NotReached> {
    let cluster = kubernetes.cluster(Some(name)).await?;
    let Some(pod) = cluster.primary() else {
        let why = cluster.condition_text("Available");
        return Err(NotReached::Passing(anyhow!("no pod serves as primary now: {why}")));
    };
    let secrets: Api<Secret> = kubernetes.api();
    let secret = format!("{name}-tls");
    let found = secrets.get(&secret).await.map_err(said);
    let found = found.with_context(|| format!("the Secret {secret} cannot be read"))?;
    let field = |field: &str| {
        let value = found.data.as_ref().and_then(|data| data.get(field));
        value.map(|value| value.0.clone()).with_context(|| format!("the Secret {secret} has no {field}"))
    };
    Ok((pod.to_owned(), Tls::of(&field("ca.crt")?, &field("tls.crt")?, &field("tls.key")?)))
}

fn port_forward(reach: &ReachOptions, namespace: &str, pod: &str) -> Command {
    let target = format!("pod/{pod}");
    let mut command = Command::new("kubectl");
    if let Some(context) = &reach.context {
        command.arg("--context").arg(context);
    }
    if let Some(kubeconfig) = &reach.kubeconfig {
        command.arg("--kubeconfig").arg(kubeconfig);
    }
    let port = format!(":{GRPC_PORT}");
    command.args(["port-forward", "--namespace", namespace, "--address", "127.0.0.1", &target, &port]);
    command
}

async fn forward(mut kubectl: Command) -> Result<Forward, NotReached> {
    kubectl.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = kubectl.spawn().context("kubectl, by which the pod is reached, cannot be started")?;
    let output = child.stdout.take().context("kubectl says nothing")?;
    let complaints = tokio::spawn(drained(child.stderr.take().context("kubectl says nothing")?));
    let mut output = BufReader::new(output).lines();
    let line = timeout(FORWARDED_WITHIN, output.next_line()).await.context("kubectl port-forward says nothing")?;
    let Some(line) = line.context("kubectl port-forward cannot be heard")? else {
        return Err(ended(&complaints.await.unwrap_or_default()));
    };
    let address = forwarded_from(&line).with_context(|| format!("kubectl port-forward says {line:?}"))?;
    Ok(Forward { address, _child: child, _output: output })
}

/// Reads to the end, since a process whose words nobody takes would wait, and keeps the beginning.
async fn drained(mut from: impl AsyncRead + Unpin) -> String {
    let (mut kept, mut bytes) = (Vec::new(), [0; 1024]);
    while let Ok(read @ 1..) = from.read(&mut bytes).await {
        let room = MAX_COMPLAINT_BYTES - kept.len();
        kept.extend_from_slice(&bytes[..read.min(room)]);
    }
    String::from_utf8_lossy(&kept).trim().to_owned()
}

/// `complaint`: what `kubectl` said before. A pod that is gone, or is not up yet, is soon not the primary's or soon up.
fn ended(complaint: &str) -> NotReached {
    let error = anyhow!("kubectl port-forward has ended: {complaint}");
    let is_passing = ["(NotFound): pods", "pod is not running"].iter().any(|sign| complaint.contains(sign));
    if is_passing { NotReached::Passing(error) } else { NotReached::Lasting(error) }
}

/// Of a line like `Forwarding from 127.0.0.1:40123 -> 7672`.
fn forwarded_from(line: &str) -> Option<SocketAddr> {
    line.strip_prefix("Forwarding from ")?.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Mutex;

    use super::*;
    use crate::dev::pki;
    use crate::fake_api::{FakeApi, cluster_path};

    #[test]
    fn where_kubectl_listens_is_read_from_its_first_line() {
        let address = forwarded_from("Forwarding from 127.0.0.1:40123 -> 7672").unwrap();
        assert_eq!(address, ([127, 0, 0, 1], 40123).into());
        assert_eq!(forwarded_from("error: unable to listen"), None);
    }

    /// Looks that find these, one after another, and how often was looked.
    struct Looks(Mutex<(VecDeque<Result<&'static str, NotReached>>, usize)>);

    impl Looks {
        fn new(found: impl IntoIterator<Item = Result<&'static str, NotReached>>) -> Self {
            Self(Mutex::new((found.into_iter().collect(), 0)))
        }

        /// When there are none left nobody answers.
        async fn next(&self) -> Result<&'static str, NotReached> {
            let found = {
                let mut looks = self.0.lock().unwrap();
                looks.1 += 1;
                looks.0.pop_front()
            };
            match found {
                Some(found) => found,
                None => std::future::pending().await,
            }
        }

        fn count(&self) -> usize {
            self.0.lock().unwrap().1
        }
    }

    fn passing(text: &'static str) -> Result<&'static str, NotReached> {
        Err(NotReached::Passing(anyhow!(text)))
    }

    fn described(unanswered: &Unanswered) -> String {
        format!("{:#}", unanswered.error)
    }

    async fn asked(looks: &Looks, answer: impl Fn(&str) -> Result<u8, tonic::Status>) -> Result<u8, Unanswered> {
        ask(|| looks.next(), async |primary: &'static str| answer(primary)).await
    }

    #[tokio::test(start_paused = true)]
    async fn what_passes_is_waited_for_and_what_lasts_is_told_at_once() {
        let looks = Looks::new([passing("none"), Ok("old"), Ok("new")]);
        let answer = |primary: &str| match primary {
            "old" => Err(tonic::Status::failed_precondition("not the primary")),
            _ => Ok(7),
        };
        assert_eq!(asked(&looks, answer).await.unwrap(), 7);

        let looks = Looks::new([Err(NotReached::Lasting(anyhow!("forbidden"))), Ok("never")]);
        let refused = asked(&looks, |_| Ok(7)).await.unwrap_err();
        assert_eq!((described(&refused).as_str(), refused.may_be_done, looks.count()), ("forbidden", false, 1));

        let looks = Looks::new([Ok("primary"), Ok("never")]);
        let refused = asked(&looks, |_| Err(tonic::Status::invalid_argument("no such kind"))).await.unwrap_err();
        assert_eq!((described(&refused).as_str(), refused.may_be_done, looks.count()), ("no such kind", true, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn one_limit_is_around_all_looks() {
        let began = Instant::now();
        let looks = Looks::new((0..10_000).map(|_| passing("no pod serves as primary now")));
        let refused = asked(&looks, |_| Ok(7)).await.unwrap_err();
        assert_eq!(described(&refused), "given up after 20 s: no pod serves as primary now");
        assert!(began.elapsed() < FOUND_WITHIN + LOOK_AGAIN, "{:?}", began.elapsed());

        // An API server that does not answer.
        let began = Instant::now();
        let looks = Looks::new([passing("none")]);
        let refused = asked(&looks, |_| Ok(7)).await.unwrap_err();
        assert_eq!((described(&refused).as_str(), looks.count()), ("given up after 20 s: none", 2));
        assert!(began.elapsed() < FOUND_WITHIN + LOOK_AGAIN, "{:?}", began.elapsed());

        // A primary that has heard it.
        let looks = Looks::new([Ok("primary")]);
        let unanswered = ask(|| looks.next(), async |_: &str| std::future::pending::<Result<u8, _>>().await).await;
        let unanswered = unanswered.unwrap_err();
        assert!(unanswered.may_be_done && described(&unanswered).starts_with("no answer within 15 s"));
    }

    #[tokio::test]
    async fn a_wrong_name_and_a_missing_right_last_and_no_primary_passes() {
        let api = FakeApi::with_cluster("orders");
        let kubernetes = api.kubernetes();
        let found = async |name| match primary_of(&kubernetes, name).await {
            Ok((pod, _)) => format!("found: {pod}"),
            Err(NotReached::Passing(error)) => format!("passing: {error:#}"),
            Err(NotReached::Lasting(error)) => format!("lasting: {error:#}"),
        };
        let secret = "/api/v1/namespaces/shop/secrets/orders-tls";
        assert_eq!(found("order").await, "lasting: there is no BrokerCluster order in namespace shop");
        assert_eq!(found("orders").await, "lasting: the Secret orders-tls cannot be read: NotFound (404)");
        api.refuse(secret, http::StatusCode::FORBIDDEN);
        assert_eq!(found("orders").await, "lasting: the Secret orders-tls cannot be read: Forbidden (403)");
        api.change(&cluster_path("orders"), |cluster| cluster["status"]["primary"] = serde_json::Value::Null);
        let expected = "passing: no pod serves as primary now: Available is True, PrimaryServing";
        assert!(found("orders").await.starts_with(expected), "{}", found("orders").await);
    }

    /// What a process like kubectl makes of it.
    async fn forwarding(mut command: Command, arguments: &[&str]) -> String {
        command.args(arguments);
        match forward(command).await {
            Ok(forward) => format!("from {}", forward.address),
            Err(NotReached::Passing(error)) => format!("passing: {error:#}"),
            Err(NotReached::Lasting(error)) => format!("lasting: {error:#}"),
        }
    }

    #[tokio::test]
    async fn why_kubectl_forwards_nothing_is_told() {
        let shell = async |script: &str| forwarding(Command::new("sh"), &["-c", script]).await;
        let listening = "echo 'Forwarding from 127.0.0.1:40123 -> 7672'; exec sleep 60";
        assert_eq!(shell(listening).await, "from 127.0.0.1:40123");
        let forbidden = "Error from server (Forbidden): pods \"orders-0\" is forbidden: User \"anna\" cannot get";
        let said = shell(&format!("echo '{forbidden}' >&2; exit 1")).await;
        assert_eq!(said, format!("lasting: kubectl port-forward has ended: {forbidden}"));
        for passing in [
            "Error from server (NotFound): pods \"orders-0\" not found",
            "error: unable to forward port because pod is not running. Current status=Pending",
        ] {
            let said = shell(&format!("echo '{passing}' >&2; exit 1")).await;
            assert_eq!(said, format!("passing: kubectl port-forward has ended: {passing}"));
        }
        let absent = forwarding(Command::new("/no/kubectl"), &[]).await;
        let expected = "lasting: kubectl, by which the pod is reached, cannot be started: No such file";
        assert!(absent.starts_with(expected), "{absent}");
    }

    #[tokio::test]
    async fn a_broker_that_is_gone_has_heard_nothing_and_is_looked_for_again() {
        let dir = tempfile::tempdir().unwrap();
        pki::ensure(dir.path(), pki::Use::Peers, time::OffsetDateTime::now_utc()).unwrap();
        let tls = Tls::read(dir.path()).unwrap();
        // Nobody there, and, as behind kubectl, somebody who takes the connection and ends it.
        let gone = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let hangs_up = listener.local_addr().unwrap();
        std::thread::spawn(move || listener.incoming().take(1).for_each(drop));
        for address in [gone, hangs_up] {
            let found = connected(address, &tls).await.map(drop);
            assert!(matches!(found, Err(NotReached::Passing(_))), "{found:?}");
        }
    }

    #[tokio::test]
    async fn what_was_answered_what_was_sent_and_what_was_not() {
        let changes = vec![AdminChange::default(); 450];
        let answered = |request: &proto::AdministerRequest, less: usize| proto::AdministerReply {
            outcomes: vec![AdminOutcome::default(); request.changes.len() - less],
        };
        let all = administer(&changes, async |request| Ok(answered(&request, 0))).await;
        assert_eq!((all.outcomes.len(), all.sent, all.failure.is_none()), (450, 450, true));

        // The second of three requests has no answer; the third is not made.
        for (may_be_done, sent) in [(true, 400), (false, 200)] {
            let requests = Mutex::new(0);
            let broken = administer(&changes, async |request| {
                let mut requests = requests.lock().unwrap();
                *requests += 1;
                match *requests {
                    1 => Ok(answered(&request, 0)),
                    _ => Err(Unanswered { error: anyhow!("away"), may_be_done }),
                }
            });
            let broken = broken.await;
            assert_eq!((broken.outcomes.len(), broken.sent), (200, sent));
            assert_eq!((broken.failure.unwrap().to_string().as_str(), *requests.lock().unwrap()), ("away", 2));
        }

        let short = administer(&changes, async |request| Ok(answered(&request, 1))).await;
        assert_eq!((short.outcomes.len(), short.sent), (199, 200));
        assert_eq!(short.failure.unwrap().to_string(), "the broker was asked for 200 changes and told of 199");
    }
}
