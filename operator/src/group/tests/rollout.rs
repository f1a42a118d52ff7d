//! A changed template reaches one set at a time.

use serde_json::{Value, json};

use super::world::{World, cluster_path, cluster_status};

fn spec(image: &str) -> Value {
    json!({"sets": 3, "spreadPrimaries": false, "template": {"image": image}})
}

fn images(world: &World) -> String {
    let image = |set| world.cluster(set).unwrap()["spec"]["image"].as_str().unwrap().to_owned();
    ["shop-0", "shop-1", "shop-2"].map(image).join(" ")
}

fn set_not_ready(world: &World, set: &str, is_available: bool) {
    let mut status = cluster_status(set, 0);
    status["conditions"][0]["status"] = "False".into();
    status["conditions"][0]["message"] = "a pod is starting".into();
    status["conditions"][1]["status"] = if is_available { "True" } else { "False" }.into();
    world.state().statuses.insert(set.into(), status);
}

/// `shop-2` has the image `bad`, and does not become ready.
async fn stuck() -> World {
    let mut world = World::running(spec("old")).await;
    world.set_spec(spec("bad"));
    world.pass(2).await;
    set_not_ready(&world, "shop-2", true);
    world.settle().await;
    assert_eq!(images(&world), "old old bad");
    world
}

#[tokio::test]
async fn the_next_set_is_updated_when_the_last_is_ready_and_the_first_set_goes_last() {
    let mut world = stuck().await;
    assert_eq!(
        world.ready(),
        "SetsUpdating: updating one set at a time: 2 more will get the template after shop-2 is ready: a pod is starting"
    );
    // A status from before the change proves nothing.
    let mut earlier = cluster_status("shop-2", 0);
    earlier["conditions"][0]["observedGeneration"] = 1.into();
    world.state().statuses.insert("shop-2".into(), earlier);
    world.settle().await;
    assert_eq!(images(&world), "old old bad");

    world.state().statuses.clear();
    for expected in ["old bad bad", "bad bad bad"] {
        world.restart(world.api.client());
        world.pass(2).await;
        assert_eq!(images(&world), expected);
    }
    world.pass(2).await;
    assert_eq!(world.ready(), "AsSpecified: all sets and gateways are ready");
}

#[tokio::test]
async fn a_set_that_a_template_broke_gets_the_correction() {
    for (image, expected) in [("old", "old old old"), ("fixed", "old old fixed")] {
        let mut world = stuck().await;
        world.set_spec(spec(image));
        world.settle().await;
        assert_eq!(images(&world), expected);
    }
}

#[tokio::test]
async fn degraded_sets_go_first_and_only_those_that_are_down_go_together() {
    for (is_available, expected) in [(true, "old new old"), (false, "new new old")] {
        let mut world = World::running(spec("old")).await;
        set_not_ready(&world, "shop-0", is_available);
        set_not_ready(&world, "shop-1", is_available);
        world.set_spec(spec("new"));
        world.settle().await;
        assert_eq!(images(&world), expected);
    }
}

#[tokio::test]
async fn a_set_in_maintenance_holds_no_other_back() {
    let mut world = stuck().await;
    world.api.change(&cluster_path("shop-2"), |set| {
        set["metadata"]["annotations"]["understudy.dev/maintenance"] = "on".into();
    });
    world.settle().await;
    assert_eq!(images(&world), "bad bad bad");
}

#[tokio::test]
async fn a_new_password_reaches_a_set_that_waits() {
    let mut world = stuck().await;
    let version = |world: &World, set| {
        world.cluster(set).unwrap()["metadata"]["annotations"]["understudy.dev/user-version"].take()
    };
    let before = version(&world, "shop-1");
    world.set_password("shop-0", "rotated");
    world.pass(30).await;
    assert_ne!(version(&world, "shop-1"), before);
    assert_eq!((version(&world, "shop-1"), images(&world)), (version(&world, "shop-2"), "old old bad".into()));
}
