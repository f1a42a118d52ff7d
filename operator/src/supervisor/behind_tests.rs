//! Tests which actions wait until the StatefulSet matches the spec, and that other failures do not delay them.

use std::collections::BTreeMap;
use std::future::pending;

use kube::Client;
use kube::client::Body;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tower::service_fn;
use understudy_proto as wire;

use super::{Channels, Supervisor};
use crate::model::assignment::{Applied, Assignment, Problem, TlsMaterial, Workload};
use crate::model::pod::PodFacts;
use crate::model::rollout::RolloutStep;
use crate::model::scene::{Scene, hearing, name, pod, status};
use crate::reconcile::validate::example;
use crate::supervisor::observe::nodes;
use crate::supervisor::observe::peers::Peers;

/// All replicas are in sync, `orders-2` has an old template and old settings, and the PodMonitor cannot be created.
fn task(is_behind: bool) -> Supervisor {
    let tls = TlsMaterial { authorities: String::new(), certificate: String::new(), key: String::new() };
    let workload = Workload { pods: 3, update_revision: Some("new".into()), is_behind, ..Workload::default() };
    let applied = Applied { tls, certificates_end: BTreeMap::new(), workload, slice_version: None };
    let problem = Some(Problem { reason: "ApplyFailed", message: "no such kind".into() });
    let assignment = Assignment { problem, ..Assignment::new(example("u-1"), applied) };
    let client = Client::new(service_fn(|_| pending::<Result<http::Response<Body>, std::io::Error>>()), "default");
    let channels = Channels {
        stored_status: watch::channel(None).1,
        nodes: nodes::unwatched(),
        pods_to_keep: watch::channel(None).0,
        may_stop: watch::channel(false).0,
        reconcile: mpsc::channel(1).0,
    };
    let mut task = Supervisor::new(client, channels, assignment, Peers::new().0);
    let mut scene = Scene::new();
    let settings = wire::Settings { replicas: 3, min_in_sync: 1, consumer_timeout_ms: 1_800_000 };
    let backup = status(2, 1, wire::Role::Backup);
    let backup = wire::Status { settings: Some(settings), heard: hearing(None), ..backup };
    scene.observed.handle_status(&name(2), backup, false, scene.now).unwrap();
    task.cx.started = Instant::now() - scene.now;
    task.observer.load(scene);
    for (ordinal, revision) in [(0, "new"), (1, "new"), (2, "old")] {
        let facts = pod(&format!("p{ordinal}"), &format!("c{ordinal}"));
        task.observer.handle_pod(name(ordinal), PodFacts { revision: Some(revision.into()), ready: true, ..facts });
    }
    task
}

#[tokio::test]
async fn a_pod_is_replaced_only_once_the_stateful_set_is_up_to_date() {
    for is_behind in [false, true] {
        let mut task = task(is_behind);
        task.roll_out();
        assert!(matches!(task.rollout.current(), RolloutStep::Delete { .. }), "{:?}", task.rollout.current());
        assert_eq!(task.jobs.len(), usize::from(!is_behind));
    }
}

#[tokio::test]
async fn settings_are_refreshed_only_once_the_config_map_is_up_to_date() {
    for is_behind in [false, true] {
        let mut task = task(is_behind);
        task.refresh_settings();
        assert_eq!(task.jobs.len(), usize::from(!is_behind));
    }
}

#[tokio::test]
async fn a_switchover_to_the_preferred_pod_waits_for_the_stateful_set() {
    for is_behind in [false, true] {
        let task = task(is_behind);
        assert_eq!(task.switchover.view(&task.cx, &task.observer, task.rollout.current()).is_quiet, !is_behind);
    }
}
