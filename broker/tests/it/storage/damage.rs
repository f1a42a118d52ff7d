//! A corrupt byte in an old segment. No corrupt message is delivered, another replica serves the intact copy, and the
//! damaged replica is repaired from it.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use super::numbered::{body, number_of};
use super::{BUDGET_BYTES, SEGMENT_BYTES, files, make_primary, pass_traffic_until, resumptions, small};
use crate::harness::{Broker, Client, Cluster, PATIENCE, Settings, await_true};

const MESSAGES: u64 = 200;
const DAMAGED: u64 = 60;

/// Changes one byte in the middle of this message's body, and returns the file's path.
fn damage(data: &Path, number: u64) -> PathBuf {
    let body = body(number);
    let (begin, middle) = (&body[..32], body.len() as u64 / 2);
    // During a compaction there are two copies, and either may be the one that is read.
    let mut first = None;
    for file in files(data, "").into_iter().filter(|name| name.ends_with(".seg")).map(|name| data.join(name)) {
        let bytes = std::fs::read(&file).unwrap_or_default();
        let Some(at) = bytes.windows(begin.len()).position(|window| window == begin) else { continue };
        let at = at as u64 + middle;
        let flipped = bytes[usize::try_from(at).unwrap()] ^ 0x10;
        let Ok(opened) = std::fs::File::options().write(true).open(&file) else { continue };
        opened.write_all_at(&[flipped], at).unwrap();
        first.get_or_insert(file);
    }
    first.unwrap_or_else(|| panic!("message {number} is in no segment of {data:?}"))
}

#[test]
fn a_primary_with_a_damaged_message_exits_and_its_successor_delivers_it() {
    let mut cluster = Cluster::start_with(small);
    let mut client = cluster.client();
    client.select_confirms();
    client.declare("work").unwrap();
    for number in 0..MESSAGES {
        client.publish("work", body(number));
    }
    client.await_confirms().unwrap();
    let damaged = cluster.primary();
    let checkpoints = |cluster: &Cluster| cluster.brokers[damaged].metric("checkpoints_total").unwrap();
    let goal = checkpoints(&cluster) + 2;
    pass_traffic_until(&mut client, "two checkpoints", || checkpoints(&cluster) >= goal);
    client.close();

    cluster.brokers[damaged].kill();
    let segment = damage(&cluster.brokers[damaged].settings.data, DAMAGED);
    cluster.brokers[damaged].restart();
    make_primary(&mut cluster, damaged);
    let mut client = cluster.client();
    client.consume("work", 10).unwrap();
    let mut next = 0;
    while let Some(delivery) = client.next_delivery(Instant::now() + PATIENCE) {
        assert_eq!(number_of(&delivery.body), next);
        client.ack(delivery.delivery_tag, false);
        next += 1;
    }
    assert!(client.ended().is_some(), "it went silent after {next} messages");
    assert!(next <= DAMAGED);
    let broker = &mut cluster.brokers[damaged];
    assert!(!broker.await_end().success());
    let log = broker.log();
    let said = log.lines().last().unwrap_or_default();
    let name = segment.file_name().unwrap().to_str().unwrap();
    assert!(
        said.contains("messages cannot be read back: the log is damaged: ")
            && said.contains(&format!("{name} at byte ")),
        "{said}"
    );

    let new = cluster.await_other_primary(damaged);
    let mut client = Client::guest(cluster.brokers[new].amqp());
    let mut seen = Vec::new();
    while let Some(got) = client.get("work", true) {
        seen.push(number_of(&got.body));
    }
    assert!(seen.first().is_some_and(|first| *first <= next), "{next} to come, and it begins with {:?}", seen.first());
    assert!(seen.iter().copied().eq(seen[0]..MESSAGES), "{seen:?}");
    drop(client);

    // The damaged replica no longer trusts its log: it leaves the in-sync set and rejoins after a full resync.
    cluster.brokers[damaged].restart();
    cluster.await_all_in_sync();
    let log = cluster.brokers[damaged].log();
    assert!(log.contains("resume=Base"), "{log}");
    assert!(segment.metadata().is_err(), "the damaged segment is gone");
}

/// Like [`small`], but without checkpoints, and the length of the log never makes a snapshot preferable.
fn without_checkpoints(settings: &mut Settings) {
    let options =
        [("--segment-bytes", SEGMENT_BYTES), ("--memory-budget", BUDGET_BYTES), ("--resume-records", 1_000_000)];
    options.iter().for_each(|(option, value)| settings.extra.push(format!("{option}={value}")));
}

/// Kills `away`, fills the queue `work`, calls `then` with the remaining backup, and kills the primary. Returns the new
/// primary, which has none of the messages in memory, and the killed one.
fn published_while_away(cluster: &mut Cluster, away: usize, then: impl FnOnce(&Broker, &mut Client)) -> (usize, usize) {
    let old = cluster.primary();
    let heir = 3 - old - away;
    cluster.brokers[away].kill();
    cluster.await_set(&[old, heir]);
    let mut client = cluster.client();
    client.select_confirms();
    client.declare("work").unwrap();
    for number in 0..MESSAGES {
        client.publish("work", body(number));
    }
    client.await_confirms().unwrap();
    then(&cluster.brokers[heir], &mut client);
    client.close();
    cluster.brokers[old].kill();
    assert_eq!(cluster.await_other_primary(old), heir);
    (heir, old)
}

/// The damaged records hold only consumed messages. Without a snapshot, the backup would request them forever.
#[test]
fn a_backup_gets_a_snapshot_if_the_records_it_lacks_are_unreadable() {
    let mut cluster = Cluster::start_with(without_checkpoints);
    let [away, _] = cluster.backups();
    let (primary, other) = published_while_away(&mut cluster, away, |_, client| {
        (0..MESSAGES).for_each(|number| assert_eq!(number_of(&client.get("work", true).unwrap().body), number));
        client.publish_confirmed("work", body(MESSAGES)).unwrap();
    });
    cluster.brokers[other].restart();
    cluster.await_set(&[primary, other]);
    let segment = damage(&cluster.brokers[primary].settings.data, DAMAGED);
    cluster.brokers[away].restart();
    cluster.await_all_in_sync();

    assert_eq!(cluster.primary(), primary);
    assert_eq!(resumptions(&cluster.brokers[away]).last().map(String::as_str), Some("Base"));
    let name = segment.file_name().unwrap().to_str().unwrap();
    cluster.brokers[primary]
        .await_log(&format!("records that a backup lacks cannot be read back: the log is damaged: {name} at byte "));
    assert!(cluster.brokers[primary].metric("unreadable_reads_total").unwrap() >= 1);
    cluster.brokers[other].kill();
    cluster.await_set(&[primary, away]);
    cluster.brokers[primary].kill();
    assert_eq!(cluster.await_other_primary(primary), away);
    let mut client = cluster.client();
    assert_eq!(number_of(&client.get("work", true).unwrap().body), MESSAGES);
    assert!(client.get("work", true).is_none());
}

#[test]
fn a_primary_with_unreadable_catch_up_data_exits_once_a_backup_can_take_over() {
    let mut cluster = Cluster::start_with(small);
    let [away, _] = cluster.backups();
    // The checkpoints let this replica restart later, because its replay then begins after the damaged message.
    let (damaged, other) = published_while_away(&mut cluster, away, |heir, client| {
        let checkpoints = || heir.metric("checkpoints_total").unwrap();
        let goal = checkpoints() + 2;
        pass_traffic_until(client, "two checkpoints", || checkpoints() >= goal);
    });
    cluster.await_set(&[damaged]);
    damage(&cluster.brokers[damaged].settings.data, DAMAGED);

    // No other running replica has the messages, so the damaged primary keeps serving.
    std::fs::remove_dir_all(&cluster.brokers[away].settings.data).unwrap();
    cluster.brokers[away].restart();
    let reads = |cluster: &Cluster| cluster.brokers[damaged].metric("unreadable_reads_total");
    await_true("it says that it cannot be read back", || reads(&cluster).is_some_and(|reads| reads > 1));
    assert_eq!(cluster.primary(), damaged);

    cluster.brokers[other].restart();
    assert!(!cluster.brokers[damaged].await_end().success());
    let log = cluster.brokers[damaged].log();
    let said = log.lines().last().unwrap_or_default();
    assert!(said.contains("messages that a backup fetches cannot be read back: the log is damaged: "), "{said}");
    assert_eq!(cluster.await_other_primary(damaged), other);
    cluster.brokers[damaged].restart();
    cluster.await_all_in_sync();
    let mut client = cluster.client();
    (0..MESSAGES).for_each(|number| assert_eq!(number_of(&client.get("work", true).unwrap().body), number));
    assert!(client.get("work", true).is_none());
}
