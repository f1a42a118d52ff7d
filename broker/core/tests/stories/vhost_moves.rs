//! The default virtual host moves from set `a` to set `b`.

mod deadlines;
mod quotas;
mod sessions;
mod streams;

use understudy_core::{
    AdminCommand, Assignment, Command, MAX_MOVE_PAUSE, MovePhase, OutgoingTransfer, Outputs, TRANSFER_BATCH_MESSAGES,
    TransferAnswer, TransferItem, TransferRecord, TransferRequest, TransferStep,
};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};
use understudy_record::{Index, Message, Record, VhostRole};

use crate::harness::*;

struct Pair {
    a: Story,
    b: Story,
    answer: Option<TransferAnswer>,
}

fn assign(generation: u64, to: Assignment) -> AdminCommand {
    AdminCommand::Assign { vhost: short("/"), generation, to }
}

fn at(set: &str) -> Assignment {
    Assignment::Set(short(set))
}

fn move_to(set: &str) -> AdminCommand {
    AdminCommand::MoveVhost { vhost: short("/"), to: short(set) }
}

fn pair() -> Pair {
    let [a, b] = [Assignment::Here, at("a")].map(|to| {
        let mut story = story();
        story.administer([assign(1, to), AdminCommand::SetGroup { state: "{}".into() }]).skip();
        story
    });
    Pair { a, b, answer: None }
}

fn role(story: &Story) -> (u64, VhostRole) {
    story.core.placement(&short("/")).map(|it| (it.generation, it.role.clone())).unwrap()
}

/// The number of queues and of messages.
fn size(story: &Story) -> (u64, u64) {
    let holding = &story.core.holdings()[0];
    (holding.queues, holding.messages)
}

fn request(source: &Story, outgoing: OutgoingTransfer) -> TransferRequest {
    let store = source.store();
    let read = |item| match item {
        TransferItem::Record(record) => vec![*record],
        TransferItem::Message { queue, index, expires_ms, parts, .. } => {
            let part = |part: &understudy_record::PartRef| TransferRecord {
                index: part.index,
                expires_ms: 0,
                record: Record::Part { body: store.part(*part).clone() },
            };
            let mut records: Vec<_> = parts.iter().flat_map(|parts| parts.iter()).map(part).collect();
            let record =
                Record::Publish { targets: vec![queue], message: Message { parts, ..store.message(index).clone() } };
            records.push(TransferRecord { index, expires_ms, record });
            records
        }
    };
    let step = match outgoing.step {
        TransferStep::Begin => TransferStep::Begin,
        TransferStep::Records(items) => TransferStep::Records(items.into_iter().flat_map(read).collect()),
        TransferStep::Finish(counts) => TransferStep::Finish(counts),
        TransferStep::Activate => TransferStep::Activate,
    };
    TransferRequest { vhost: outgoing.vhost, from: short("a"), generation: outgoing.ticket.generation, step }
}

fn receive(target: &mut Story, request: TransferRequest) -> Result<(), String> {
    let mut out = Outputs::default();
    let outcome = target.core.receive_transfer(request, &mut out);
    target.end_step(out);
    outcome
}

impl Pair {
    fn start(&mut self) -> &mut Self {
        self.a.administer([move_to("b")]).skip();
        self
    }

    /// Returns the request that was sent.
    fn step(&mut self) -> Option<TransferRequest> {
        let mut out = Outputs::default();
        let outgoing = self.a.core.advance_transfer(self.answer.take(), &mut out);
        self.a.end_step(out);
        let (ticket, request) = outgoing.map(|outgoing| (outgoing.ticket, request(&self.a, outgoing)))?;
        self.answer = Some((ticket, receive(&mut self.b, request.clone())));
        Some(request)
    }

    fn steps(&mut self, count: usize) -> &mut Self {
        (0..count).for_each(|_| assert!(self.step().is_some()));
        self
    }

    fn until(&mut self, is_last: impl Fn(&TransferStep<TransferRecord>) -> bool) -> &mut Self {
        while !is_last(&self.step().unwrap().step) {}
        self
    }

    /// The target's backups must end in its state too.
    fn finish(&mut self) {
        while self.step().is_some() {}
        assert_eq!(self.a.core.move_status(), None);
        assert!(self.a.core.holdings()[0].is_empty && role(&self.b).1 == VhostRole::Owned);
        assert_eq!(from_checkpoint(&self.b.core).replicated_text(), self.b.replica().replicated_text());
    }

    fn wait(&mut self, ms: u64) {
        self.a.wait(ms);
        self.b.wait(ms);
    }
}

/// Empties the queue, and returns the lines of the messages.
fn take_all(story: &mut Story, queue: &str) -> Vec<String> {
    let mut next = || {
        story
            .skip()
            .say(8, 1, [get(queue, "no-ack")])
            .take_text()
            .lines()
            .find(|it| it.contains("get-ok"))
            .map(str::to_owned)
    };
    std::iter::from_fn(&mut next).collect()
}

fn drain(story: &mut Story, queue: &str) -> Vec<String> {
    take_all(story, queue).iter().map(|line| line.split('\'').nth(1).unwrap().to_owned()).collect()
}

fn with_headers(exchange: &str, key: &str, body: &str, headers: FieldTable) -> Command {
    publish_with(exchange, key, body, "", &BasicProperties { headers: Some(headers), ..BasicProperties::default() })
}

fn dead_letters_to(queue: &str, more: &[(&str, FieldValue)]) -> bytes::Bytes {
    arguments(
        &[&[("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value(queue))], more]
            .concat(),
    )
}

#[test]
fn changes_during_the_copy_arrive_in_order() {
    let mut pair = pair();
    let backlog = (0..2 * TRANSFER_BATCH_MESSAGES).map(|number| persistent("pile", &number.to_string()));
    pair.a.say(
        1,
        1,
        [declare("q", "durable"), declare("pile", "durable"), declare("gone", ""), declare("mine", "exclusive")],
    );
    pair.a.say(1, 1, [exchange("x", "direct", ""), bind("q", "x", "k"), bind("q", "x", "old"), bind("mine", "x", "k")]);
    pair.a.say(1, 1, ["acked", "returned", "held", "ready"].map(|body| publish("q", body))).say(1, 1, backlog);
    pair.start().steps(2);
    let status = pair.a.core.move_status().unwrap();
    assert!(status.phase == MovePhase::Copying && status.bytes_copied > 0 && status.bytes_left > 0, "{status:?}");

    pair.a.say(
        2,
        1,
        [get("q", ""), get("q", ""), get("q", ""), ack(1), nack(2, false, true), purge("pile"), delete("gone", "")],
    );
    pair.a.say(2, 1, [delete_exchange("x", ""), exchange("x", "direct", ""), bind("q", "x", "k"), declare("new", "")]);
    pair.a
        .say(2, 1, [part("lar"), publish("q", "ge"), publish("new", "late"), persistent("pile", "after the purge")])
        .skip();
    pair.finish();
    assert!(pair.a.take_text().contains("vhost '/' is moving to set 'b'"));

    assert_eq!(size(&pair.b), (3, 6));
    pair.b.say(1, 1, [publish_to("x", "k", "routed"), publish_to("x", "old", "unroutable")]);
    let lines = take_all(&mut pair.b, "q");
    let flags: Vec<_> = lines.iter().map(|line| line.contains("redelivered")).collect();
    assert_eq!(flags, [true, true, false, false, false], "{lines:#?}");
    for (line, body) in lines.iter().zip(["returned", "held", "ready", "ge", "routed"]) {
        assert!(line.contains(body), "{lines:#?}");
    }
    assert_eq!([drain(&mut pair.b, "pile"), drain(&mut pair.b, "new")].concat(), ["after the purge", "late"]);
}

#[test]
fn retained_letters_and_deduplication_keys_move() {
    let mut pair = pair();
    let strategy =
        [("x-dead-letter-strategy", text_value("at-least-once")), ("x-overflow", text_value("reject-publish"))];
    let once = exchange_with("x", "x-message-deduplication", "", arguments(&[("x-cache-size", 10_i32.into())]));
    let keyed = || with_headers("x", "", "keyed", FieldTable::new().with("x-deduplication-header", "k"));
    pair.a.say(
        1,
        1,
        [declare_with("q", "durable", dead_letters_to("dead", &strategy)), once, bind("q", "x", ""), keyed()],
    );
    pair.a.say(1, 1, [get("q", ""), nack(1, false, false)]);
    pair.start().steps(2);
    pair.wait(1500);
    pair.finish();
    pair.b.say(1, 1, [keyed()]);
    assert_eq!((drain(&mut pair.b, "q"), size(&pair.b)), (vec![], (1, 1)));
    pair.b.say(1, 1, [declare("dead", "")]).wait(1000);
    assert_eq!(drain(&mut pair.b, "dead"), ["keyed"]);
}

#[test]
fn a_queue_that_loses_its_consumers_to_the_move_keeps_its_messages() {
    let mut pair = pair();
    let bounded = declare_with("q", "auto-delete", arguments(&[("x-max-length", 1_i32.into())]));
    pair.a.say(1, 1, [bounded, consume("q", "c", "")]).say(1, 1, [publish("q", "one")]).say(
        1,
        1,
        [publish("q", "two")],
    );
    pair.start().finish();
    assert_eq!(drain(&mut pair.b, "q"), ["one", "two"]);
}

#[test]
fn a_message_that_an_earlier_primary_may_have_delivered_stays_flagged() {
    let mut pair = pair();
    pair.a.say(1, 1, [declare("q", "durable"), persistent("q", "seen")]).say(1, 1, [get("q", "")]);
    pair.a = pair.a.taken_over_by(pair.a.replica());
    pair.a.say(1, 1, [persistent("q", "fresh")]);
    pair.start().finish();
    let flags: Vec<_> = take_all(&mut pair.b, "q").iter().map(|line| line.contains("redelivered")).collect();
    assert_eq!(flags, [true, false]);
}

#[test]
fn clients_are_sent_to_the_set_that_serves_them() {
    let mut pair = pair();
    let refusal = |story: &mut Story, id| story.skip().enter(id, "guest", "/").take_text();
    pair.start().steps(2);
    assert_eq!(refusal(&mut pair.a, 1), "");
    assert!(refusal(&mut pair.b, 1).contains("530 NOT_ALLOWED - set 'a' serves vhost '/'"));
    pair.steps(1);
    assert!(refusal(&mut pair.a, 2).contains("320 CONNECTION_FORCED - vhost '/' is moving to set 'b'"));
    let late = AdminCommand::DeclareQueue {
        vhost: short("/"),
        name: short("q"),
        durable: true,
        auto_delete: false,
        arguments: Default::default(),
    };
    assert!(pair.a.administer([late]).take_text().starts_with("refused: "));
    pair.finish();
    assert!(refusal(&mut pair.a, 3).contains("530 NOT_ALLOWED - set 'b' serves vhost '/'"));
    assert_eq!(refusal(&mut pair.b, 3), "");
    assert!(
        pair.b
            .administer([add_vhost("new")])
            .enter(4, "guest", "new")
            .take_text()
            .contains("is not placed on a set yet")
    );
}

#[test]
fn a_silent_target_pauses_clients_for_a_limited_time() {
    let mut pair = pair();
    pair.a.say(1, 1, [declare("q", ""), publish("q", "one")]);
    pair.start().until(|step| matches!(step, TransferStep::Finish(_)));
    assert!(!pair.a.core.serves(&short("/")));
    pair.wait(MAX_MOVE_PAUSE.as_millis() as u64);
    pair.a.say(2, 1, [publish("q", "two")]);
    // The answer to the first attempt arrives late, and must not seal.
    assert_eq!(pair.step(), None);
    assert_eq!(pair.step().unwrap().step, TransferStep::Begin);
    pair.finish();
    assert_eq!(drain(&mut pair.b, "q"), ["one", "two"]);
}

#[test]
fn a_new_primary_of_the_target_ends_the_attempt_and_expires_nothing() {
    let mut pair = pair();
    pair.a.say(
        1,
        1,
        [declare_with("q", "durable", arguments(&[("x-message-ttl", 100_i32.into())])), persistent("q", "one")],
    );
    pair.start().steps(2);
    pair.b = pair.b.taken_over_by(pair.b.replica());
    pair.b.wait(200);
    assert_eq!(size(&pair.b), (1, 1));
    pair.steps(1);
    assert_eq!(pair.step(), None);
    assert!(pair.a.core.serves(&short("/")) && pair.a.core.move_status().unwrap().problem.is_some());
    pair.finish();
}

#[test]
fn after_the_seal_only_the_activation_is_repeated() {
    let mut pair = pair();
    pair.a.say(1, 1, [declare("q", "durable"), persistent("q", "one")]);
    let begin = pair.start().step().unwrap();
    pair.until(|step| *step == TransferStep::Activate);
    assert!(receive(&mut pair.b, begin).is_err(), "a late request must not clear the virtual host");
    pair.b.say(1, 1, [persistent("q", "two")]);
    (pair.a, pair.answer) = (pair.a.taken_over_by(pair.a.replica()), None);
    assert!(pair.a.administer([AdminCommand::CancelMove { vhost: short("/") }]).take_text().contains("is sealed"));
    assert!(!pair.a.core.serves(&short("/")));
    assert_eq!(pair.step().unwrap().step, TransferStep::Activate);
    pair.finish();
    assert_eq!(drain(&mut pair.b, "q"), ["one", "two"]);
}

#[test]
fn a_cancelled_move_leaves_the_source_whole_and_the_map_discards_the_copy() {
    let mut pair = pair();
    pair.a.say(1, 1, [declare("q", ""), publish("q", "one")]);
    pair.start().steps(3);
    pair.a.administer([AdminCommand::CancelMove { vhost: short("/") }]);
    assert_eq!((pair.step(), drain(&mut pair.a, "q")), (None, vec!["one".to_owned()]));
    let (generation, _) = role(&pair.a);
    pair.b.administer([assign(generation - 1, at("a"))]);
    assert_eq!(size(&pair.b), (1, 1));
    pair.b.administer([assign(generation, at("a"))]);
    assert_eq!(size(&pair.b), (0, 0));
}

#[test]
fn the_map_discards_nothing_that_an_owner_has() {
    let mut standalone = story();
    standalone.say(1, 1, [declare("q", ""), publish("q", "one")]).skip();
    assert!(standalone.administer([assign(1, at("b"))]).take_text().starts_with("refused: "));
    standalone.administer([assign(1, Assignment::Here), assign(1, at("b"))]);
    assert_eq!(role(&standalone), (1, VhostRole::Owned));
    standalone.administer([assign(7, at("b")), assign(6, Assignment::Here)]);
    assert_eq!((role(&standalone), size(&standalone)), ((7, VhostRole::Elsewhere { set: short("b") }), (1, 1)));
    let begin = TransferRequest { vhost: short("/"), from: short("b"), generation: 8, step: TransferStep::Begin };
    assert!(receive(&mut standalone, begin).is_err());
    standalone
        .administer([AdminCommand::SetGroup { state: "{}".into() }, AdminCommand::SetGroup { state: String::new() }]);
    assert_eq!(drain(&mut standalone, "q"), ["one"]);
}

#[test]
fn records_that_do_not_fit_end_the_attempt() {
    let queue = understudy_record::QueueId(Index(999));
    let unfit = [
        Record::Dequeue { queue, messages: vec![Index(1)] },
        Record::QueueDelete { queue },
        Record::ExchangeDelete { name: short("amq.direct") },
        Record::Withheld,
    ];
    for record in unfit {
        let mut pair = pair();
        let begin = pair.start().step().unwrap();
        let records = [Record::Part { body: Default::default() }, record];
        let step = TransferStep::Records(
            records.map(|record| TransferRecord { index: Index(5), expires_ms: 0, record }).into(),
        );
        assert!(receive(&mut pair.b, TransferRequest { step, ..begin.clone() }).is_err());
        assert!(receive(&mut pair.b, TransferRequest { step: TransferStep::Finish(Vec::new()), ..begin }).is_err());
    }
}

#[test]
fn the_pause_does_not_count_towards_the_delivery_limit() {
    let mut pair = pair();
    let limited = arguments(&[("x-queue-type", text_value("quorum")), ("x-delivery-limit", 0_i32.into())]);
    pair.a.say(1, 1, [declare_with("q", "durable", limited), persistent("q", "held"), persistent("q", "ready")]).say(
        1,
        1,
        [get("q", "")],
    );
    pair.start().finish();
    let flags: Vec<_> = take_all(&mut pair.b, "q").iter().map(|line| line.contains("redelivered")).collect();
    assert_eq!(flags, [true, false]);
}

#[test]
fn a_copy_is_not_logged_as_complete_while_it_is_deleted() {
    let mut pair = pair();
    for set in [&mut pair.a, &mut pair.b] {
        set.administer([add_vhost("v")]);
    }
    let assign = |generation, to| AdminCommand::Assign { vhost: short("v"), generation, to };
    pair.b.administer([assign(1, at("a"))]);
    pair.a.administer([assign(1, Assignment::Here)]).enter(1, "guest", "v").say(1, 1, [declare("q", "")]);
    pair.a.administer([AdminCommand::MoveVhost { vhost: short("v"), to: short("b") }]);
    pair.until(|step| matches!(step, TransferStep::Finish(_)));
    let text = pair.b.skip().administer([assign(u64::MAX, Assignment::Deleting)]).take_text();
    assert!(text.lines().next().unwrap().contains("Deleting") && text.lines().count() == 2, "{text}");
}

#[test]
fn publishers_that_outpace_the_copy_wait_until_it_has_caught_up_or_is_cancelled() {
    for is_cancelled in [false, true] {
        let mut pair = pair();
        let is_blocked = |pair: &Pair| pair.a.core.blocked_vhosts().count() > 0;
        let burst =
            |pair: &mut Pair| _ = pair.a.say(1, 1, (0..TRANSFER_BATCH_MESSAGES).map(|_| publish("q", "m"))).skip();
        pair.a.say(1, 1, [declare("q", "durable")]);
        (0..3).for_each(|_| burst(&mut pair));
        pair.start().steps(1);
        for _ in 0..4 {
            assert!(!is_blocked(&pair));
            burst(&mut pair);
            pair.steps(1).wait(10_000);
        }
        assert!(is_blocked(&pair));
        if is_cancelled {
            pair.a.administer([AdminCommand::CancelMove { vhost: short("/") }]).skip();
        } else {
            while pair.a.core.vhost_about_to_pause().is_none() {
                pair.steps(1);
            }
        }
        pair.wait(100);
        assert!(!is_blocked(&pair));
    }
}

#[test]
fn annotations_move_with_their_message_and_end_with_a_purge() {
    let mut pair = pair();
    let queue = understudy_record::QueueId(pair.a.say(1, 1, [declare("q", "")]).core.last_index());
    let message = pair.a.say(1, 1, [publish("q", "m")]).core.last_index();
    let (headers, mut out) = (FieldTable::new().with("x-opt-tries", 3).to_bytes(), Outputs::default());
    pair.a.core.append(understudy_record::Record::Annotations { queue, message, headers }, &mut out);
    pair.a.end_step(out);
    pair.start().finish();
    assert!(pair.b.replica().replicated_text().contains("x-opt-tries"));
    assert!(!pair.b.say(1, 1, [purge("q")]).replica().replicated_text().contains("x-opt-tries"));
}
