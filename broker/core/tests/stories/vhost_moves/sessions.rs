//! Sessions at the steps of a move that real processes pass too quickly.

use understudy_core::{
    Attach, ChannelId, ConnectionId, ConnectionInfo, DeliveryTag, RESUME_GRACE, Restore, SessionCommand,
};
use understudy_protocol::{Claim, DeliveryId, Relocation};
use understudy_record::{OutcomeKind, QueueId, SessionChange};

use super::*;

const MOVABLE: u64 = ConnectionId::FIRST_MOVABLE.0;
const GRACE_MS: u64 = RESUME_GRACE.as_millis() as u64;

/// Returns whether the session was attached. The secret is the same for all connections.
fn attach(story: &mut Story, connection: u64, generation: u64) -> bool {
    let attach =
        Attach { secret: vec![7; 32].into(), generation, timeout_ms: 10_000, received: 0, resume: generation > 1 };
    let (mut out, command) = (Outputs::default(), Command::Session(SessionCommand::Attach(attach)));
    story.skip().enter(connection, "+anna", "/");
    story.core.handle(ConnectionId(connection), ChannelId(0), command, &mut out);
    let text = story.end_step(out).take_text();
    !text.contains("refused") && !text.contains("connection.close")
}

fn start(sequence: u64) -> Command {
    Command::Session(SessionCommand::Start { sequence })
}

/// The session has the exclusive queue `mine`, and the first of the two messages of `q`.
fn with_session(connection: u64) -> Pair {
    let mut pair = pair();
    // The limit makes the queue wanted, so an absent session has only the grace period.
    let limit = arguments(&[("x-max-length", 10_i32.into())]);
    pair.a.say(1, 1, [declare_with("q", "durable", limit), publish("q", "held"), publish("q", "ready")]);
    assert!(attach(&mut pair.a, connection, 1));
    pair.a.say(connection, 1, [start(0), declare("mine", "exclusive"), get("q", "")]).skip();
    pair
}

/// The ID of the first message in this log.
fn first_message(story: &Story) -> DeliveryId {
    let id = |(index, record): &(Index, Record)| match record {
        Record::Publish { targets, .. } => Some(DeliveryId { queue: targets[0], index: *index, requeues: 0 }),
        _ => None,
    };
    story.log.iter().find_map(id).unwrap()
}

/// Resumes the session, which claims and acknowledges the delivery. Only the other message may be left, unflagged.
#[track_caller]
fn assert_resumes(story: &mut Story, delivery: DeliveryId) {
    assert!(attach(story, MOVABLE + 9, 2));
    let (tag, none) = (DeliveryTag(1), short(""));
    let channel = Restore::Channel {
        last_tag: tag,
        prefetch: 0,
        shared_prefetch: 0,
        last_queue: none.clone(),
        transactional: false,
    };
    let claims = Restore::Claims { consumer_tag: none, no_ack: false, claims: vec![Claim { tag, delivery }] };
    story.say(MOVABLE + 9, 1, [channel, claims].map(|it| Command::Session(SessionCommand::Restore(it))));
    story.say(MOVABLE + 9, 1, [start(3), ack(1)]);
    assert_eq!((story.core.sessions(), size(story)), ((1, 0), (2, 1)));
    let left = take_all(story, "q");
    assert!(left.len() == 1 && left[0].contains("'ready'") && !left[0].contains("redelivered"), "{left:?}");
}

fn is_finish(step: &TransferStep<TransferRecord>) -> bool {
    matches!(step, TransferStep::Finish(_))
}

fn fail_over(story: &mut Story) {
    *story = story.taken_over_by(story.replica());
}

fn cancel() -> AdminCommand {
    AdminCommand::CancelMove { vhost: short("/") }
}

fn disconnect_anna() -> AdminCommand {
    AdminCommand::DisconnectUser { user: short("anna"), reason: "leaked".into() }
}

#[test]
fn a_session_outlasts_a_long_seal_and_changes_of_both_primaries() {
    let mut pair = with_session(MOVABLE);
    pair.b.administer([add_user("shifts-the-indexes")]);
    let at_source = first_message(&pair.a);
    pair.start().until(is_finish);
    let mut out = Outputs::default();
    assert!(pair.a.core.advance_transfer(pair.answer.take(), &mut out).is_some());
    pair.a.end_step(out);
    let at_target = first_message(&pair.b);
    let relocations = pair.b.log.iter().flat_map(|(_, record)| match record {
        Record::Session(SessionChange::Stamp(stamp)) => stamp.outcomes.as_slice(),
        _ => &[],
    });
    let mut relocations = relocations.filter(|it| it.channel == 0).filter_map(|outcome| match &outcome.kind {
        OutcomeKind::Declared { name } => Relocation::decode(name),
        _ => None,
    });
    assert_eq!(relocations.next(), Some(Relocation::Deliveries(vec![(at_source, at_target)])));
    assert_ne!(at_source, at_target);

    fail_over(&mut pair.a);
    fail_over(&mut pair.b);
    pair.wait(60_000);
    while pair.step().is_some() {}
    assert_eq!((pair.a.core.sessions(), size(&pair.a)), ((0, 0), (0, 0)));
    pair.b.wait(GRACE_MS - 1);
    fail_over(&mut pair.b);
    assert_resumes(&mut pair.b, at_target);
}

#[test]
fn a_session_resumes_at_the_source_after_a_cancelled_or_overdue_pause() {
    for is_cancelled in [true, false] {
        let mut pair = with_session(MOVABLE);
        pair.start().until(is_finish).wait(4_000);
        assert!(!attach(&mut pair.a, MOVABLE + 1, 2));
        match is_cancelled {
            true => pair.a.administer([cancel()]),
            false => pair.a.wait(1_000),
        };
        let delivery = first_message(&pair.a);
        assert_resumes(pair.a.wait(GRACE_MS - 1), delivery);
    }
}

#[test]
fn the_pause_waits_the_grace_period_for_the_sessions_of_an_earlier_primary() {
    let mut pair = with_session(MOVABLE);
    fail_over(&mut pair.a);
    pair.start().steps(10);
    assert_eq!(pair.a.core.move_status().unwrap().phase, MovePhase::Copying);
    pair.wait(GRACE_MS);
    while pair.step().is_some() {}
    assert_eq!((pair.a.core.sessions(), pair.b.core.sessions(), size(&pair.b)), ((0, 0), (0, 0), (1, 2)));
    assert!(take_all(&mut pair.b, "q")[0].contains("'held' redelivered"));
}

#[test]
fn the_session_of_an_older_client_ends() {
    let mut pair = with_session(2);
    pair.start().finish();
    assert_eq!((pair.a.core.sessions(), pair.b.core.sessions(), size(&pair.b)), ((0, 0), (0, 0), (1, 2)));
}

#[test]
fn the_copy_of_a_session_from_a_failed_attempt_is_never_resumed() {
    let mut pair = pair();
    assert!(attach(&mut pair.a, MOVABLE, 1));
    pair.a.say(MOVABLE, 1, [start(0)]);
    pair.start().until(is_finish);
    // Neither successor knows the virtual host of a session without queues.
    fail_over(&mut pair.a);
    fail_over(&mut pair.b);
    pair.answer = None;
    pair.wait(GRACE_MS);
    while pair.step().is_some() {}
    assert_eq!((role(&pair.b).1, pair.b.core.sessions()), (VhostRole::Owned, (1, 1)));
    assert!(!attach(&mut pair.b, MOVABLE + 1, 2));
}

#[test]
fn a_revocation_in_either_set_at_any_step_ends_the_session() {
    let anna =
        ConnectionInfo { user: "anna".into(), account: understudy_core::Account::Elsewhere, ..Default::default() };
    // The sixth step seals the source, and from then on only the target's revocation counts.
    for (at_source, steps) in (1..=5).map(|steps| (true, steps)).chain((1..=6).map(|steps| (false, steps))) {
        let mut pair = with_session(MOVABLE);
        pair.start().steps(steps);
        if at_source { &mut pair.a } else { &mut pair.b }.administer([disconnect_anna()]);
        // Each set receives a revocation. If the first has failed the attempt, the next begins after both have.
        if !at_source && steps == 4 {
            pair.a.administer([disconnect_anna()]);
        }
        while pair.step().is_some() || pair.a.core.move_status().is_some() {}
        assert!(!pair.b.core.has_session(&anna, &[7; 32]), "{at_source} {steps}");
        assert_eq!((pair.b.core.sessions(), size(&pair.b)), ((0, 0), (1, 2)), "{at_source} {steps}");
    }
}

#[test]
fn session_records_that_do_not_fit_end_the_attempt() {
    let session = understudy_record::SessionId(Index(1));
    let open =
        |timeout_ms| SessionChange::Open { key: understudy_record::SessionKey([1; 32]), timeout_ms, generation: 1 };
    let unknown = QueueId(Index(999));
    let cases = [
        vec![open(0)],
        vec![open(u32::MAX)],
        vec![open(1), open(1)],
        vec![open(1), SessionChange::Barrier, open(1)],
        vec![open(1), SessionChange::Use { session, queue: unknown }],
        vec![SessionChange::End { session }],
        vec![SessionChange::Track { queue: unknown, above: Some(Index(0)) }],
    ];
    for changes in cases {
        let mut pair = pair();
        let begin = pair.start().step().unwrap();
        let record = |change| TransferRecord { index: Index(0), expires_ms: 0, record: Record::Session(change) };
        let step = TransferStep::Records(changes.into_iter().map(record).collect());
        assert!(receive(&mut pair.b, TransferRequest { step, ..begin }).unwrap_err().contains("cannot apply"));
        while pair.step().is_some() || pair.a.core.move_status().is_some() {}
        assert_eq!(pair.b.core.sessions(), (0, 0));
    }
}
