//! The direction of the imports between the top-level modules.

use std::path::Path;

use crate::imports::violations;

/// A module may import only those listed before it.
const LAYERS: [&str; 10] = [
    "output",
    "prompt",
    "private_file",
    "arguments",
    "control",
    "kubernetes",
    "fake_api",
    "local",
    "summary",
    "commands",
];

#[test]
fn modules_import_only_lower_layers() {
    let found = violations(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &LAYERS);
    // The exception is in unit tests: `fake_api` exists only there, and builds the client that they test.
    assert_eq!(found, ["kubernetes/mod.rs imports fake_api"]);
}
