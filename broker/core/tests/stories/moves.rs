//! Browsing, moving and redriving messages.

use expect_test::expect;
use understudy_core::{
    Account, Attach, ChannelId, Command, ConnectionId, Core, MAX_MOVE_RANGES, MOVE_BATCH_MESSAGES, MessageState,
    MoveCursor, MoveOutcome, MoveProgress, MoveRefusal, MoveReport, MoveRequest, MoveSelection, MoveTarget, Outputs,
    PartLoad, RESUME_GRACE, SELECTED_PER_SLICE, SessionCommand, SkipReason,
};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue, Properties};
use understudy_record::{Epoch, Index, Message};

use crate::harness::*;

const EPOCH: Epoch = Epoch(5);

/// Moves all ready messages, with full access.
fn request(source: &str, destination: &str) -> MoveRequest {
    MoveRequest {
        user: "root".into(),
        account: Account::Elsewhere,
        vhost: short("/"),
        source: short(source),
        target: MoveTarget::Queue(short(destination)),
        selection: MoveSelection::All,
    }
}

fn redrive(source: &str) -> MoveRequest {
    MoveRequest { target: MoveTarget::Redrive, ..request(source, "") }
}

fn at(request: &MoveRequest, cursor: &MoveCursor) -> MoveRequest {
    MoveRequest { selection: MoveSelection::Cursor(cursor.to_string().parse().unwrap()), ..request.clone() }
}

impl Story {
    fn begin_move(&mut self, request: &MoveRequest) -> &mut Self {
        let mut out = Outputs::default();
        self.core.begin_move(request.clone(), EPOCH, Epoch(1), &mut out);
        self.end_step(out)
    }

    /// One step with one slice of the request.
    fn slice(&mut self) -> MoveProgress {
        let mut out = Outputs::default();
        let progress = self.core.continue_move(&mut out);
        self.end_step(out);
        progress
    }

    fn finish_move(&mut self) -> MoveOutcome {
        let done = |progress| if let MoveProgress::Done(outcome) = progress { Some(outcome) } else { None };
        (0..20).find_map(|_| done(self.slice())).expect("the request ends")
    }

    fn ask(&mut self, request: &MoveRequest) -> MoveOutcome {
        self.begin_move(request).finish_move()
    }

    /// Fixes the selection, and returns the request for the first batch.
    fn first_batch(&mut self, request: &MoveRequest) -> MoveRequest {
        at(request, &self.ask(request).unwrap().cursor.unwrap())
    }

    /// Follows the cursors to the end. Returns the number of moved messages, and the reasons for the others.
    fn run_move(&mut self, request: &MoveRequest) -> (u64, Vec<SkipReason>) {
        let (mut moved, mut reasons, mut next) = (0, Vec::new(), Some(request.clone()));
        while let Some(request) = next {
            let report = self.ask(&request).unwrap();
            moved += report.moved;
            reasons.extend(report.skipped.into_iter().map(|(_, reason)| reason));
            next = report.cursor.map(|cursor| at(&request, &cursor));
        }
        (moved, reasons)
    }

    fn messages(&self, queue: &str) -> Vec<(Index, Message)> {
        let (store, page) = (self.store(), self.core.browse(&short("/"), &short(queue), Index(0), usize::MAX).unwrap());
        page.messages.iter().map(|it| (it.index, store.message(it.index).clone())).collect()
    }

    fn bodies(&self, queue: &str) -> Vec<String> {
        let body = |(_, message): (_, Message)| String::from_utf8(message.body.to_contiguous().to_vec()).unwrap();
        self.messages(queue).into_iter().map(body).collect()
    }
}

/// Queue `a` has these messages, and `b` is empty.
fn with_messages(bodies: &[&str]) -> Story {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), declare("b", "durable")]);
    story.say(1, 1, bodies.iter().map(|body| publish("a", body))).skip();
    story
}

fn queue_with(name: &str, fields: &[(&str, FieldValue)]) -> Command {
    declare_with(name, "", arguments(fields))
}

/// Its messages expire after 10 ms and go to queue `to`.
fn expiring(name: &str, to: &str) -> Command {
    let to = [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value(to))];
    queue_with(name, &[&to[..], &[("x-message-ttl", 10.into())]].concat())
}

fn with_header(queue: &str, body: &str, name: &'static str, value: FieldValue) -> Command {
    let properties = BasicProperties { headers: Some(FieldTable::new().with(name, value)), ..Default::default() };
    publish_with("", queue, body, "", &properties)
}

fn died_in(queue: &str) -> FieldValue {
    let death = FieldTable::new().with("count", 1).with("reason", "rejected").with("queue", text_value(queue));
    FieldValue::Array(vec![FieldValue::Table(death)])
}

#[test]
fn browsing_pages_through_committed_messages_and_changes_nothing() {
    let mut story = with_messages(&["one", "two", "three"]);
    story.say(2, 1, [get("a", ""), get("a", ""), nack(2, false, true)]).evict();
    story.auto_commit(false).say(1, 1, [publish("a", "uncommitted")]).skip();
    let before = (story.core.replicated_text(), story.core.resident_bytes());
    let page = |after, count| {
        let page = story.core.browse(&short("/"), &short("a"), Index(after), count).unwrap();
        let brief = page.messages.iter().map(|it| (it.index.0, it.state, it.delivery_count, it.redelivered));
        assert!(page.messages.iter().all(|it| it.message.is_none()));
        (brief.collect::<Vec<_>>(), page.next)
    };
    let first = vec![(4, MessageState::Unacknowledged, 0, false), (5, MessageState::Ready, 1, true)];
    assert_eq!(page(0, 2), (first, Some(Index(5))));
    assert_eq!(page(5, 1), (vec![(6, MessageState::Ready, 0, false)], None));
    assert_eq!(page(u64::MAX, 1), (vec![], None));
    assert!(story.core.browse(&short("/"), &short("none"), Index(0), 1).is_none());
    assert!(story.core.browse(&short("none"), &short("a"), Index(0), 1).is_none());
    assert_eq!((story.core.replicated_text(), story.core.resident_bytes()), before);
}

#[test]
fn browsing_hides_bcc_keys_and_keeps_parts_in_the_log() {
    let mut story = story();
    let blind = with_header("a", "rest", "BCC", FieldValue::Array(vec![text_value("secret")]));
    story.say(1, 1, [declare("a", ""), part("first"), blind]);
    let browse = |story: &Story| story.core.browse(&short("/"), &short("a"), Index(0), 1).unwrap().messages.remove(0);
    let has_key = |message: &Message| message.properties.windows(6).any(|bytes| bytes == b"secret");
    assert!(!has_key(&browse(&story).message.unwrap()));
    let mut stored = browse(story.evict());
    let read = story.store().message(stored.index).clone();
    assert!(has_key(&read));
    stored.fill(read);
    assert!(!has_key(stored.message.as_ref().unwrap()));
    story.log.clear(); // its record also holds the list of parts
    assert_eq!(story.say(1, 1, [purge("a")]).core.pinned_parts().len(), 1);
    drop(stored);
    assert_eq!(story.core.pinned_parts(), []);
}

#[test]
fn a_retained_dead_letter_is_listed_and_does_not_move() {
    let mut story = story();
    let rules = [
        ("x-dead-letter-exchange", text_value("missing")),
        ("x-dead-letter-strategy", text_value("at-least-once")),
        ("x-overflow", text_value("reject-publish")),
    ];
    story.say(1, 1, [queue_with("a", &rules), declare("b", ""), publish("a", "dead"), publish("a", "ready")]);
    story.say(1, 1, [get("a", "")]).say(1, 1, [nack(1, false, false)]);
    let listed = story.core.browse(&short("/"), &short("a"), Index(0), 9).unwrap().messages;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.state)), [MessageState::DeadLetter, MessageState::Ready]);
    let selection = MoveSelection::Ids(vec![listed[1].index, listed[0].index, listed[1].index, Index(u64::MAX)]);
    let outcome = story.run_move(&MoveRequest { selection, ..request("a", "b") });
    assert_eq!(outcome, (1, vec![SkipReason::DeadLetter, SkipReason::NotInQueue]));
    assert_eq!([story.bodies("a"), story.bodies("b")], [["dead"], ["ready"]]);
}

#[test]
fn the_first_request_moves_nothing_and_a_batch_is_one_transaction() {
    let mut story = with_messages(&["one"]);
    story.say(1, 1, [persistent("a", "two")]).say(2, 1, [consume("b", "c", "")]).skip();
    let first = story.ask(&request("a", "b")).unwrap();
    assert_eq!((first.moved, first.total, first.remaining), (0, 2, 2));
    story.expect(expect![""]);
    let last = story.ask(&at(&request("a", "b"), &first.cursor.unwrap()));
    assert_eq!(last, Ok(MoveReport { moved: 2, skipped: vec![], total: 2, remaining: 0, cursor: None }));
    story.expect(expect![[r#"
        log 6 staged 'one' for #3
        log 7 staged 'two' for #3 persistent
        log 8 transaction of 2 staged, dequeue 4 5 from #2
        log 9 mark #3 up to 7
        2/1 > deliver 1 to c: 'one'
        2/1 > deliver 2 to c: 'two'
    "#]]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
    assert_eq!(story.ask(&request("a", "b")).unwrap().cursor, None);
}

#[test]
fn a_cursor_can_be_repeated_on_a_successor_wherever_the_log_ends() {
    let mut story = with_messages(&["held", "one", "two", "beyond"]);
    story.say(2, 1, [get("a", "")]);
    let batch = story.first_batch(&MoveRequest { selection: MoveSelection::Oldest(2), ..request("a", "b") });
    let selected_at = story.log.len();
    story.run_move(&batch);
    for end in selected_at..=story.log.len() {
        let mut replica = Core::new(2);
        story.log[..end].iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
        let mut next = story.taken_over_by(replica);
        next.say(1, 1, [publish("a", "later")]).run_move(&batch);
        assert_eq!(next.run_move(&batch), (0, vec![]));
        assert_eq!(next.bodies("a"), ["held", "beyond", "later"], "the log ends at {end}");
        assert_eq!(next.bodies("b"), ["one", "two"], "the log ends at {end}");
    }
}

#[test]
fn only_messages_that_are_ready_both_at_the_selection_and_at_their_batch_move() {
    let mut story = with_messages(&["taken later", "requeued later", "ready"]);
    story.say(2, 1, [get("a", ""), get("a", "")]).say(2, 1, [nack(1, false, true)]);
    let batch = story.first_batch(&request("a", "b"));
    story.say(2, 1, [get("a", ""), nack(2, false, true)]);
    assert_eq!(story.run_move(&batch), (1, vec![SkipReason::Unacknowledged]));
    assert_eq!(story.bodies("a"), ["taken later", "requeued later"]);
}

#[test]
fn a_long_queue_is_selected_in_slices_and_moved_in_batches() {
    let count = SELECTED_PER_SLICE + 1;
    let mut story = with_messages(&vec!["m"; count]);
    assert_eq!(story.begin_move(&request("a", "b")).slice(), MoveProgress::Working);
    let first = story.say(1, 1, [publish("a", "later")]).finish_move().unwrap();
    let next = story.evict().ask(&at(&request("a", "b"), &first.cursor.unwrap())).unwrap();
    let counts = [next.total, next.moved, next.remaining].map(|count| usize::try_from(count).unwrap());
    assert_eq!(counts, [count, MOVE_BATCH_MESSAGES, count - MOVE_BATCH_MESSAGES]);
}

#[test]
fn larger_messages_make_smaller_batches_and_wait_for_the_commit_of_earlier_ones() {
    let mut story = with_messages(&["m".repeat(1 << 20).as_str(); 9]);
    let mut batch = story.first_batch(&request("a", "b"));
    story.evict().auto_commit(false);
    for _ in 0..2 {
        let report = story.ask(&batch).unwrap();
        assert_eq!(report.moved, 4);
        batch = at(&batch, &report.cursor.unwrap());
    }
    story.begin_move(&batch);
    assert_eq!([story.slice(), story.slice()], [MoveProgress::Waiting, MoveProgress::Waiting]);
    assert_eq!(story.commit().finish_move().unwrap().moved, 1);
}

#[test]
fn everything_is_checked_again_after_messages_were_read_from_the_log() {
    let while_loading = |command: Command| {
        let mut story = with_messages(&["one", "two"]);
        let batch = story.first_batch(&request("a", "b"));
        assert_eq!(story.evict().hold_loads().begin_move(&batch).slice(), MoveProgress::Waiting);
        story.expect(expect!["load 4 5 for #2\n"]).say(2, 1, [command]).answer();
        story.finish_move().map(|it| (it.moved, Vec::from_iter(it.skipped.into_iter().map(|(_, reason)| reason))))
    };
    assert_eq!(while_loading(get("a", "")), Ok((1, vec![SkipReason::Unacknowledged])));
    assert_eq!(while_loading(purge("a")), Ok((0, vec![SkipReason::NotInQueue; 2])));
    assert_eq!(while_loading(delete("b", "")), Ok((0, vec![SkipReason::NoDestination(short("b")); 2])));
    let missing = MoveRefusal::NotFound("queue 'a' in vhost '/' does not exist".into());
    assert_eq!(while_loading(delete("a", "")), Err(missing));
}

#[test]
fn a_large_message_is_copied_and_keeps_its_place_in_the_order() {
    let mut story = with_messages(&["before"]);
    story.say(1, 1, [part("one"), part("two"), publish("a", "rest"), publish("a", "after")]).evict().skip();
    assert_eq!(story.run_move(&request("a", "b")), (3, vec![]));
    story.expect(expect![[r#"
        log 9 staged 'before' for #3
        log 10 transaction of 1 staged, dequeue 4 from #2
        log 11 part 'one'
        log 12 part 'two'
        log 13 staged [11] [12] 'rest' for #3
        log 14 transaction of 1 staged, dequeue 7 from #2
        log 15 staged 'after' for #3
        log 16 transaction of 1 staged, dequeue 8 from #2
    "#]]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn copied_parts_are_discarded_if_their_message_does_not_move() {
    let interruptions: [fn(&mut Story); 4] = [
        |story| assert_eq!(story.say(1, 1, [delete("b", "")]).finish_move().unwrap().moved, 0),
        |story| assert_eq!(story.say(1, 1, [get("a", "no-ack")]).finish_move().unwrap().moved, 0),
        |story| assert!(story.say(1, 1, [delete("a", "")]).finish_move().is_err()),
        |story| _ = story.begin_move(&request("b", "a")),
    ];
    for interrupt in interruptions {
        let mut story = with_messages(&[]);
        story.say(1, 1, [part("one"), part("two"), publish("a", "rest")]).hold_parts();
        let batch = story.first_batch(&request("a", "b"));
        assert_eq!(story.begin_move(&batch).slice(), MoveProgress::Waiting);
        assert_eq!(story.answer_parts().slice(), MoveProgress::Waiting);
        interrupt(story.skip());
        let text = story.answer_parts().take_text();
        assert!(text.ends_with(" discard 7\n") && !text.contains("staged"), "{text}");
    }
}

#[test]
fn a_move_makes_no_destination_exceed_its_limit_or_drop_messages() {
    for overflow in ["drop-head", "reject-publish", "reject-publish-dlx"] {
        let mut story = with_messages(&["one", "two", "three"]);
        let rules = [("x-max-length", 2.into()), ("x-overflow", text_value(overflow))];
        story.say(1, 1, [queue_with("short", &rules), publish("short", "own")]);
        assert_eq!(story.run_move(&request("a", "short")), (1, vec![SkipReason::Full(short("short")); 2]));
        assert_eq!([story.bodies("a"), story.bodies("short")], [["two", "three"], ["own", "one"]]);
        story.say(2, 1, [consume("short", "c", "no-ack")]).say(1, 1, [publish("a", "four")]);
        assert_eq!(story.run_move(&request("a", "short")), (3, vec![]), "its consumer makes room between batches");
    }
}

#[test]
fn duplicates_stay_in_the_source() {
    let mut story = with_messages(&[]);
    let keyed = |queue, key| with_header(queue, key, "x-deduplication-header", text_value(key));
    story.say(1, 1, [queue_with("once", &[("x-message-deduplication", true.into())]), keyed("once", "known")]);
    story.say(1, 1, [keyed("a", "known"), keyed("a", "new"), keyed("a", "new")]);
    assert_eq!(story.run_move(&request("a", "once")), (1, vec![SkipReason::Duplicate(short("once")); 2]));
    assert_eq!([story.bodies("a"), story.bodies("once")], [["known", "new"]; 2]);
}

#[test]
fn an_unusable_destination_refuses_a_move_and_is_skipped_by_a_redrive() {
    let mut story = with_messages(&["never died"]);
    let local = queue_with("local", &[("x-understudy-replicate", text_value("configuration"))]);
    story.say(1, 1, [declare("mine", "exclusive"), local, queue_with("brief", &[("x-message-ttl", 0.into())])]);
    let unrouted = [
        ("x-message-ttl", 0.into()),
        ("x-dead-letter-exchange", text_value("absent")),
        crate::retained::at_most_once(),
    ];
    story.say(1, 1, [queue_with("unrouted", &unrouted)]);
    let unusable = [
        ("a", SkipReason::SameQueue),
        ("unrouted", SkipReason::ZeroTtl(short("unrouted"))),
        ("gone", SkipReason::NoDestination(short("gone"))),
        ("mine", SkipReason::Exclusive(short("mine"))),
        ("local", SkipReason::Unreplicated(short("local"))),
        ("brief", SkipReason::ZeroTtl(short("brief"))),
    ];
    let mut reasons = vec![SkipReason::NoDeath];
    for (queue, reason) in unusable {
        assert_eq!(story.ask(&request("a", queue)).unwrap_err().to_string(), reason.to_string());
        story.say(1, 1, [with_header("a", queue, "x-death", died_in(queue))]);
        reasons.push(reason);
    }
    let before = story.messages("a");
    story.say(1, 1, [expiring("work", "a"), publish("work", "moves")]).wait(100);
    assert_eq!(story.run_move(&redrive("a")), (1, reasons));
    assert_eq!((story.messages("a"), story.bodies("work")), (before, vec!["moves".into()]));
    assert!(matches!(story.ask(&request("mine", "b")), Err(MoveRefusal::Invalid(_))));
}

#[test]
fn a_message_of_an_unreplicated_queue_can_move_to_a_replicated_one() {
    let mut story = with_messages(&[]);
    story.say(1, 1, [queue_with("local", &[("x-understudy-replicate", text_value("none"))]), publish("local", "m")]);
    assert_eq!(story.evict().run_move(&request("local", "b")), (1, vec![]));
    assert_eq!(story.taken_over_by(story.replica()).bodies("b"), ["m"]);
}

#[test]
fn a_redriven_message_gets_its_address_and_a_new_ttl_and_is_not_redriven_twice() {
    let mut story = story();
    story.say(1, 1, [expiring("work", "dead"), declare("dead", ""), bind("work", "amq.topic", "#")]);
    story.say(1, 1, [publish_to("amq.topic", "order.new", "m")]).wait(100);
    let batch = story.first_batch(&redrive("dead"));
    assert_eq!(story.run_move(&batch), (1, vec![]));
    let (_, message) = story.wait(9).messages("work").remove(0);
    assert_eq!((message.exchange, message.routing_key), (short("amq.topic"), short("order.new")));
    story.skip().wait(1).expect(expect![[r#"
        log 12 staged 'm' (expired in work x2) for #3
        log 13 transaction of 1 staged, dequeue 10 from #2
    "#]]);
    assert_eq!(story.run_move(&batch), (0, vec![]));
    assert_eq!(story.bodies("dead"), ["m"]);
}

#[test]
fn a_redrive_ignores_deaths_in_its_source_queue() {
    let mut story = story();
    story.say(1, 1, [expiring("work", "dead"), expiring("dead", "parked"), declare("parked", "")]);
    story.say(1, 1, [publish("work", "m")]).wait(100).wait(100);
    assert_eq!(story.run_move(&request("parked", "dead")), (1, vec![]));
    assert_eq!(story.run_move(&redrive("dead")), (1, vec![]));
    assert_eq!(story.bodies("work"), ["m"]);
}

/// That `work` dead-letters to `dead` proves nothing: any user who shares a dead-letter queue can publish to it.
#[test]
fn a_redrive_follows_only_deaths_that_the_broker_wrote_also_after_a_move() {
    let mut story = story();
    story.say(1, 1, [expiring("work", "dead"), declare("dead", ""), declare("parked", "")]);
    let orders: [&[&'static str]; 4] = [
        &["count", "queue", "reason"],
        &["reason", "count", "queue"],
        &["reason", "queue", "count"],
        &["count", "count", "queue", "reason", "count"],
    ];
    for order in orders {
        let value = |name: &str| if name == "count" { FieldValue::I64(1) } else { text_value("work") };
        let death: FieldTable = order.iter().map(|name| (short(name), value(name))).collect();
        story.say(1, 1, [with_header("dead", "forged", "x-death", FieldValue::Array(vec![FieldValue::Table(death)]))]);
    }
    let forged = || vec![SkipReason::NoDeath; orders.len()];
    assert_eq!(story.run_move(&redrive("dead")), (0, forged()));

    story.say(1, 1, [publish("work", "real")]).wait(100);
    for (from, to) in [("dead", "parked"), ("parked", "dead")] {
        assert_eq!(story.run_move(&request(from, to)), (5, vec![]));
    }
    assert_eq!(story.run_move(&redrive("dead")), (1, forged()));
    assert_eq!(story.bodies("work"), ["real"]);
}

#[test]
fn earlier_deaths_do_not_make_a_moved_message_a_dead_letter_cycle() {
    let mut story = story();
    story.say(1, 1, [expiring("a", "b"), expiring("b", "c"), declare("c", "")]);
    story.say(1, 1, [publish("a", "m")]).wait(100).wait(100);
    assert_eq!(story.run_move(&request("c", "a")), (1, vec![]));
    assert_eq!(story.wait(100).bodies("b"), ["m"]);
}

#[test]
fn properties_and_bcc_keys_are_kept() {
    let mut story = story();
    let blind = FieldValue::Array(vec![text_value("secret")]);
    let headers = Some(FieldTable::new().with("BCC", blind).with("x-death", died_in("b")));
    let properties = BasicProperties { headers, app_id: Some(short("app")), ..BasicProperties::default() };
    story.say(1, 1, [declare("a", ""), declare("b", ""), publish_with("", "a", "m", "", &properties)]);
    let (_, before) = story.messages("a").remove(0);
    assert_eq!(Properties::from_raw(before.properties.clone()).decode().app_id, Some(short("app")));
    assert!(before.properties.windows(6).any(|bytes| bytes == b"secret"));
    story.run_move(&request("a", "b"));
    assert_eq!(story.messages("b").remove(0).1, before);
}

#[test]
fn every_request_needs_read_on_the_source_and_write_on_the_default_exchange() {
    let mut story = with_messages(&["m"]);
    story.administer([add_user("anna"), permit("anna", "/", ["", "^amq\\.default$", "^a$"])]);
    let batch =
        story.first_batch(&MoveRequest { user: "anna".into(), account: Account::Recorded, ..request("a", "b") });
    for (write, read, refused) in [("^b$", ".*", "exchange 'amq.default'"), (".*", "^b$", "queue 'a'")] {
        let outcome = story.administer([permit("anna", "/", [".*", write, read])]).ask(&batch);
        assert!(matches!(&outcome, Err(MoveRefusal::Forbidden(text)) if text.contains(refused)), "{outcome:?}");
    }
    let stranger = MoveRequest { user: "ben".into(), ..batch.clone() };
    assert!(matches!(story.ask(&stranger), Err(MoveRefusal::Forbidden(_))));
    assert_eq!(story.administer([permit("anna", "/", [".*"; 3])]).run_move(&batch), (1, vec![]));
}

#[test]
fn a_cursor_is_refused_for_another_queue_and_after_the_log_may_have_lost_records() {
    let mut story = with_messages(&["m"]);
    let batch = story.first_batch(&request("a", "b"));
    let is_invalid = |outcome| matches!(outcome, Err(MoveRefusal::Invalid(_)));
    story.core.begin_move(batch.clone(), Epoch(6), Epoch(6), &mut Outputs::default());
    assert!(is_invalid(story.finish_move()));
    assert!(is_invalid(story.ask(&at(&batch, &"1.5.1.1.1.3.fffffffffffffffc".parse().unwrap()))));
    let selection = MoveSelection::Ids(vec![Index(3); MAX_MOVE_RANGES + 1]);
    assert!(is_invalid(story.ask(&MoveRequest { selection, ..batch.clone() })));
    assert!(is_invalid(story.say(1, 1, [delete("a", ""), declare("a", ""), publish("a", "new")]).ask(&batch)));
    assert_eq!(story.bodies("b"), [""; 0]);
}

#[test]
fn a_move_waits_while_a_session_may_claim_messages() {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), declare("b", ""), publish("a", "m")]);
    let batch = story.first_batch(&request("a", "b"));
    let attach = Attach { secret: vec![7; 32].into(), generation: 1, timeout_ms: 10_000, received: 0, resume: false };
    let mut out = Outputs::default();
    let attach = Command::Session(SessionCommand::Attach(attach));
    story.enter(2, "guest", "/").core.handle(ConnectionId(2), ChannelId(0), attach, &mut out);
    story.end_step(out).say(2, 1, [Command::Session(SessionCommand::Start { sequence: 0 }), get("a", "")]);
    let mut next = story.taken_over_by(story.replica());
    next.begin_move(&batch);
    assert_eq!([next.slice(), next.slice()], [MoveProgress::Waiting, MoveProgress::Waiting]);
    next.wait(u64::try_from(RESUME_GRACE.as_millis()).unwrap() + 1000);
    assert_eq!(next.finish_move().unwrap().moved, 1);
}

/// Deletes the messages at these positions in queue `a`.
fn deletion(story: &Story, positions: &[usize]) -> MoveRequest {
    let (queue, messages) = (story.core.find_queue(&short("/"), &short("a")).unwrap(), story.messages("a"));
    let ids = positions.iter().map(|position| messages[*position].0).collect();
    MoveRequest { selection: MoveSelection::deletion(queue, EPOCH, ids).unwrap(), ..redrive("a") }
}

#[test]
fn a_deletion_is_one_record_spares_delivered_messages_and_can_be_repeated_on_a_successor() {
    let mut story = with_messages(&["held", "one", "kept", "two"]);
    story.say(2, 1, [get("a", "")]).evict();
    let (with_held, ready, records) = (deletion(&story, &[3, 0, 1, 1]), deletion(&story, &[1, 3]), story.log.len());
    assert_eq!(story.run_move(&with_held), (2, vec![SkipReason::Unacknowledged]));
    assert_eq!(story.log.len(), records + 1);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
    let mut next = story.taken_over_by(story.replica());
    assert_eq!(next.run_move(&ready), (0, vec![SkipReason::NotInQueue; 2]));
    assert_eq!(next.bodies("a"), ["held", "kept"]);
}

#[test]
fn a_deletion_needs_read_permission_and_current_ids_and_makes_no_dead_letter() {
    let mut story = story();
    story.say(1, 1, [expiring("a", "b"), declare("b", ""), part("large"), publish("a", "m")]);
    story.administer([add_user("anna"), permit("anna", "/", [".*", ".*", "^b$"])]);
    let request = MoveRequest { user: "anna".into(), account: Account::Recorded, ..deletion(&story, &[0]) };
    assert!(matches!(story.ask(&request), Err(MoveRefusal::Forbidden(_))));
    story.administer([permit("anna", "/", ["", "", "^a$"])]);
    story.core.begin_move(request.clone(), Epoch(6), Epoch(6), &mut Outputs::default());
    assert!(matches!(story.finish_move(), Err(MoveRefusal::Invalid(_))));
    assert_eq!(story.run_move(&request), (1, vec![]));
    assert_eq!([story.bodies("a"), story.bodies("b")], [[""; 0]; 2]);
    let outcome = story.say(1, 1, [delete("a", ""), declare("a", "")]).ask(&request);
    assert!(matches!(outcome, Err(MoveRefusal::Invalid(_))));
}

#[test]
fn a_moved_message_keeps_the_annotations_of_its_consumers() {
    let mut story = story();
    story.say(1, 1, [declare("from", ""), declare("to", ""), publish("from", "m")]);
    let (queue, message) = (story.core.find_queue(&short("/"), &short("from")).unwrap(), story.messages("from")[0].0);
    let (headers, mut out) = (FieldTable::new().with("x-opt-tries", 3).to_bytes().slice(4..), Outputs::default());
    story.core.append(understudy_record::Record::Annotations { queue, message, headers }, &mut out);
    assert_eq!(story.end_step(out).run_move(&request("from", "to")), (1, Vec::new()));
    let headers = Properties::from_raw(story.messages("to")[0].1.properties.clone()).headers().unwrap();
    assert_eq!(headers.get("x-opt-tries").and_then(FieldValue::as_int), Some(3));
}

#[test]
fn waiting_retries_are_moved_like_ready_messages() {
    use crate::delayed_retry::{delivered, id, queue_with, retry};
    let story = &mut queue_with(&[retry("all", 1000), vec![("x-ordering", text_value("serial"))]].concat());
    story.say(1, 1, [declare("to", "durable")]).say(1, 1, ["a", "b", "c"].map(|body| persistent("q", body)));
    story.say(2, 1, [get("q", ""), get("q", ""), reject(1), reject(2)]).evict();
    let waiting = story.core.waiting_retries(id(story), Index(0), 9);
    assert_eq!(waiting.len(), 2);
    let by_id = MoveRequest { selection: MoveSelection::Ids(vec![waiting[0].message]), ..request("q", "to") };
    for request in [by_id, request("q", "to")] {
        let batch = story.first_batch(&request);
        assert_eq!(story.ask(&batch).unwrap().skipped, []);
    }
    assert_eq!(
        delivered(story.skip().say(2, 1, [consume("q", "c", ""), consume("to", "d", "")]).wait(2000)),
        "d:a d:b d:c"
    );
    assert!(story.replica().deferral(id(story), waiting[1].message).is_none());
}

#[test]
fn a_move_skips_a_damaged_message_and_names_its_record() {
    let mut story = with_messages(&["one", "two", "three"]);
    let record = story.messages("a")[1].0;
    story.evict().unreadable.push(record);
    assert_eq!(story.run_move(&request("a", "b")), (2, vec![SkipReason::Damaged(record)]));
    assert_eq!([story.bodies("a"), story.bodies("b")], [vec!["two"], vec!["one", "three"]]);
}

#[test]
fn a_move_skips_a_message_with_a_damaged_part() {
    let mut story = with_messages(&[]);
    story.say(1, 1, [part("head"), publish("a", "tail"), publish("a", "next")]);
    let (queue, (_, large)) = (story.core.find_queue(&short("/"), &short("a")).unwrap(), &story.messages("a")[0]);
    let part = large.parts.as_ref().unwrap()[0];
    let first = story.first_batch(&request("a", "b"));
    assert_eq!(story.hold_parts().begin_move(&first).slice(), MoveProgress::Waiting);
    story.core.note_unreadable_part(PartLoad { queue, part });
    let report = story.finish_move().unwrap();
    assert_eq!(Vec::from_iter(report.skipped.into_iter().map(|it| it.1)), [SkipReason::Damaged(part.index)]);
    assert_eq!(story.run_move(&at(&first, &report.cursor.unwrap())), (1, vec![]));
}

#[test]
fn a_dead_letter_returns_to_the_queue_that_remembers_its_key() {
    for (request, is_rejected) in [(redrive("dead"), true), (request("dead", "q"), true), (request("dead", "q"), false)]
    {
        let mut story = story();
        let cache = vec![("x-message-deduplication", true.into()), ("x-cache-size", 9.into())];
        let rules = [cache, crate::balance::dies_to("", "dead")].concat();
        let headers = Some(FieldTable::new().with("x-deduplication-header", "k"));
        let keyed =
            |to| publish_with("", to, "m", "", &BasicProperties { headers: headers.clone(), ..Default::default() });
        story.say(1, 1, [crate::balance::queue("q", &rules), declare("dead", "durable"), keyed("q"), get("q", "")]);
        story.say(1, 1, if is_rejected { vec![nack(1, false, false)] } else { vec![ack(1), keyed("dead")] });
        assert_eq!(story.run_move(&request).0, u64::from(is_rejected));
        assert_eq!(drain(story.say(1, 1, [keyed("q")]), "q").len(), usize::from(is_rejected));
        assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
    }
}
