//! When the controller asks for switchovers. `ring` tests which ones it chooses.

use serde_json::{Value, json};
use understudy_group::{MoveProgress, VhostStatus};

use super::world::{World, cluster_path, cluster_status};
use crate::model::node::{NodeFacts, Nodes};

const SETS: [&str; 3] = ["shop-0", "shop-1", "shop-2"];
const ANNOTATION: &str = "understudy.dev/switchover";

/// The pods that annotations ask for.
fn requests(world: &World) -> Vec<String> {
    let request = |set| world.cluster(set).unwrap()["metadata"]["annotations"][ANNOTATION].as_str().map(str::to_owned);
    SETS.into_iter().filter_map(request).collect()
}

/// Answers the one request as a supervisor would, with the primary at `ordinal` afterwards.
fn answer(world: &World, set: &str, ordinal: usize, outcome: &str) {
    let mut status = cluster_status(set, ordinal);
    status["lastSwitchover"] = json!({"to": "", "outcome": outcome, "message": "", "at": world.now.to_string()});
    world.state().statuses.insert(set.into(), status);
    world.api.change(&cluster_path(set), |cluster| {
        cluster["metadata"]["annotations"].as_object_mut().unwrap().remove(ANNOTATION).unwrap();
    });
}

/// Three sets with their primaries on `a`, `b` and `a`, as after the loss of node `c`.
async fn uneven(change: impl Fn(&World, &mut Value)) -> World {
    let world = World::running(json!({"sets": 3, "spreadPrimaries": false})).await;
    for (set, primary) in SETS.into_iter().zip([0, 1, 0]) {
        let mut status = cluster_status(set, primary);
        change(&world, &mut status);
        world.state().statuses.insert(set.into(), status);
    }
    world.set_spec(json!({"sets": 3}));
    world
}

#[tokio::test]
async fn primaries_move_one_at_a_time() {
    let mut world = World::running(json!({"sets": 3})).await;
    assert_eq!(requests(&world), ["shop-0-1"]);
    answer(&world, "shop-0", 1, "Done");
    world.pass(4).await;
    assert!(requests(&world).is_empty());
    world.pass(1).await;
    assert_eq!(requests(&world), ["shop-1-2"]);
    answer(&world, "shop-1", 2, "Done");
    world.pass(600).await;
    assert!(requests(&world).is_empty() && world.condition("PrimariesSpread").unwrap().starts_with("Even"));
    assert_eq!(Vec::from_iter(world.status().sets.into_iter().filter_map(|set| set.node)), ["b", "c", "a"]);
}

#[tokio::test]
async fn a_node_that_has_just_returned_gets_no_primary() {
    let mut world =
        uneven(|world, status| status["conditions"][0]["lastTransitionTime"] = json!(world.now.to_string())).await;
    world.pass(29).await;
    assert!(requests(&world).is_empty() && world.condition("PrimariesSpread").unwrap().starts_with("Spreading"));
    world.pass(1).await;
    assert_eq!(requests(&world), ["shop-0-2"]);
}

#[tokio::test]
async fn a_primary_that_has_replaced_one_with_a_slow_disk_stays() {
    for (reason, moves) in [("Switchover", 1), ("DiskSlow", 0)] {
        let mut world =
            uneven(|_, status| status["lastFailover"] = json!({"to": "", "epoch": 2, "reason": reason})).await;
        world.pass(600).await;
        assert_eq!(requests(&world).len(), moves, "{reason}");
    }
}

#[tokio::test]
async fn a_refused_switchover_is_not_repeated_at_once() {
    let mut world = uneven(|_, _| {}).await;
    world.pass(1).await;
    answer(&world, "shop-0", 0, "Refused");
    world.pass(5).await;
    assert_eq!(requests(&world), ["shop-2-2"]);
}

#[tokio::test]
async fn only_a_steady_set_moves_and_only_to_a_usable_backup() {
    let changes: [fn(&World, &mut Value); 9] = [
        |_, status| status["replicaStatuses"][2]["inSync"] = false.into(),
        |_, status| status["replicaStatuses"][2]["role"] = "Unreachable".into(),
        |_, status| status["conditions"][0]["reason"] = "Rolling".into(),
        |_, status| status["conditions"][0]["reason"] = "PodPending".into(),
        |_, status| status["conditions"][0]["reason"] = "NotInSync".into(),
        |_, status| status["conditions"][0]["observedGeneration"] = 0.into(),
        |world, _| {
            let moving = Some(MoveProgress { to: "shop-2".into(), ..MoveProgress::default() });
            world.state().map.vhosts =
                vec![VhostStatus { set: Some("shop-0".into()), moving, ..VhostStatus::default() }];
        },
        |world, _| {
            let node = |name: &str| (name.to_owned(), NodeFacts { cordoned: name == "c", ready: true, zone: None });
            world.state().nodes = Nodes::listed(["a", "b", "c"].map(node).into());
        },
        |world, _| {
            for set in SETS {
                let maintenance =
                    |it: &mut Value| it["metadata"]["annotations"]["understudy.dev/maintenance"] = "on".into();
                world.api.change(&cluster_path(set), maintenance);
            }
        },
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut world = uneven(change).await;
        world.pass(600).await;
        assert_eq!(requests(&world), [""; 0], "case {index}");
    }
}
