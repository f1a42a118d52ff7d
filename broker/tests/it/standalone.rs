//! `understudy standalone`, and how commands find a local cluster. `e2e/container` tests the image.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;
use understudy_protocol::ClientConfig;
use understudy_testkit::DevProcess;

use crate::harness::{Client, PATIENCE, Places, await_some, await_true, free_ports, loopback, program};

struct Container {
    home: TempDir,
    amqp: SocketAddr,
    process: Option<Child>,
    _places: Places,
}

impl Container {
    fn new(settings: &str) -> Self {
        let (places, home, [amqp, management, metrics]) = (Places::take(1), tempfile::tempdir().unwrap(), free_ports());
        let listeners = format!(
            "listeners.tcp.default = 127.0.0.1:{amqp}\nmanagement.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {management}\n\
             prometheus.tcp.ip = 127.0.0.1\nprometheus.tcp.port = {metrics}\n"
        );
        fs::write(home.path().join("rabbitmq.conf"), listeners + settings).unwrap();
        Self { home, amqp: loopback(amqp), process: None, _places: places }
    }

    fn command(&self) -> Command {
        let mut command = isolated(self.home.path(), "understudy");
        command
            .env("UNDERSTUDY_DIR", "data")
            .env("RABBITMQ_CONFIG_FILE", "rabbitmq.conf")
            .env("RABBITMQ_CONFIG_FILES", "none");
        command
    }

    fn start(&mut self, variables: &[(&str, &str)]) {
        let log = File::create(self.home.path().join("log")).unwrap();
        let mut command = self.command();
        command.arg("standalone").envs(variables.iter().copied()).stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(command.spawn().unwrap());
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).unwrap()
    }

    fn await_startup(&self) {
        await_true("the line that Testcontainers waits for", || self.log().contains("Server startup complete"));
    }

    fn await_exit(&mut self) -> Option<i32> {
        let process = self.process.as_mut().unwrap();
        await_some("the exit", || process.try_wait().unwrap()).code()
    }

    fn stop(&mut self) {
        let process = rustix::process::Pid::from_child(self.process.as_ref().unwrap());
        rustix::process::kill_process(process, rustix::process::Signal::TERM).unwrap();
        assert_eq!(self.await_exit(), Some(0), "{}", self.log());
    }

    fn client(&self, user: &str, password: &str) -> Option<Client> {
        Client::connect(self.amqp, login(user, password)).ok()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // The broker exits with its parent.
        self.process.iter_mut().for_each(|process| _ = (process.kill(), process.wait()));
    }
}

fn login(user: &str, password: &str) -> ClientConfig {
    ClientConfig { user: user.into(), password: password.into(), heartbeat_seconds: 0, ..Default::default() }
}

/// Sees no other test's clusters, and no kubeconfig.
fn isolated(home: &Path, name: &str) -> Command {
    let mut command = Command::new(program("understudy"));
    std::os::unix::process::CommandExt::arg0(&mut command, name);
    command.env_clear().env("HOME", home).env("TMPDIR", home).current_dir(home);
    command
}

/// The exit code, and all output.
fn outcome(command: &mut Command, words: &str) -> (i32, String) {
    let output = command.args(words.split(' ')).stdin(Stdio::null()).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn the_first_client_finds_all_definitions_and_guest_does_not_exist() {
    let mut container = Container::new("load_definitions = definitions.json\nheartbeat = 5");
    let queues = Value::from_iter((0..2000).map(|n| json!({"vhost": "/", "name": format!("q{n}"), "durable": true})));
    let definitions = json!({
        "users": [{"name": "app", "password": "secret", "tags": []}],
        "permissions": [{"user": "app", "vhost": "/", "configure": "^$", "write": ".*", "read": ".*"}],
        "queues": queues,
    });
    fs::write(container.home.path().join("definitions.json"), definitions.to_string()).unwrap();
    container.start(&[]);
    // The broker binds the port once as a test, and resets a client that connects just then.
    await_true("the port is open", || container.log().contains("starting"));
    let stream = TcpStream::connect(container.amqp).unwrap();
    assert_eq!(Client::over(stream, login("app", "secret")).unwrap().purge("q1999").unwrap(), 0);
    assert!(container.client("guest", "guest").is_none());
    assert!(container.log().contains("these settings are ignored: heartbeat"));
}

#[test]
fn messages_survive_a_restart_and_a_deleted_default_user_stays_deleted() {
    let mut container = Container::new("");
    container.start(&[]);
    container.await_startup();
    container.client("guest", "guest").unwrap().publishing_to("work").publish_confirmed("work", "kept").unwrap();
    for words in ["user add app secret", "permission set app .* .* .*", "user delete guest"] {
        assert_eq!(outcome(&mut container.command(), words).0, 0, "{words}");
    }
    container.stop();
    container.start(&[("RABBITMQ_DEFAULT_USER", "other")]);
    container.await_startup();
    assert!(container.log().contains("created only at the first start"));
    assert!(container.client("guest", "guest").or(container.client("other", "guest")).is_none());
    assert_eq!(container.client("app", "secret").unwrap().purge("work").unwrap(), 1);
}

#[test]
fn only_an_interrupted_first_start_changes_the_users_of_an_existing_store() {
    let mut container = Container::new("");
    container.start(&[("RABBITMQ_DEFAULT_PASS", "stored")]);
    container.await_startup();
    container.stop();
    // A backup contains the store, but not this file.
    let initialized = container.home.path().join("data/initialized");
    fs::remove_file(&initialized).unwrap();
    container.start(&[]);
    container.await_startup();
    assert!(container.client("guest", "guest").is_none());
    assert!(container.client("guest", "stored").is_some());
    assert_eq!(outcome(&mut container.command(), "permission clear guest").0, 0);
    assert!(container.client("guest", "stored").is_none());
    container.stop();

    fs::write(&initialized, "").unwrap();
    container.start(&[("RABBITMQ_DEFAULT_PASS", "stored")]);
    container.await_startup();
    assert!(container.client("guest", "stored").is_some());
}

#[test]
fn a_restart_discards_no_message_and_reports_a_password_that_it_does_not_change() {
    let mut container = Container::new("load_definitions = definitions.json");
    let policy = json!({"vhost": "/", "name": "cap", "pattern": "work", "definition": {"max-length": 1}});
    fs::write(container.home.path().join("definitions.json"), json!({"policies": [policy]}).to_string()).unwrap();
    let mut restart = |variables: &[(&str, &str)]| {
        container.process.is_some().then(|| container.stop());
        container.start(variables);
        container.await_startup();
        container.log()
    };
    assert!(restart(&[]).contains("no user exists"));
    let log = restart(&[("RABBITMQ_DEFAULT_PASS", "first")]);
    assert!(!log.contains("warning"), "{log}");
    let (code, output) = outcome(&mut container.command(), r#"policy set cap work {"max-length":9}"#);
    assert_eq!(code, 0, "{output}");
    let mut client = container.client("guest", "first").unwrap().publishing_to("work");
    for body in ["a", "b", "c"] {
        client.publish_confirmed("work", body).unwrap();
    }
    container.stop();
    container.start(&[("RABBITMQ_DEFAULT_PASS", "second")]);
    container.await_startup();
    assert_eq!(container.client("guest", "first").unwrap().purge("work").unwrap(), 3);
    let log = container.log();
    assert!(log.contains("could discard messages (discards: ") && log.contains("keeps its stored password"), "{log}");
}

#[test]
fn a_start_that_cannot_succeed_ends_with_the_cause() {
    for (settings, cause) in [
        ("load_definitions = missing.json", "cannot read missing.json"),
        ("load_definitions = rabbitmq.conf", "rabbitmq.conf is not a valid definitions file"),
        ("max_message_size = 0", "--max-message-size is 0"),
    ] {
        let mut container = Container::new(settings);
        container.start(&[]);
        assert_eq!(container.await_exit(), Some(1));
        assert!(
            container.log().contains(cause) && !container.log().contains("startup complete"),
            "{}",
            container.log()
        );
    }
}

#[test]
fn commands_find_the_only_local_cluster_unless_kubernetes_could_be_meant() {
    let (_places, home) = (Places::take(4), tempfile::tempdir().unwrap());
    let understudy = || isolated(home.path(), "understudy");
    let start = |name: &str| {
        let dev = DevProcess::start(DevProcess::command(understudy(), name).stderr(Stdio::null()), PATIENCE);
        dev.find_event("ready").unwrap();
        dev
    };
    let assert_refused = |command: &mut Command, words: &str, text: &str| {
        let (code, output) = outcome(command, words);
        assert!(code != 0 && output.contains(text) && !output.contains("using the local"), "{words}: {output}");
    };
    assert_refused(&mut understudy(), "queue list", "--cluster");
    let mut first = start("first");
    for words in ["queue create -- work", "queue list", "status", "logs", "switchover"] {
        let (code, output) = outcome(&mut understudy(), words);
        assert!(code == 0 && output.contains("using the local cluster in"), "{words}: {output}");
    }
    assert_refused(&mut understudy(), "queue list -n shop", "--cluster");
    assert_refused(&mut understudy(), "status orders", "Kubernetes configuration");
    assert_refused(&mut isolated(home.path(), "kubectl-understudy"), "queue list", "--cluster");
    assert_refused(understudy().env("KUBECONFIG", "absent"), "status", "Kubernetes configuration");
    fs::create_dir(home.path().join(".kube")).unwrap();
    fs::write(home.path().join(".kube/config"), "current-context: production").unwrap();
    assert_refused(&mut understudy(), "queue purge work --yes", "/first\n");
    assert_eq!(outcome(understudy().env("UNDERSTUDY_DIR", "first"), "queue purge work --yes").0, 0);
    fs::write(home.path().join(".kube/config"), "current-context: ''").unwrap();

    let _second = start("second");
    assert_refused(&mut understudy(), "queue list", "several local clusters");
    first.child.kill().and_then(|()| first.child.wait()).unwrap();
    assert!(outcome(&mut understudy(), "queue list").1.contains("/second\n"));
}
