//! Tests publishers, consumers and the ledger against in-memory brokers. Faulty brokers show that the ledger detects
//! faults.

#![allow(clippy::unwrap_used, reason = "the fake broker is test code too")]

mod fake;

use std::sync::Arc;
use std::time::{Duration, Instant};

use fake::{Behaviour, FakeBroker, Shared};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio_rustls::TlsAcceptor;
use understudy_loadgen::{
    Account, AckPolicy, Consumer, ConsumerPlan, Ledger, LoadPlan, Publisher, PublisherPlan, PublisherReport, QueuePlan,
    Target, Tls, run_load,
};

/// Only a hung step reaches this timeout.
const LIMIT: Duration = Duration::from_secs(30);

struct Pair {
    ledger: Ledger,
    publisher: Publisher,
    consumer: Consumer,
}

fn start(brokers: &[&FakeBroker], plan: PublisherPlan, ack: AckPolicy) -> Pair {
    start_on(Target::local(brokers.iter().map(|broker| broker.address.clone())), plan, ack)
}

fn start_on(target: Target, plan: PublisherPlan, ack: AckPolicy) -> Pair {
    let ledger = Ledger::new();
    let queue = QueuePlan::durable("q");
    let consumer_plan = ConsumerPlan { ack, ..ConsumerPlan::default() };
    let consumer = Consumer::start(&ledger, target.clone(), queue.clone(), consumer_plan);
    let publisher = Publisher::start(&ledger, target, queue, plan);
    Pair { ledger, publisher, consumer }
}

impl Pair {
    /// Stops the publisher, checks whether the queue drains, and stops the consumer.
    async fn finish(self, expect_drained: bool) -> (PublisherReport, Account) {
        let report = self.publisher.stop(LIMIT).await;
        let within = if expect_drained { LIMIT } else { Duration::from_millis(100) };
        assert_eq!(self.ledger.drained(within).await, expect_drained);
        self.consumer.stop().await;
        (report, self.ledger.account())
    }
}

async fn publish_1000(behaviour: Behaviour, message_bytes: usize, ack: AckPolicy) -> (PublisherReport, Account) {
    let broker = FakeBroker::start(&Shared::default(), behaviour).await;
    let pair = start(&[&broker], PublisherPlan { message_bytes, ..PublisherPlan::default() }, ack);
    assert!(pair.publisher.wait_confirmed(1000, LIMIT).await);
    pair.finish(behaviour != Behaviour::Forgets).await
}

#[tokio::test]
async fn everything_confirmed_arrives_once() {
    for ack in [AckPolicy::Each, AckPolicy::PerRead] {
        for message_bytes in [32, 1024, 300_000] {
            let (report, account) = publish_1000(Behaviour::Right, message_bytes, ack).await;
            assert_eq!(report.errors, [] as [&str; 0]);
            assert_eq!(account.confirmed, report.confirmed);
            assert_eq!(account.sent, account.delivered);
            assert!(account.is_clean() && account.redelivered == 0 && account.foreign == 0, "{account}");
            assert_eq!(report.latency.count() > 0, report.measured_confirmed > 0);
        }
    }
}

#[tokio::test]
async fn a_consumer_recovers_only_with_a_message_created_after_the_failure() {
    let broker = FakeBroker::start(&Shared::default(), Behaviour::Right).await;
    let before = Instant::now();
    let (ledger, target, queue) = (Ledger::new(), Target::local([&broker.address]), QueuePlan::durable("q"));
    let publish = || {
        let plan = PublisherPlan { limit: Some(10), ..PublisherPlan::default() };
        Publisher::start(&ledger, target.clone(), queue.clone(), plan)
    };
    let earlier = publish();
    assert!(earlier.wait_confirmed(10, LIMIT).await);

    let failed_at = Instant::now();
    let consumer = Consumer::start(&ledger, target.clone(), queue.clone(), ConsumerPlan::default());
    assert!(ledger.drained(LIMIT).await);
    assert!(consumer.recovery(before, LIMIT).await.is_some());
    assert_eq!(consumer.recovery(failed_at, Duration::ZERO).await, None);

    let (_later, at_least) = (publish(), failed_at.elapsed());
    assert!(consumer.recovery(failed_at, LIMIT).await.unwrap() >= at_least);
}

#[tokio::test]
async fn lost_messages_are_detected() {
    let (report, account) = publish_1000(Behaviour::Forgets, 1024, AckPolicy::Each).await;
    assert_eq!(account.lost, report.confirmed / 10, "{account}");
    assert_eq!(account.lost_examples[0].1.0, 9);
    assert!(!account.is_clean());
}

#[tokio::test]
async fn repeated_deliveries_of_acknowledged_messages_are_detected() {
    let (_, account) = publish_1000(Behaviour::Repeats, 1024, AckPolicy::PerRead).await;
    assert!(account.duplicated > 0 && account.redelivered == 0 && account.lost == 0, "{account}");
}

#[tokio::test]
async fn a_close_does_not_show_that_the_broker_processed_an_acknowledgement() {
    let broker = FakeBroker::start(&Shared::default(), Behaviour::Closes).await;
    let (target, queue) = (Target::local([&broker.address]), QueuePlan::durable("q"));
    let ledger = Ledger::with_ack_grace(Duration::from_nanos(1));
    let consumer = Consumer::start(&ledger, target.clone(), queue.clone(), ConsumerPlan::default());
    let _publisher = Publisher::start(&ledger, target, queue, PublisherPlan { limit: Some(1), ..Default::default() });
    assert!(consumer.wait_delivered(2, LIMIT).await);
    assert!(ledger.account().is_clean() && ledger.account().redelivered > 0, "{}", ledger.account());
}

#[tokio::test]
async fn nacked_messages_are_sent_again() {
    let (report, account) = publish_1000(Behaviour::Refuses, 1024, AckPolicy::Each).await;
    assert!(account.nacked >= 100, "{account}");
    assert_eq!(account.confirmed, report.confirmed);
    assert_eq!(account.sent, account.confirmed + account.nacked);
    assert!(account.is_clean() && account.resent == 0, "{account}");
}

#[tokio::test]
async fn clients_fail_over_from_a_killed_broker_and_lose_nothing() {
    let shared = Shared::default();
    let mut first = FakeBroker::start(&shared, Behaviour::Right).await;
    let mut second = FakeBroker::start(&shared, Behaviour::Right).await;
    let pair = start(&[&first, &second], PublisherPlan::default(), AckPolicy::Each);
    for kill in 1..=5 {
        assert!(pair.publisher.wait_confirmed(pair.publisher.confirmed() + 300, LIMIT).await);
        assert_eq!(pair.publisher.address().as_ref(), Some(&first.address));
        let address = first.address.clone();
        first.kill().await;
        let at = Instant::now();
        pair.ledger.note_failure(at);
        let gap = pair.publisher.recovery(at, LIMIT).await.expect("the second broker answers");
        assert!(gap > Duration::ZERO);
        assert_eq!(pair.publisher.reconnects(), kill);
        // Kill the active broker next, and start its replacement on the freed address.
        first = second;
        second = FakeBroker::start_at(&address, &shared, Behaviour::Right).await;
    }
    let (report, account) = pair.finish(true).await;
    assert!(account.is_clean(), "{account}");
    assert_eq!(report.recoveries.len(), 5);
    assert!(report.recoveries.iter().all(|recovery| recovery.after.is_some()));
    assert_eq!(account.abandoned + account.confirmed, account.sent);
    assert!(report.unconfirmed == 0 && account.unflagged == 0);
}

#[tokio::test]
async fn a_publisher_fails_over_from_a_broker_that_never_confirms() {
    let shared = Shared::default();
    let mute = FakeBroker::start(&shared, Behaviour::NeverConfirms).await;
    let right = FakeBroker::start(&shared, Behaviour::Right).await;
    let plan = PublisherPlan { silence_limit: Duration::from_millis(50), window: 7, ..PublisherPlan::default() };
    let pair = start(&[&mute, &right], plan, AckPolicy::Each);
    assert!(pair.publisher.wait_confirmed(1, LIMIT).await);
    let (report, account) = pair.finish(true).await;
    assert_eq!(account.abandoned, 7);
    assert_eq!(report.errors.len(), 1);
    assert!(report.errors[0].contains("no confirm for"), "{:?}", report.errors);
    assert!(report.longest_silence >= Duration::from_millis(50));
}

#[tokio::test]
async fn without_an_answer_a_publisher_stops_at_its_limit() {
    let mute = FakeBroker::start(&Shared::default(), Behaviour::NeverConfirms).await;
    let pair = start(&[&mute], PublisherPlan { window: 7, ..PublisherPlan::default() }, AckPolicy::Each);
    while pair.ledger.account().sent < 7 {
        tokio::task::yield_now().await;
    }
    let report = pair.publisher.stop(Duration::from_millis(20)).await;
    assert_eq!((report.confirmed, report.unconfirmed), (0, 7));
    pair.consumer.stop().await;
}

#[tokio::test]
async fn a_load_respects_its_rate_and_reports_latencies() {
    let broker = FakeBroker::start(&Shared::default(), Behaviour::Right).await;
    let mut plan = LoadPlan::new(QueuePlan::durable("q"), Duration::from_secs(1));
    plan.publishers = 2;
    plan.consumers = 2;
    plan.publisher.rate = Some(100);
    let began = Instant::now();
    let report = run_load(&Target::local([broker.address.clone()]), &plan).await.unwrap();
    // The rate is an upper bound. On a busy machine the load sends fewer messages, or stops late.
    let most = 2 * (1 + began.elapsed().as_millis() / 10);
    assert!((1..=most).contains(&report.account.sent.into()), "at most {most}: {}", report.account);
    assert!(report.account.is_clean(), "{}", report.account);
    assert_eq!(report.errors, [] as [&str; 0]);
    assert!(report.confirm.count > 0 && report.end_to_end.count > 0);
}

#[tokio::test]
async fn the_message_limit_is_met_exactly_even_with_nacks() {
    for behaviour in [Behaviour::Right, Behaviour::Refuses] {
        let broker = FakeBroker::start(&Shared::default(), behaviour).await;
        let pair = start(&[&broker], PublisherPlan { limit: Some(777), ..PublisherPlan::default() }, AckPolicy::Each);
        assert!(pair.publisher.wait_confirmed(777, LIMIT).await);
        let (report, account) = pair.finish(true).await;
        assert_eq!((report.confirmed, account.delivered), (777, 777), "{account}");
    }
}

#[tokio::test]
async fn a_load_fails_without_a_reachable_broker() {
    let broker = FakeBroker::start(&Shared::default(), Behaviour::Right).await;
    let address = broker.address.clone();
    broker.kill().await;
    let plan = LoadPlan::new(QueuePlan::durable("q"), Duration::from_secs(1));
    let error = run_load(&Target::local([address]), &plan).await.unwrap_err();
    assert!(error.to_string().contains("refused"), "{error}");
    let none = run_load(&Target::local([] as [&str; 0]), &plan).await.unwrap_err();
    assert_eq!(none.to_string(), "no address to connect to");
}

/// Returns an acceptor with a certificate for 127.0.0.1, and the issuing CA as PEM.
fn certified() -> (TlsAcceptor, String) {
    let mut authority = CertificateParams::new([]).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (authority_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let trusted = authority.self_signed(&authority_key).unwrap().pem();
    let broker = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let broker = broker.signed_by(&key, &Issuer::new(authority, authority_key)).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![broker.der().clone()], PrivateKeyDer::try_from(key.serialize_der()).unwrap())
        .unwrap();
    (TlsAcceptor::from(Arc::new(config)), trusted)
}

fn over_tls(brokers: &[&FakeBroker], authority: &str) -> Target {
    let tls = Some(Tls::trusting(authority.as_bytes()).unwrap());
    Target { tls, ..Target::local(brokers.iter().map(|broker| broker.address.clone())) }
}

#[tokio::test]
async fn clients_fail_over_with_tls_and_every_confirmed_message_arrives_once() {
    let (acceptor, authority) = certified();
    for message_bytes in [32, 1024, 300_000] {
        let shared = Shared::default();
        let first = FakeBroker::start_with_tls(&shared, Behaviour::Right, acceptor.clone()).await;
        let second = FakeBroker::start_with_tls(&shared, Behaviour::Right, acceptor.clone()).await;
        let plan = PublisherPlan { message_bytes, window: 50, ..PublisherPlan::default() };
        let pair = start_on(over_tls(&[&first, &second], &authority), plan, AckPolicy::Each);
        assert!(pair.publisher.wait_confirmed(200, LIMIT).await);
        first.kill().await;
        assert!(pair.publisher.wait_confirmed(pair.publisher.confirmed() + 200, LIMIT).await);
        let (report, account) = pair.finish(true).await;
        assert!(account.is_clean() && account.lost == 0, "{account}");
        assert_eq!((report.reconnects, report.unconfirmed), (1, 0), "{:?}", report.errors);
    }
}

#[tokio::test]
async fn an_untrusted_or_mismatched_broker_certificate_is_refused() {
    let ((acceptor, authority), (_, another)) = (certified(), certified());
    let broker = FakeBroker::start_with_tls(&Shared::default(), Behaviour::Right, acceptor).await;
    let plan = LoadPlan::new(QueuePlan::durable("q"), Duration::from_secs(1));
    let refused = run_load(&over_tls(&[&broker], &another), &plan).await.unwrap_err().to_string();
    assert!(refused.contains("invalid peer certificate"), "{refused}");
    let mut by_another_name = over_tls(&[&broker], &authority);
    by_another_name.addresses = vec![broker.address.replace("127.0.0.1", "localhost")];
    let refused = run_load(&by_another_name, &plan).await.unwrap_err().to_string();
    assert!(refused.contains("not valid for name"), "{refused}");
}

#[tokio::test]
async fn a_scheduled_publisher_counts_a_stall_in_every_message_that_it_delays() {
    const STALL: Duration = Duration::from_millis(400);
    let broker = FakeBroker::start(&Shared::default(), Behaviour::Right).await;
    let (ledger, target) = (Ledger::new(), Target::local([broker.address.clone()]));
    // All messages are due within half of the stall, and the window admits one at a time.
    let plan = PublisherPlan { window: 1, rate: Some(1000), limit: Some(200), ..PublisherPlan::default() };
    let publisher = Publisher::start_scheduled(&ledger, target, QueuePlan::durable("q"), plan);
    assert!(publisher.wait_confirmed(1, LIMIT).await);
    let delayed = 200 - publisher.confirmed();
    // The broker runs on this thread.
    std::thread::sleep(STALL);
    assert!(publisher.wait_confirmed(200, LIMIT).await);
    let latency = publisher.stop(LIMIT).await.latency;
    assert_eq!(latency.count(), 200);
    assert!(delayed > 100, "only {delayed} messages were left for the stall");
    assert!(latency.quantile(0.5) >= STALL / 2, "{}", latency.summary());
}
