//! Publisher confirms: their timing, their order, and the publishes that they cover.

use expect_test::expect;
use understudy_protocol::BasicProperties;

use crate::harness::*;

#[test]
fn confirms_follow_the_confirm_horizon_and_deliveries_the_commit() {
    uncommitted_story()
        .say(1, 1, [declare("a", "durable"), select()])
        .commit()
        .say(2, 1, [consume("a", "c", "")])
        .skip()
        .say(1, 1, [persistent("a", "1"), persistent("a", "2")])
        .say(1, 1, [persistent("a", "3")])
        .expect(expect![[r#"
            log 3 publish '1' to #2 persistent
            log 4 publish '2' to #2 persistent
            log 5 mark #2 up to 4
            log 6 publish '3' to #2 persistent
            log 7 mark #2 up to 6
        "#]])
        // Below minInSync the log is committed and delivered, and nothing is confirmed.
        .commit_to(5, 2)
        .expect(expect![[r#"
            committed 5, confirmable 2
            2/1 > deliver 1 to c: '1'
            2/1 > deliver 2 to c: '2'
        "#]])
        .commit_to(7, 5)
        .expect(expect![[r#"
            committed 7, confirmable 5
            1/1 > confirm up to 2
            2/1 > deliver 3 to c: '3'
        "#]])
        .commit_to(7, 7)
        .expect(expect![[r#"
            committed 7, confirmable 7
            1/1 > confirm 3
        "#]]);
}

#[test]
fn consecutive_confirms_are_merged_per_channel() {
    uncommitted_story()
        .say(1, 1, [declare("a", ""), select()])
        .commit()
        .say(1, 2, [select()])
        .say(1, 3, [publish("a", "unconfirmed channel")])
        .skip()
        .say(1, 1, [publish("a", "1"), publish("a", "2")])
        .say(1, 2, [publish("a", "3")])
        .say(1, 1, [publish("a", "4")])
        .commit()
        .expect(expect![[r#"
            log 4 publish '1' to #2
            log 5 publish '2' to #2
            log 6 publish '3' to #2
            log 7 publish '4' to #2
            committed 7, confirmable 7
            1/1 > confirm up to 3
            1/2 > confirm 1
        "#]]);
}

/// A replaced primary commits nothing, so it cannot confirm a message for which its successor has a queue.
#[test]
fn unroutable_publishes_are_confirmed_after_a_later_commit() {
    uncommitted_story()
        .say(1, 1, [declare("a", ""), select()])
        .commit()
        .skip()
        .say(1, 1, [publish("nowhere", "1"), publish("nowhere", "2"), publish("nowhere", "3")])
        .expect(expect![[r#"
            log 3 discard
        "#]])
        .say(1, 1, [publish("a", "4"), publish("nowhere", "5"), publish("nowhere", "6")])
        .expect(expect![[r#"
            log 4 publish '4' to #2
        "#]])
        .say(1, 1, [publish("nowhere", "7")])
        .say(2, 1, [publish("nowhere", "without confirms")])
        .expect(expect![[r#"
            log 5 discard
        "#]])
        .commit()
        .expect(expect![[r#"
            committed 5, confirmable 5
            1/1 > confirm up to 7
        "#]]);
}

#[test]
fn an_unroutable_mandatory_publish_is_returned_before_its_confirm() {
    let properties = BasicProperties { message_id: Some(short("m")), ..BasicProperties::default() };
    story()
        .say(1, 1, [select(), publish_with("amq.direct", "k", "back", "mandatory", &properties)])
        .say(1, 1, [publish_with("", "nowhere", "back too", "mandatory", &properties), publish("nowhere", "dropped")])
        .say(1, 2, [publish_with("", "nowhere", "back without confirms", "mandatory", &properties)])
        .expect(expect![[r#"
            1/1 > confirm.select-ok
            1/1 > return 312 NO_ROUTE: 'back'
            1/1 > confirm 1
            log 2 discard
            1/1 > return 312 NO_ROUTE: 'back too'
            1/1 > confirm 2
            1/1 > confirm 3
            1/2 > return 312 NO_ROUTE: 'back without confirms'
        "#]]);
}

#[test]
fn a_closed_channel_confirms_nothing_and_a_reopened_one_restarts_its_tags() {
    let mut story = uncommitted_story();
    story.say(1, 1, [declare("a", ""), select()]).commit().skip();
    story.say(1, 1, [publish("a", "1"), publish("a", "2"), understudy_core::Command::ChannelClose]);
    assert_eq!(story.core.unconfirmed(), 0);
    story.say(1, 1, [select(), publish("a", "3")]);
    assert_eq!(story.core.unconfirmed(), 1);
    story.commit().expect(expect![[r#"
        log 3 publish '1' to #2
        log 4 publish '2' to #2
        log 5 publish '3' to #2
        1/1 > confirm.select-ok
        committed 5, confirmable 5
        1/1 > confirm 1
    "#]]);
    assert_eq!(story.core.unconfirmed(), 0);
}

#[test]
fn a_deleted_queue_does_not_withhold_a_confirm() {
    uncommitted_story()
        .say(1, 1, [declare("a", ""), select()])
        .commit()
        .skip()
        .say(1, 1, [publish("a", "1"), delete("a", ""), publish("a", "2")])
        .commit()
        .expect(expect![[r#"
            log 3 publish '1' to #2
            log 4 delete queue #2
            committed 4, confirmable 4
            1/1 > queue.delete-ok, 1 messages
            1/1 > confirm up to 2
        "#]]);
}
