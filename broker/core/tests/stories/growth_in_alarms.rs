//! What may be added to the state while the disks or the memory are short, and what continues meanwhile.

use std::iter::repeat_n;

use understudy_core::{
    AdminCommand, ChannelId, Command, ConnectionId, DiskLevel, EffectKind, Outputs, Restore, SessionCommand,
};
use understudy_protocol::extension::Extension;
use understudy_protocol::{DeliveryTag, FieldTable, Method, session};
use understudy_record::Record;

use crate::delayed_retry::{delivered, queue_with};
use crate::harness::*;
use crate::quotas::{STORED, quota};
use crate::sessions::{attach, start};
use crate::shares::{tenants, used};

const WATERMARK: u64 = 32 << 20;
const NO_ROOM: &str = "vhost '/' has no room for more topology during this disk alarm";

fn in_alarm(level: DiskLevel) -> Story {
    let mut story = tenants();
    story.core.set_memory_allowance(u64::MAX, u64::MAX);
    story.core.set_disk_watermark(WATERMARK);
    story.core.set_disk_room(0, u64::MAX, level);
    story
}

fn annotate(tag: u64) -> Command {
    let headers = FieldTable::new().with("x-opt-error", "x".repeat(4000).as_str());
    let Method::SessionRestoreConsumer(session::RestoreConsumer { arguments: table, .. }) =
        Extension::Annotate { tags: vec![DeliveryTag(tag)], headers }.into()
    else {
        panic!("an extension travels in session.restore-consumer");
    };
    let (queue, tag, arguments) = (short(""), short(""), table.to_bytes().slice(4..));
    let (prefetch, no_ack, exclusive, paused) = Default::default();
    let restore = Restore::Consumer { queue, tag, prefetch, no_ack, exclusive, paused, arguments };
    Command::Session(SessionCommand::Restore(restore))
}

/// Connection 2 is a session that has taken the first message of `q`, which has these settings.
fn session_with_delivery(settings: &[(&str, understudy_protocol::FieldValue)]) -> Story {
    let mut story = queue_with(settings);
    story.say(1, 1, [declare("dead", "durable"), persistent("q", "one"), persistent("q", "two")]);
    attach(&mut story, 2, "guest", 1);
    story.say(2, 1, [start(0), get("q", "")]).skip();
    story
}

#[test]
fn a_leak_of_each_kind_of_topology_is_refused_in_a_disk_alarm() {
    let kinds: [fn(&str) -> Command; 3] = [
        |name| declare(name, "durable"),
        |name| exchange(name, "direct", "durable"),
        |key| bind("a", "amq.direct", key),
    ];
    for (kind, level) in kinds.into_iter().zip([DiskLevel::Alarm, DiskLevel::Critical, DiskLevel::Alarm]) {
        let mut story = in_alarm(level);
        let before = used(&mut story.core).state();
        let text = story.say(1, 2, (0..5000).map(|number| kind(&number.to_string()))).take_text();
        assert!(text.contains(NO_ROOM));
        let grown = used(&mut story.core).state() - before;
        assert!((WATERMARK / 32..WATERMARK / 27).contains(&grown), "{grown}");

        assert!(!story.say(1, 3, [kind("0"), purge("a")]).take_text().contains("close"), "redeclaring works");
        assert!(story.say(2, 1, [declare("own", "durable")]).take_text().contains("declare-ok"), "others continue");
        story.core.set_disk_room(u64::MAX, u64::MAX, DiskLevel::Normal);
        assert!(!story.say(1, 3, [kind("later")]).take_text().contains("close"));
    }
}

#[test]
fn queues_that_are_deleted_again_are_not_refused_in_a_disk_alarm() {
    let commands = repeat_n([declare("reply", ""), delete("reply", "")], 2000).flatten();
    assert!(!in_alarm(DiskLevel::Critical).say(1, 2, commands).take_text().contains(NO_ROOM));
}

#[test]
fn definitions_are_bounded_in_a_disk_alarm_but_can_always_be_deleted() {
    let mut story = in_alarm(DiskLevel::Alarm);
    story.core.set_disk_watermark(1 << 20);
    let before = story.log.len();
    let text = story.administer((0..3000).map(|number| add_user(&number.to_string()))).take_text();
    assert!(text.contains("refused: there is no room for more definitions during this disk alarm"));
    assert_eq!(story.log.len() - before, 2048);
    let deletions = [AdminCommand::DeleteUser { name: short("0") }, delete_vhost("other")];
    assert!(!story.administer(deletions).take_text().contains("refused"));
}

#[test]
fn without_an_alarm_new_state_waits_for_the_commit_like_a_publish() {
    let mut story = session_with_delivery(&[]);
    let commands = [declare("new", ""), bind("q", "amq.direct", ""), annotate(1), declare("q", "passive"), ack(1)];
    for (level, expected) in [(DiskLevel::Normal, [true, true, true, false, false]), (DiskLevel::Alarm, [false; 5])] {
        story.core.set_disk_room(0, u64::MAX, level);
        assert_eq!(
            commands.each_ref().map(|it| story.core.waits_for_disk(ConnectionId(2), ChannelId(1), it)),
            expected
        );
    }
}

#[test]
fn annotations_are_ignored_without_room_and_their_message_returns() {
    let shortages: [fn(&mut Story); 5] = [
        |_| {},
        |story| story.core.set_disk_room(1 << 20, u64::MAX, DiskLevel::Alarm),
        |story| story.core.set_disk_room(1, 10_000, DiskLevel::Normal),
        |story| story.core.set_memory_alarm(true),
        |story| _ = story.administer([quota(STORED, "1")]),
    ];
    let outcomes = shortages.map(|shortage| {
        let mut story = session_with_delivery(&[]);
        shortage(&mut story);
        let before = used(&mut story.core).verbatim;
        story.say(2, 1, [annotate(1), nack(1, false, true)]);
        let warnings = story.core.take_warnings().iter().filter(|it| it.contains("ignores the annotations")).count();
        let is_stored = used(&mut story.replica()).verbatim > before + 4000;
        assert_eq!(drain(&mut story, "q"), ["one", "two"]);
        (is_stored, warnings)
    });
    assert_eq!(outcomes, [(true, 0), (false, 1), (false, 1), (false, 1), (false, 1)]);
}

#[test]
fn annotations_are_charged_with_their_copy_in_a_resync() {
    let mut story = session_with_delivery(&[]);
    let before = used(&mut story.core).state();
    let grown = used(&mut story.say(2, 1, [annotate(1)]).core).state() - before;
    assert!((8000..9000).contains(&grown), "{grown}");
}

#[test]
fn annotations_count_towards_the_bytes_that_one_step_delivers() {
    let mut story = session_with_delivery(&[]);
    story.say(1, 1, repeat_n(persistent("q", "small"), 998));
    story.say(2, 1, repeat_n(get("q", ""), 999));
    story.say(2, 1, (1..=1000).flat_map(|tag| [annotate(tag), nack(tag, false, true)]));
    story.core.handle(ConnectionId(1), ChannelId(1), consume("q", "c", "no-wait"), &mut Outputs::default());
    let steps = [(); 20].map(|()| {
        let mut out = Outputs::default();
        story.core.deliver(&mut out);
        story.core.handle_committed(story.core.last_index(), story.core.last_index(), &mut out);
        let sizes = out.effects.iter().filter_map(|effect| match &effect.kind {
            EffectKind::BasicDeliver { message, .. } => Some(message.properties.len()),
            _ => None,
        });
        sizes.sum::<usize>()
    });
    assert!(steps.iter().sum::<usize>() > 4_000_000 && steps.iter().all(|bytes| *bytes < 1_100_000), "{steps:?}");
}

#[test]
fn a_checkpoint_is_estimated_with_the_full_size_of_long_arguments() {
    let mut story = tenants();
    let long = || arguments(&[("x-note", text_value(&"x".repeat(4000)))]);
    for declaration in [declare_with("long", "durable", long()), exchange_with("long", "direct", "durable", long())] {
        let before = used(&mut story.core).checkpoint_bytes();
        let text = story.say(1, 1, [declaration]).take_text();
        assert!(used(&mut story.core).checkpoint_bytes() > before + 4000, "{text}");
    }
}

#[test]
fn a_rejection_whose_letter_waits_is_logged_and_its_session_continues() {
    let settings = [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value("dead"))];
    for is_damaged in [false, true] {
        let mut story = session_with_delivery(&settings);
        match is_damaged {
            true => {
                let is_publish = |(_, record): &&(_, Record)| matches!(record, Record::Publish { .. });
                story.unreadable.push(story.log.iter().find(is_publish).unwrap().0);
                story.evict();
            }
            false => story.core.set_disk_room(0, 0, DiskLevel::Critical),
        }
        let text = story.say(2, 1, [nack(1, false, false)]).take_text();
        assert!(text.contains("Done {"), "{text}");

        for core in [story.replica(), from_checkpoint(&story.core)] {
            let mut next = story.failed_over(core, 0);
            assert_eq!(drain(next.wait(100), "dead"), ["one"]);
        }
        assert_eq!(delivered(story.say(1, 1, [consume("q", "c", "")])), "c:two");
        story.unreadable.clear();
        story.core.set_disk_room(u64::MAX, u64::MAX, DiskLevel::Normal);
        assert_eq!(drain(story.wait(1000).wait(1000), "dead"), ["one"]);
    }
}
