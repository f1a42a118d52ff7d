//! What a task leaves until the StatefulSet has its newest template, and does though something else has failed.

use std::collections::BTreeMap;
use std::future::pending;

use kube::Client;
use kube::client::Body;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tower::service_fn;
use understudy_proto as wire;

use super::pods::PodFacts;
use super::roll::RollStep;
use super::scene::{Scene, hearing, name, pod, status};
use super::task::{Surroundings, Task};
use super::{Assignment, nodes};
use crate::apply::{Applied, Workload};
use crate::build::TlsMaterial;
use crate::status::Problem;
use crate::validate::{Defaults, validate};

/// All are in sync, `orders-2` has an old template and old settings, and a PodMonitor cannot be made.
fn task(is_behind: bool) -> Task {
    let object = serde_json::json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1"}, "spec": {},
    });
    let object = serde_json::from_value(object).unwrap();
    let tls = TlsMaterial { authorities: String::new(), certificate: String::new(), key: String::new() };
    let workload = Workload { pods: 3, update_revision: Some("new".into()), is_behind, ..Workload::default() };
    let assignment = Assignment {
        target: validate(&object, &Defaults { broker_image: "broker".into(), ..Defaults::default() }).unwrap(),
        applied: Applied { tls, certificates_end: BTreeMap::new(), workload, slice_version: None },
        problem: Some(Problem { reason: "ApplyFailed", message: "no such kind".into() }),
        status: None,
    };
    let surroundings = Surroundings {
        may_stop: watch::channel(false).0,
        client: Client::new(service_fn(|_| pending::<Result<http::Response<Body>, std::io::Error>>()), "default"),
        cordoned: nodes::unwatched(),
        hold: watch::channel(0).0,
        released: mpsc::channel(1).0,
    };
    let mut task = Task::new(surroundings, watch::channel(assignment).1);
    let mut scene = Scene::new();
    let settings = wire::Settings { replicas: 3, min_in_sync: 1, consumer_timeout_ms: 1_800_000 };
    let backup = status(2, 1, wire::Role::Backup);
    let backup = wire::Status { settings: Some(settings), heard: hearing(None), ..backup };
    scene.sight.handle_status(&name(2), backup, false, scene.now).unwrap();
    for (ordinal, revision) in [(0, "new"), (1, "new"), (2, "old")] {
        let facts = pod(&format!("p{ordinal}"), &format!("c{ordinal}"));
        task.pods.insert(name(ordinal), PodFacts { revision: Some(revision.into()), ..facts });
    }
    (task.sight, task.tracker, task.started) = (scene.sight, scene.tracker, Instant::now() - scene.now);
    task
}

#[tokio::test]
async fn a_pod_is_replaced_once_the_next_one_would_be_another() {
    for is_behind in [false, true] {
        let mut task = task(is_behind);
        task.roll();
        assert!(matches!(task.roll, RollStep::Delete { .. }), "{:?}", task.roll);
        assert_eq!(task.jobs.len(), usize::from(!is_behind));
    }
}

#[tokio::test]
async fn settings_are_hurried_once_they_are_written() {
    for is_behind in [false, true] {
        let mut task = task(is_behind);
        task.hurry_settings();
        assert_eq!(task.jobs.len(), usize::from(!is_behind));
    }
}

#[tokio::test]
async fn the_role_goes_back_to_the_preferred_pod_once_nothing_is_to_be_replaced() {
    for is_behind in [false, true] {
        assert_eq!(task(is_behind).picture().is_quiet, !is_behind);
    }
}
