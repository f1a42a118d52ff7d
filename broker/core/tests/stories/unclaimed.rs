//! Limits on the parts of large messages that no queue holds yet.

use bytes::Bytes;
use understudy_core::{ChannelId, Command, ConnectionId, ConnectionInfo, Core, EffectKind, Outputs};
use understudy_record::Body;

use crate::harness::*;

static MEBIBYTE: [u8; 1 << 20] = [0; 1 << 20];

fn mebibytes(count: usize) -> impl Iterator<Item = Command> {
    std::iter::repeat_n(Command::PublishPart { body: Body::new(Bytes::from_static(&MEBIBYTE)) }, count)
}

fn with_two_connections() -> Core {
    let mut core = promoted(Core::new(1));
    (1..=2).for_each(|id| core.connection_opened(ConnectionId(id), ConnectionInfo::default()).unwrap());
    core
}

/// The reply code, if the channel is closed.
fn send(core: &mut Core, connection: u64, channel: u16, commands: impl IntoIterator<Item = Command>) -> Option<u16> {
    let mut out = Outputs::default();
    for command in [Command::ChannelOpen].into_iter().chain(commands) {
        core.handle(ConnectionId(connection), ChannelId(channel), command, &mut out);
    }
    core.assert_consistent();
    out.effects.iter().find_map(|effect| match &effect.kind {
        EffectKind::CloseChannel { error } => Some(error.code.number()),
        _ => None,
    })
}

#[test]
fn a_connection_leaves_a_limited_amount_unfinished() {
    let mut core = with_two_connections();
    assert_eq!(send(&mut core, 1, 1, mebibytes(511)), None);
    assert_eq!(send(&mut core, 1, 2, mebibytes(1)), None);
    assert_eq!(send(&mut core, 1, 3, mebibytes(100)), Some(406));
    assert_eq!(core.parts(), 512);
    assert_eq!(send(&mut core, 2, 1, mebibytes(600)), None, "one message always fits, and connections are separate");
    assert_eq!(send(&mut core, 1, 1, [publish("nowhere", "end")]), None);
    assert_eq!(send(&mut core, 1, 3, mebibytes(100)), None);
}

#[test]
fn open_transactions_count_until_they_end() {
    for end in [Command::TxCommit, Command::TxRollback] {
        let mut core = with_two_connections();
        let message = mebibytes(512).chain([publish("nowhere", "end")]);
        assert_eq!(send(&mut core, 1, 1, [Command::TxSelect].into_iter().chain(message)), None);
        assert_eq!(send(&mut core, 1, 2, mebibytes(1)), Some(406));
        assert_eq!(send(&mut core, 1, 1, [end]), None);
        assert_eq!(send(&mut core, 1, 2, mebibytes(1)), None);
    }
}

fn begin(publish: Command) -> Command {
    let Command::BasicPublish(head) = publish else { panic!("{publish:?}") };
    Command::PublishBegin(head)
}

#[test]
fn no_part_of_a_refused_publish_is_stored() {
    let mut story = story();
    story.administer([add_user("anna"), permit("anna", "/", ["", "^amq.topic$|^missing$", ".*"])]);
    story.administer([permit_topics("anna", "/", "amq.topic", ["^allowed$", ""])]).enter(1, "anna", "/").skip();
    for (exchange, key) in [("", "q"), ("amq.topic", "other"), ("missing", ""), ("amq.topic", "allowed")] {
        story.say(1, 1, [begin(publish_to(exchange, key, "")), part(key)]);
    }
    story.expect(expect_test::expect![[r#"
        1/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'amq.default' in vhost '/' refused for user 'anna' (60,40)
        1/1 > channel.close 403 ACCESS_REFUSED - access to topic 'other' in exchange 'amq.topic' in vhost '/' refused for user 'anna' (60,40)
        1/1 > channel.close 404 NOT_FOUND - no exchange 'missing' in vhost '/' (60,40)
        log 5 part 'allowed'
    "#]]);
}

#[test]
fn a_translator_that_starts_again_leaves_no_part_behind() {
    let (mut core, id) = (with_two_connections(), ConnectionId::FIRST_TRANSLATOR);
    core.connection_opened(id, ConnectionInfo::default()).unwrap();
    let start = || [begin(publish("q", "framing")), part("content")];
    assert_eq!((send(&mut core, id.0, 1, start()), core.parts()), (None, 2));
    assert_eq!((send(&mut core, id.0, 1, [begin(publish("q", ""))]), core.parts()), (None, 0));
    let whole = start().into_iter().chain([declare("q", ""), publish("q", "end")]);
    assert_eq!((send(&mut core, id.0, 1, whole), core.parts()), (None, 1));
}
