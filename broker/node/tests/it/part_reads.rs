//! A part that is missing from the log counts as damage, so parts are read only once the journal has them.

use crate::client::{Client, reject, take_large_message};
use crate::scene::Scene;

#[test]
fn a_rejected_large_message_is_read_only_after_it_is_written() {
    let mut scene = Scene::of_primary(&[1]);
    let client = Client::connect(&mut scene, 1);
    client.send(&mut scene, take_large_message().into_iter().chain([reject()]));
    assert_eq!(scene.io.requests().part_loads, []);
    scene.journal_completes();
    assert_eq!(scene.io.requests().part_loads.len(), 1);
}
