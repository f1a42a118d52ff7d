//! Checks the direction of dependencies between the operator's folders.

use std::path::Path;

use crate::imports::{imported_modules, violations};

/// All top-level modules. Each may import only those listed before it.
const LAYERS: [&str; 11] = [
    "model",
    "metrics",
    "watch_retry",
    "reconcile",
    "status",
    "supervisor",
    "config",
    "controller",
    "http",
    "leader",
    "stop_after_writes",
];

fn check(layers: &[&str]) -> Vec<String> {
    violations(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), layers)
}

#[test]
fn folders_import_only_lower_layers() {
    assert_eq!(check(&LAYERS), [""; 0]);
}

#[test]
fn an_upward_import_and_an_unlisted_module_are_reported() {
    let found = check(&["supervisor", "model"]);
    for expected in ["supervisor/task.rs imports model", "status/mod.rs is in no layer"] {
        assert!(found.iter().any(|violation| violation == expected), "{expected}: {found:#?}");
    }
}

#[test]
fn the_scanner_resolves_paths_and_skips_comments_and_literals() {
    // Each source is scanned as a module two levels below the crate root.
    let table: [(&str, &[&str]); 9] = [
        ("use crate::a::B; fn f() { crate::c::d(); }", &["a", "c"]),
        ("use crate::{a::{x, y}, b,};", &["a", "b"]),
        ("use crate::*;", &["*"]),
        ("use super::sibling; pub(crate) fn f() {} pub(super) fn g() {}", &[]),
        ("use super::super::a;", &["a"]),
        ("mod tests { use super::super::sibling; use super::super::super::a; } use super::super::b;", &["a", "b"]),
        ("// crate::a\n/* crate::b */ use crate::c;", &["c"]),
        (r##"f("\" crate::a", r#"" crate::b"#, r"\", crate::c);"##, &["c"]),
        (r#"fn f<'a>(x: &'a u8) { g('"', '\'', crate::a) }"#, &["a"]),
    ];
    for (source, expected) in table {
        assert_eq!(Vec::from_iter(imported_modules(source, 2)), expected, "{source}");
    }
}
