//! The recovery procedures of the manual, as they are typed. A new local command on one of these pages fails its test until the test
//! runs it. Of the commands for Kubernetes, only the arguments are checked.

mod page;
mod shell;

use understudy_protocol::ClientConfig;

use self::page::Page;
use self::shell::{Running, Shell};
use crate::harness::{Client, await_true, drain_numbers};
use crate::recovery::fill;

const MESSAGES: u64 = 5;
/// What `understudy dev` prints when a cluster serves, and when a standby has a complete copy.
const READY: &str = "Ready. Connect to";
const FOLLOWING: &str = "has a complete copy and follows";

/// Starts a local cluster in `home`, with messages.
fn start_home(shell: &Shell, line: &str) -> Running {
    let home = shell.start(line).await_output(READY);
    fill(shell.client(5672), MESSAGES);
    home
}

#[track_caller]
fn check_messages(shell: &Shell, port: u16) {
    assert_eq!(drain_numbers(&mut shell.client(port), "work"), (0..MESSAGES).collect());
}

#[track_caller]
fn await_sealed(shell: &Shell, port: u16) {
    await_true("the cluster refuses clients because it is sealed", || {
        Client::connect(shell.address(port), ClientConfig::default())
            .is_err_and(|end| end.to_string().contains("sealed"))
    });
}

#[test]
fn standby() {
    let page = Page::read("standby.md");
    promote_in_an_emergency_and_fail_back(&page);
    promote_as_planned(&page);
    Shell::new(0).check_arguments(&page.rest());
}

fn promote_in_an_emergency_and_fail_back(page: &Page) {
    let shell = Shell::new(6);
    let home = start_home(&shell, page.command("dev --dir home "));
    let _away = shell.start(page.command("dev --dir away")).await_output(FOLLOWING);
    assert!(shell.run(page.command("status --dir home")).contains("Observer dev-0"));
    assert!(shell.run(page.command("status --dir away")).contains("Standby: complete up to"));
    drop(home);
    shell.confirm(page.command("--dir away --emergency"));
    shell.run(page.command(" seal --dir home"));
    shell.run(page.command("link resume --dir away"));
    let home = shell.start(page.command("dev --dir home "));
    await_sealed(&shell, 5672);
    drop(home);

    let _home = shell.start(page.command("dev --dir home-2")).await_output(FOLLOWING);
    shell.run(page.command("promote --dir home-2"));
    shell.run(page.command("link resume --dir home-2"));
    check_messages(&shell, 5672);
}

fn promote_as_planned(page: &Page) {
    let shell = Shell::new(6);
    let _home = start_home(&shell, page.command("dev --dir home "));
    let away = shell.start(page.command("dev --dir away")).await_output(FOLLOWING);
    shell.run(page.command("--dir away --source-dir home"));
    check_messages(&shell, 5682);
    await_sealed(&shell, 5672);
    drop(away);
    shell.confirm(page.command("unseal --dir home"));

    shell.run(page.command("cp -r"));
    let far = shell.start(page.command(":15702 --replica-of")).await_output("caught up");
    shell.run(page.command("promote --brokers"));
    drop(far);
    let _far = shell.start(page.command(":15702$"));
    shell.run(page.command("link resume --brokers"));
    check_messages(&shell, 5692);
}

#[test]
fn backup_files() {
    let (page, shell) = (Page::read("backup-files.md"), Shell::new(6));
    let _home = start_home(&shell, "understudy dev --dir home");
    for (backup, port) in [("orders.backup", 5682), ("s3://", 5692)] {
        shell.run(page.command(&format!("create {backup}")));
        shell.run(page.command(&format!("verify {backup}")));
        let _restored = shell.start(page.command(&format!("--restore {backup}"))).await_output(READY);
        check_messages(&shell, port);
    }
    shell.check_arguments(&page.rest());
}

#[test]
fn shared_store_and_disaster_recovery() {
    let (pair, recovery, shell) = (Page::read("shared-store.md"), Page::read("disaster-recovery.md"), Shell::new(2));
    drop(shell.start("understudy dev --dir home --replicas 1").await_output(READY));
    shell.run(pair.command("mkdir"));
    shell.run(pair.command("cp -r"));
    let first = shell.start(pair.command("--wait-for-store"));
    fill(shell.client(5672), MESSAGES);
    let second = shell.start(pair.command("--wait-for-store")).await_output("waiting until no other process");
    drop(first);
    shell.run(pair.command("backup create"));
    check_messages(&shell, 5672);
    drop(second);

    for step in ["mv pair", "rm -r", "backup restore"] {
        shell.run(recovery.command(step));
    }
    let _restored = shell.start(pair.command("--wait-for-store"));
    shell.run(recovery.command("link resume"));
    check_messages(&shell, 5672);
    shell.check_arguments(&[pair.rest(), recovery.rest()].concat());
}
