//! Checks the direction of dependencies between the folders of the large crates.

use std::path::Path;

use crate::imports::{imported_modules, violations};

// Each list has all modules of one folder. A module may import only those listed before it.
const CORE: &str = "bounds work memory context principal command effect error arguments definitions inspection balance collections policy \
                    routing unenforced transfer group_repair spread_object admin_command spread session_request wire_format \
                    move_command branch_description queue state primary core";
/// The components come before the type `Primary`, so they cannot use it.
const PRIMARY: &str = "growth records connections sessions consumers features Primary flows methods resume group admin";
const BROKER: &str = "parent process_memory inspect config resources shared_store seal_mark open_log kubernetes metrics handle \
                      event_loop journal_thread checkpoint_thread scrub_thread core_thread lease_requests tunnel auth peers \
                      mend_log elector node_io admin link_gate group links control inactive amqp management http grpc_ports \
                      runtimes run";
const MANAGEMENT: &str = "response error console model state request sets routes api";
const MANAGEMENT_STATE: &str =
    "clock access link host connections events members placement sample direct primary problems statistics";
const MANAGEMENT_REQUEST: &str =
    "bounds held load budget logins cross_site warnings body sending context call ids unread readable message list";
const OPERATOR: &str = "model metrics stop_after_writes clients watch_retry reconcile status supervisor config topology group controller http leader";
const CLI: &str = "progress output prompt private_file object_storage backup_file arguments control kubernetes fake_api local invocation summary commands demo_main";

fn check(src: &str, folder: Option<&str>, layers: &str) -> Vec<String> {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(src);
    violations(&src, folder, &Vec::from_iter(layers.split_whitespace()))
}

#[test]
fn folders_import_only_lower_layers() {
    assert_eq!(check("broker/core/src", None, CORE), [""; 0]);
    assert_eq!(check("broker/core/src", Some("primary"), PRIMARY), [""; 0]);
    assert_eq!(check("broker/src", None, BROKER), [""; 0]);
    assert_eq!(check("broker/management/src", None, MANAGEMENT), [""; 0]);
    assert_eq!(check("broker/management/src", Some("state"), MANAGEMENT_STATE), [""; 0]);
    assert_eq!(check("broker/management/src", Some("request"), MANAGEMENT_REQUEST), [""; 0]);
    assert_eq!(check("operator/src", None, OPERATOR), [""; 0]);
    // The exception is in unit tests: `fake_api` exists only there, and builds the client that they test.
    assert_eq!(check("cli/src", None, CLI), ["kubernetes/mod.rs imports fake_api"]);
}

#[test]
fn an_upward_import_and_an_unlisted_module_are_reported() {
    let mut found = check("operator/src", None, "supervisor model");
    found.extend(check("broker/core/src", Some("primary"), "flows Primary"));
    for expected in
        ["supervisor/task.rs imports model", "status/mod.rs is in no layer", "flows/commit.rs imports Primary"]
    {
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
