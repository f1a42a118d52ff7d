//! Groups of real clusters. This file is the harness: sets with one CA, and requests over gRPC.

mod api;
mod backups;
mod branches;
mod catalog;
mod fragments;
mod links;
mod message_ids;
mod moves;
mod pauses;
mod pulls;
mod recovery;
mod revocations;
mod sessions;
mod temporary;

use std::cell::RefCell;
use std::net::SocketAddr;

use serde_json::{Value, json};
use tempfile::TempDir;
use understudy_group::{GroupStatus, SetState};
use understudy_proto::admin_change::Change;
use understudy_proto::admin_outcome::Kind;
use understudy_proto::control_client::ControlClient;
use understudy_proto::management_client::ManagementClient;
use understudy_proto::{self as wire, http_request};
use understudy_protocol::{ClientConfig, ClientEnd};

use crate::harness::{
    Broker, Client, Cluster, Settings, Single, await_some, await_true, free_ports, loopback, write_certificates,
};

const GROUP: &str = "/api/understudy/group";

/// The group `shop`, with the sets `shop-0`, `shop-1` and so on.
struct Group {
    sets: Vec<Set>,
    /// Part of every spec that the harness sends.
    rules: Value,
    tls: TempDir,
}

struct Set {
    name: String,
    replicas: Replicas,
    /// By broker: the group port and the management port.
    ports: Vec<[u16; 2]>,
}

enum Replicas {
    One(Box<Single>),
    Three(Cluster),
}

impl Group {
    /// One set for each number of replicas, which is 1 or 3. All are active on return.
    fn start(replicas: &[usize]) -> Self {
        Self::start_with(replicas, json!([]), |_| {})
    }

    fn start_with(replicas: &[usize], rules: Value, change: impl Fn(&mut Settings)) -> Self {
        let mut group = Self::standalone(&[]);
        replicas.iter().for_each(|count| group.add_set(*count, &change));
        group.rules = rules;
        group.form();
        group
    }

    /// The sets run with the group flags, but no spec is sent.
    fn standalone(replicas: &[usize]) -> Self {
        let mut group = Self { sets: Vec::new(), rules: json!([]), tls: tempfile::tempdir().unwrap() };
        write_certificates(group.tls.path());
        replicas.iter().for_each(|count| group.add_set(*count, |_| {}));
        group
    }

    /// Starts another set, which joins with the next spec.
    fn add_set(&mut self, replicas: usize, change: impl Fn(&mut Settings)) {
        let (name, ports) = (format!("shop-{}", self.sets.len()), RefCell::new(Vec::new()));
        let configure = |settings: &mut Settings| {
            let [group, management] = free_ports();
            ports.borrow_mut().push([group, management]);
            settings.extra.extend(understudy_proto::launch::group_member(&name, loopback(group), self.tls.path()));
            settings.extra.push(format!("--management-listen={}", loopback(management)));
            change(settings);
        };
        let replicas = match replicas {
            1 => Replicas::One(Box::new(Single::start_with(configure))),
            3 => Replicas::Three(Cluster::start_with(configure)),
            other => panic!("a set has 1 or 3 replicas, not {other}"),
        };
        self.sets.push(Set { name, replicas, ports: ports.into_inner() });
    }

    fn spec(&self) -> Value {
        let describe = |set: &Set| {
            let addresses: Vec<_> = set.ports.iter().map(|[group, _]| loopback(*group).to_string()).collect();
            json!({"name": set.name, "addresses": addresses})
        };
        let sets: Vec<_> = self.sets.iter().map(describe).collect();
        json!({"name": "shop", "id": "test", "sets": sets, "rules": self.rules})
    }

    /// Sends the spec, and waits until every set is active and knows that the others are.
    #[track_caller]
    fn form(&self) {
        self.send_spec(&self.spec());
        self.await_status("all sets are active", |status| status.sets.iter().all(|set| set.state == SetState::Active));
        self.sets[0].administer([add_vhost("/")]);
    }

    /// Repeats it while a new cluster has yet to reach the cluster version that groups need.
    #[track_caller]
    fn send_spec(&self, spec: &Value) {
        await_true("the spec is accepted", || {
            let (status, body) = self.sets[0].request("PUT", GROUP, spec);
            assert!(status == 204 || status == 503 || body.to_string().contains("cluster version"), "{status}: {body}");
            status == 204
        });
    }

    #[track_caller]
    fn status(&self) -> GroupStatus {
        self.await_status("the first set answers", |_| true)
    }

    #[track_caller]
    fn await_status(&self, what: &str, holds: impl Fn(&GroupStatus) -> bool) -> GroupStatus {
        let mut last = LastStatus(Value::Null);
        await_some(what, || {
            let status;
            (status, last.0) = self.sets[0].request("GET", GROUP, &Value::Null);
            (status == 200).then(|| serde_json::from_value(last.0.clone()).unwrap()).filter(&holds)
        })
    }

    /// Kills a set of one broker, and waits until the first set has failed to connect to it. A request that is sent earlier may
    /// be written to the old connection, and its outcome is then unknown.
    #[track_caller]
    fn kill_set(&mut self, at: usize) {
        self.sets[at].brokers_mut()[0].kill();
        self.await_status("the first set cannot reach it", |status| {
            status.sets[at].problem.as_ref().is_some_and(|problem| problem.contains("cannot reach the primary"))
        });
    }

    /// The position of the set that owns the virtual host.
    #[track_caller]
    fn owner(&self, vhost: &str) -> usize {
        let owner = self.status().vhost(vhost).and_then(|vhost| vhost.set.clone());
        self.sets.iter().position(|set| Some(&set.name) == owner.as_ref()).expect("the virtual host has an owner")
    }

    /// A client of the virtual host's owner.
    #[track_caller]
    fn client(&self, vhost: &str) -> Client {
        self.sets[self.owner(vhost)].client(vhost)
    }

    /// Creates a virtual host, which a rule or the load places.
    #[track_caller]
    fn add_vhost(&self, vhost: &str) {
        self.sets[0].administer([add_vhost(vhost)]);
    }

    /// Moves a virtual host, and waits for the end of the move.
    #[track_caller]
    fn move_vhost(&self, vhost: &str, to: usize) {
        let (path, to) = (format!("{GROUP}/vhosts/{}/move", vhost.replace('/', "%2F")), &self.sets[to].name);
        self.sets[0].expect(202, "POST", &path, &json!({"to": to}));
        self.await_status("the move has ended", |status| {
            status.vhost(vhost).is_some_and(|vhost| vhost.set.as_ref() == Some(to) && vhost.moving.is_none())
        });
    }
}

impl Set {
    fn brokers(&self) -> &[Broker] {
        match &self.replicas {
            Replicas::One(single) => std::slice::from_ref(single),
            Replicas::Three(cluster) => &cluster.brokers,
        }
    }

    fn brokers_mut(&mut self) -> &mut [Broker] {
        match &mut self.replicas {
            Replicas::One(single) => std::slice::from_mut(single),
            Replicas::Three(cluster) => &mut cluster.brokers,
        }
    }

    /// The primary's position in [`Self::brokers`]. Waits until there is one.
    #[track_caller]
    fn primary_at(&self) -> usize {
        match &self.replicas {
            Replicas::One(single) => {
                single.await_ready();
                0
            }
            Replicas::Three(cluster) => cluster.primary(),
        }
    }

    #[track_caller]
    fn primary(&self) -> &Broker {
        &self.brokers()[self.primary_at()]
    }

    /// Kills the primary of three replicas, and waits for its successor.
    #[track_caller]
    fn fail_over(&mut self) {
        let old = self.primary_at();
        self.brokers_mut()[old].kill();
        await_true("another broker is the primary", || self.primary_at() != old);
    }

    /// The primary's HTTP API.
    fn management(&self) -> SocketAddr {
        loopback(self.ports[self.primary_at()][1])
    }

    /// Logs in to the primary as `guest`.
    fn connect(&self, vhost: &str) -> Result<Client, ClientEnd> {
        let config = ClientConfig { virtual_host: vhost.to_owned(), heartbeat_seconds: 0, ..ClientConfig::default() };
        Client::connect(self.primary().amqp(), config)
    }

    #[track_caller]
    fn client(&self, vhost: &str) -> Client {
        match self.connect(vhost) {
            Ok(client) => client,
            Err(end) => panic!("no connection to vhost '{vhost}' in {}: {end}", self.name),
        }
    }

    /// An HTTP request to the primary over gRPC, as an administrator. A failed call counts as 503, and no body as `null`.
    fn request(&self, method: &str, path: &str, body: &Value) -> (u32, Value) {
        let request = wire::HttpRequest {
            method: method.to_owned(),
            target: path.to_owned(),
            headers: Vec::new(),
            body: if body.is_null() { String::new() } else { body.to_string() }.into(),
            caller: Some(http_request::Caller::Administrator("test".to_owned())),
        };
        let answer = self.primary().over_grpc(async |channel| {
            let mut pieces = ManagementClient::new(channel).call(request).await?.into_inner();
            let (mut status, mut body) = (0, Vec::new());
            while let Some(piece) = pieces.message().await? {
                status = status.max(piece.status);
                body.extend_from_slice(&piece.body);
            }
            Ok(tonic::Response::new((status, serde_json::from_slice(&body).unwrap_or_default())))
        });
        answer.unwrap_or_else(|status| (503, json!({"reason": status.message()})))
    }

    #[track_caller]
    fn expect(&self, status: u32, method: &str, path: &str, body: &Value) -> Value {
        let answer = self.request(method, path, body);
        assert_eq!(answer.0, status, "{method} {path}: {}", answer.1);
        answer.1
    }

    /// `Control.Administer` on the primary.
    fn try_administer(&self, changes: impl IntoIterator<Item = Change>) -> Result<Vec<wire::AdminOutcome>, String> {
        let changes = changes.into_iter().map(|change| wire::AdminChange { change: Some(change) }).collect();
        let call = async |channel| ControlClient::new(channel).administer(wire::AdministerRequest { changes }).await;
        self.primary().over_grpc(call).map(|reply| reply.outcomes).map_err(|status| status.message().to_owned())
    }

    /// Asserts that no change is refused.
    #[track_caller]
    fn administer(&self, changes: impl IntoIterator<Item = Change>) {
        for outcome in self.try_administer(changes).unwrap() {
            assert!(matches!(outcome.kind(), Kind::Changed | Kind::Unchanged), "{}", outcome.why);
        }
    }

    /// `Control.ReadDefinitions` on the primary. Without topology, the set answers from its own log.
    fn definitions(&self, topology: bool) -> Result<wire::Definitions, String> {
        let read = self.primary().over_grpc(async |channel| {
            let request = wire::ReadDefinitionsRequest { topology };
            let mut parts = ControlClient::new(channel).read_definitions(request).await?.into_inner();
            let mut whole = wire::Definitions::default();
            while let Some(part) = parts.message().await? {
                whole.append(part);
            }
            Ok(tonic::Response::new(whole))
        });
        read.map_err(|status| status.message().to_owned())
    }
}

fn add_vhost(name: &str) -> Change {
    Change::AddVhost(wire::VhostDefinition { name: name.to_owned(), ..Default::default() })
}

/// Shows the last answer if a wait fails.
struct LastStatus(Value);

impl Drop for LastStatus {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the group's last status:\n{}", self.0);
        }
    }
}
