//! `amq.failover` tells bound queues about the primary and the in-sync replicas. Clients cannot put messages into it.

use understudy_core::{ChannelId, ConnectionId, EffectKind, Membership, Outputs};
use understudy_protocol::{FieldTable, FieldValue, Properties};

use crate::harness::*;

const FAILOVER: &str = "amq.failover";

fn announce(story: &mut Story, epoch: u64, in_sync: &[&str]) {
    let each = |suffix: &str| in_sync.iter().map(|name| format!("{name}{suffix}")).collect();
    let primary = in_sync[0].to_owned();
    let membership = Membership { epoch, primary, in_sync: each(""), hosts: each(":1"), tls_hosts: each(":2") };
    let mut out = Outputs::default();
    story.core.announce(membership, &mut out);
    story.take_outputs(out);
    story.wait(0).commit();
}

/// The queue `q` is bound, and has the first message.
fn subscribed() -> Story {
    let mut story = story();
    announce(&mut story, 1, &["a", "b"]);
    story.say(1, 1, [declare("q", ""), bind("q", FAILOVER, "")]).skip();
    story
}

/// The number of messages in each queue, in ascending order.
fn depths(story: &Story) -> Vec<u64> {
    let mut depths: Vec<_> = story.core.queues().into_iter().map(|(_, messages, _)| messages).collect();
    depths.sort_unstable();
    depths
}

fn first_headers(story: &mut Story) -> FieldTable {
    let mut out = Outputs::default();
    story.core.handle(ConnectionId(1), ChannelId(1), get("q", ""), &mut out);
    for _ in 0..3 {
        story.core.deliver(&mut out);
        story.core.handle_committed(story.core.last_index(), story.core.last_index(), &mut out);
    }
    let headers = out.effects.into_iter().find_map(|effect| match effect.kind {
        EffectKind::BasicGetOk { message, .. } => Properties::from_raw(message.properties.clone()).headers(),
        _ => None,
    });
    headers.unwrap()
}

#[test]
fn a_queue_is_told_the_current_members_when_it_is_bound() {
    let array = |items: &[&str]| FieldValue::Array(items.iter().map(|item| text_value(item)).collect());
    let expected = FieldTable::new()
        .with("epoch", FieldValue::I64(1))
        .with("primary", "a")
        .with("in_sync", array(&["a", "b"]))
        .with("hosts", array(&["a:1", "b:1"]))
        .with("tls_hosts", array(&["a:2", "b:2"]))
        .with(FAILOVER, array(&["amqp://a:1", "amqp://b:1", "amqps://a:2", "amqps://b:2"]));
    assert_eq!(first_headers(&mut subscribed()), expected);
}

#[test]
fn each_change_reaches_each_bound_queue_once_in_every_virtual_host() {
    let mut story = subscribed();
    story.administer([add_vhost("shop"), add_user("anna"), permit("anna", "shop", [".*"; 3])]);
    story.enter(2, "anna", "shop").say(2, 1, [declare("r", ""), bind("r", FAILOVER, "x"), bind("r", FAILOVER, "y")]);
    assert_eq!(depths(&story), [1, 2], "one for each bind, and only for that queue");
    announce(&mut story, 1, &["a", "b"]);
    assert_eq!(depths(&story), [1, 2], "nothing has changed");
    announce(&mut story, 1, &["a"]);
    assert_eq!(depths(&story), [2, 3]);
    story.say(1, 1, [unbind("q", FAILOVER, "")]);
    announce(&mut story, 1, &["a", "c"]);
    assert_eq!(depths(&story), [2, 4]);
}

#[test]
fn the_binding_survives_failovers_and_checkpoints_and_is_not_exported() {
    let old = subscribed();
    for replica in [old.replica(), from_checkpoint(&old.core)] {
        let mut new = old.taken_over_by(replica);
        announce(&mut new, 2, &["b"]);
        assert_eq!(depths(&new), [2]);
        let definitions = new.core.definitions(true);
        assert_eq!((definitions.queues.len(), definitions.exchanges.len(), definitions.bindings.len()), (1, 0, 0));
    }
}

#[test]
fn a_full_queue_that_rejects_publishes_stays_within_its_limit() {
    let mut story = subscribed();
    let limit = arguments(&[("x-max-length", FieldValue::I32(1)), ("x-overflow", text_value("reject-publish"))]);
    story.say(1, 1, [declare_with("small", "", limit), bind("small", FAILOVER, "")]);
    announce(&mut story, 1, &["a"]);
    assert_eq!(depths(&story), [1, 2]);
}

#[test]
fn clients_cannot_publish_to_delete_or_bind_exchanges_with_amq_failover() {
    let refused = [
        publish_to(FAILOVER, "", "forged"),
        delete_exchange(FAILOVER, ""),
        bind_exchange(FAILOVER, "amq.fanout", ""),
        bind_exchange("amq.fanout", FAILOVER, ""),
    ];
    for command in refused {
        let mut story = subscribed();
        let text = story.say(1, 1, [command]).take_text();
        assert!(text.contains("ACCESS_REFUSED") && text.contains(FAILOVER), "{text}");
        assert_eq!(depths(&story), [1]);
    }
}

#[test]
fn amq_failover_accepts_nothing_as_an_alternate_or_dead_letter_exchange() {
    let mut story = subscribed();
    let front = exchange_with("front", "direct", "", arguments(&[("alternate-exchange", text_value(FAILOVER))]));
    let source = declare_with("source", "", arguments(&[("x-dead-letter-exchange", text_value(FAILOVER))]));
    story.say(1, 1, [front, source, publish_to("front", "", "forged"), publish("source", "forged")]);
    assert_eq!(depths(&story), [1, 1]);
    story.say(1, 1, [get("source", "")]).say(1, 1, [nack(1, false, false)]);
    assert_eq!(depths(&story), [0, 1]);
}

#[test]
fn amq_failover_can_be_declared_and_bound() {
    let declarations = [
        exchange(FAILOVER, "fanout", "passive"),
        bind("q", FAILOVER, ""),
        exchange(FAILOVER, "fanout", "durable internal"),
    ];
    for command in declarations {
        let text = subscribed().say(1, 1, [command]).take_text();
        assert!(text.contains("-ok"), "{text}");
    }
}
