//! `--wait-for-store`: two brokers with the same flags and one data directory.

use crate::harness::{Load, Single, drain_numbers};

#[test]
fn a_cold_standby_waits_for_a_frozen_writer_and_takes_over_from_a_dead_one() {
    let mut writer = Single::start();
    let mut settings = writer.settings.clone();
    settings.extra.push("--wait-for-store".into());
    let [first, second] = ["first.log", "second.log"].map(|log| {
        settings.log = writer.root.path().join(log);
        let standby = settings.start();
        standby.await_log("waiting until no other process uses");
        standby
    });
    let has_store = |log: String| log.contains("the data directory is free");
    let load = Load::paced(vec![writer.amqp()], "jobs", 500);
    load.await_more(100);

    writer.freeze();
    // Longer than any timeout after which a backup would have been elected.
    std::thread::sleep(std::time::Duration::from_millis(settings.lease_duration_ms + 500));
    assert!(!has_store(first.log()) && !has_store(second.log()));
    writer.thaw();
    load.await_more(100);

    writer.kill();
    load.await_more(200);
    let (mut active, waiting) = if has_store(first.log()) { (first, second) } else { (second, first) };
    assert!(has_store(active.log()) && !has_store(waiting.log()));
    active.kill();
    waiting.await_log("the data directory is free");
    load.await_more(200);
    load.stop().check(&drain_numbers(&mut writer.client(), "jobs"));
}
