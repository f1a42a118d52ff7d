//! The observed state of a local cluster's brokers. It turns their statuses and process events into the [`View`] that
//! elections use, without I/O or a clock.
//!
//! Each process has an [`Incarnation`], so that a status still in flight when it exits cannot revive it.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_election::{
    Contact, Elector, Force, Loss, Register, ReplicaView, Report, Role, Spec, StoreState, Timings, View,
};
use understudy_proto::{self as proto, ReadError, Said, read};
use understudy_record::ReplicaName;

/// The longest interval between a broker's status reports.
pub(crate) const INTERVAL: Duration = Duration::from_millis(250);
/// A broker counts as silent after this many intervals. The election crate decides how long to tolerate that.
const MISSED_INTERVALS: u32 = 3;

/// Numbers the successive processes of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Incarnation(pub(crate) u64);

#[derive(Debug)]
struct Broker {
    incarnation: Incarnation,
    /// `None` between an exit and the restart.
    pid: Option<u32>,
    contact: Contact,
    last_status_at: Duration,
    report: Option<Report>,
    status: Option<proto::Status>,
}

#[derive(Debug)]
pub(crate) struct Brokers {
    cluster: String,
    brokers: BTreeMap<ReplicaName, Broker>,
}

impl Brokers {
    pub(crate) fn new(cluster: &str, names: impl IntoIterator<Item = ReplicaName>) -> Self {
        let initial = || Broker {
            incarnation: Incarnation::default(),
            pid: None,
            contact: Contact::Unknown,
            last_status_at: Duration::ZERO,
            report: None,
            status: None,
        };
        Self { cluster: cluster.into(), brokers: names.into_iter().map(|name| (name, initial())).collect() }
    }

    /// The latest status of the running process, if it has sent one.
    pub(crate) fn status(&self, name: &ReplicaName) -> Option<&proto::Status> {
        self.brokers.get(name).filter(|broker| broker.pid.is_some())?.status.as_ref()
    }

    pub(crate) fn pid(&self, name: &ReplicaName) -> Option<u32> {
        self.brokers.get(name)?.pid
    }

    /// The broker's contact state is unchanged until the new process reports its log position.
    pub(crate) fn handle_started(&mut self, name: &ReplicaName, pid: u32) -> Incarnation {
        let Some(broker) = self.brokers.get_mut(name) else { return Incarnation::default() };
        broker.incarnation.0 += 1;
        broker.pid = Some(pid);
        broker.status = None;
        broker.incarnation
    }

    pub(crate) fn handle_ended(&mut self, name: &ReplicaName) {
        let Some(broker) = self.brokers.get_mut(name) else { return };
        broker.pid = None;
        broker.status = None;
        broker.contact = Contact::Gone;
    }

    /// The status stream broke or could not be opened.
    pub(crate) fn handle_reset(&mut self, now: Duration, name: &ReplicaName, incarnation: Incarnation) {
        let Some(broker) = self.running(name, incarnation) else { return };
        if broker.contact == Contact::Reachable {
            broker.contact = Contact::Lost { since: now, how: Loss::Reset };
        }
    }

    pub(crate) fn handle_status(
        &mut self,
        now: Duration,
        name: &ReplicaName,
        incarnation: Incarnation,
        status: proto::Status,
    ) -> Result<(), ReadError> {
        let said = read(&status, &self.cluster, name, now)?;
        let Some(broker) = self.running(name, incarnation) else { return Ok(()) };
        broker.last_status_at = now;
        match said {
            // The broker has given up its role permanently, so do not wait for its process to exit.
            Said::Ended(_) => broker.contact = Contact::Gone,
            // Its log position is not known yet. If this is a new process, the broker still counts as gone.
            Said::Recovering(identity) => {
                if let Some(known) = broker.report.as_mut().filter(|known| known.identity == identity) {
                    known.state = StoreState::Dirty;
                    known.role = Role::Idle;
                    broker.contact = Contact::Reachable;
                }
            }
            Said::Report(report) => {
                broker.contact = Contact::Reachable;
                broker.report = Some(report);
            }
        }
        broker.status = Some(status);
        Ok(())
    }

    pub(crate) fn view(&self, now: Duration, register: &Register, processes_in_set: bool, timings: Timings) -> View {
        let seen = |(name, broker): (&ReplicaName, &Broker)| {
            let silent = now.saturating_sub(broker.last_status_at) > INTERVAL * MISSED_INTERVALS;
            let contact = match broker.contact {
                Contact::Reachable if silent => Contact::Lost { since: broker.last_status_at, how: Loss::Silent },
                contact => contact,
            };
            (name.clone(), ReplicaView { contact, report: broker.report.clone() })
        };
        View {
            elector: Elector::Operator,
            register: register.clone(),
            replicas: self.brokers.iter().map(seen).collect(),
            spec: Spec {
                replicas: self.brokers.keys().cloned().collect(),
                processes_in_set,
                preferred: None,
                forced: Force::No,
                ..Spec::default()
            },
            timings,
        }
    }

    /// Returns the broker only if this incarnation is still running.
    fn running(&mut self, name: &ReplicaName, incarnation: Incarnation) -> Option<&mut Broker> {
        self.brokers.get_mut(name).filter(|broker| broker.pid.is_some() && broker.incarnation == incarnation)
    }
}

#[cfg(test)]
mod tests {
    use understudy_election::LeaseTracker;
    use understudy_record::{Epoch, Index, Position};

    use super::*;

    const STORE: &str = "00000000000000000000000000000abc";

    fn status(name: &str, process: u64, role: proto::Role) -> proto::Status {
        proto::Status {
            cluster: "dev".into(),
            identity: Some(proto::Identity {
                name: name.into(),
                store: STORE.into(),
                process: format!("{process:016x}"),
            }),
            role: role.into(),
            epoch: 3,
            last: Some(proto::Position { epoch: 3, index: 40 }),
            clean: true,
            in_sync: vec![format!("{name}/{STORE}")],
            ..Default::default()
        }
    }

    fn name(text: &str) -> ReplicaName {
        ReplicaName::new(text)
    }

    fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    fn brokers() -> Brokers {
        Brokers::new("dev", ["dev-0", "dev-1"].map(name))
    }

    fn seen(brokers: &Brokers, now: Duration) -> ReplicaView {
        let view = brokers.view(now, LeaseTracker::default().register(), false, Timings::default());
        view.replicas[&name("dev-0")].clone()
    }

    /// Starts dev-0 and has it send this status at 1 s.
    fn started_with(first: proto::Status) -> (Brokers, Incarnation) {
        let mut brokers = brokers();
        let incarnation = brokers.handle_started(&name("dev-0"), 4711);
        brokers.handle_status(ms(1000), &name("dev-0"), incarnation, first).unwrap();
        (brokers, incarnation)
    }

    #[test]
    fn a_status_becomes_a_report_with_absolute_times() {
        let heard =
            proto::HeardPrimary { primary: None, epoch: 2, lost: Some(proto::Lost { since_ms: 300, reset: true }) };
        let (brokers, _) =
            started_with(proto::Status { heard: Some(heard), ..status("dev-0", 7, proto::Role::Backup) });
        let replica = seen(&brokers, ms(1000));
        assert_eq!(replica.contact, Contact::Reachable);
        let report = replica.report.unwrap();
        assert_eq!(report.identity.to_string(), format!("dev-0/{STORE}/0000000000000007"));
        assert_eq!(report.last, Position { epoch: Epoch(3), index: Index(40) });
        assert_eq!(report.role, Role::Lost { epoch: Epoch(2), since: ms(700), how: Loss::Reset });
        assert_eq!(report.recorded_set.len(), 1);
    }

    #[test]
    fn a_process_seen_to_exit_is_gone_until_its_successor_knows_its_log() {
        let (mut brokers, first) = started_with(status("dev-0", 7, proto::Role::Primary));
        brokers.handle_ended(&name("dev-0"));
        assert_eq!(seen(&brokers, ms(1001)).contact, Contact::Gone);
        // A status and a reset that were in flight are ignored.
        brokers.handle_status(ms(1002), &name("dev-0"), first, status("dev-0", 7, proto::Role::Primary)).unwrap();
        brokers.handle_reset(ms(1002), &name("dev-0"), first);
        let second = brokers.handle_started(&name("dev-0"), 4711);
        brokers.handle_status(ms(1003), &name("dev-0"), first, status("dev-0", 7, proto::Role::Primary)).unwrap();
        assert_eq!(seen(&brokers, ms(1004)).contact, Contact::Gone);
        brokers.handle_status(ms(1005), &name("dev-0"), second, status("dev-0", 8, proto::Role::Recovering)).unwrap();
        assert_eq!(seen(&brokers, ms(1006)).contact, Contact::Gone);
        brokers.handle_status(ms(1007), &name("dev-0"), second, status("dev-0", 8, proto::Role::Idle)).unwrap();
        let replica = seen(&brokers, ms(1008));
        assert_eq!(replica.contact, Contact::Reachable);
        assert_eq!(replica.report.unwrap().identity.process.0, 8);
    }

    #[test]
    fn a_new_broker_is_unknown_while_it_recovers() {
        let (brokers, _) = started_with(status("dev-0", 7, proto::Role::Recovering));
        let replica = seen(&brokers, ms(1000));
        assert_eq!(replica.contact, Contact::Unknown);
        assert_eq!(replica.report, None);
    }

    #[test]
    fn a_demoted_primary_that_rebuilds_its_state_is_reachable_but_not_electable() {
        let (mut brokers, incarnation) = started_with(status("dev-0", 7, proto::Role::Primary));
        brokers
            .handle_status(ms(1100), &name("dev-0"), incarnation, status("dev-0", 7, proto::Role::Recovering))
            .unwrap();
        let replica = seen(&brokers, ms(1100));
        assert_eq!(replica.contact, Contact::Reachable);
        assert_eq!(replica.report.unwrap().state, StoreState::Dirty);
    }

    #[test]
    fn a_broker_that_reports_its_end_is_gone_before_it_exits() {
        let (mut brokers, incarnation) = started_with(status("dev-0", 7, proto::Role::Primary));
        brokers.handle_status(ms(1100), &name("dev-0"), incarnation, status("dev-0", 7, proto::Role::Ended)).unwrap();
        assert_eq!(seen(&brokers, ms(1100)).contact, Contact::Gone);
    }

    #[test]
    fn a_broken_stream_is_a_reset_and_silence_dates_from_the_last_status() {
        let (mut brokers, incarnation) = started_with(status("dev-0", 7, proto::Role::Backup));
        assert_eq!(seen(&brokers, ms(1700)).contact, Contact::Reachable);
        assert_eq!(seen(&brokers, ms(1800)).contact, Contact::Lost { since: ms(1000), how: Loss::Silent });
        brokers.handle_reset(ms(1900), &name("dev-0"), incarnation);
        brokers.handle_reset(ms(2000), &name("dev-0"), incarnation);
        assert_eq!(seen(&brokers, ms(2100)).contact, Contact::Lost { since: ms(1900), how: Loss::Reset });
    }

    #[test]
    fn an_invalid_status_is_rejected_with_the_reason() {
        let mut brokers = brokers();
        let incarnation = brokers.handle_started(&name("dev-0"), 4711);
        let mut refused =
            |status| brokers.handle_status(ms(1), &name("dev-0"), incarnation, status).unwrap_err().to_string();
        assert!(refused(status("dev-1", 7, proto::Role::Idle)).contains("\"dev-1\""));
        let foreign = proto::Status { cluster: "orders".into(), ..status("dev-0", 7, proto::Role::Idle) };
        assert!(refused(foreign).contains("\"orders\""));
        let anonymous = proto::Status { identity: None, ..status("dev-0", 7, proto::Role::Idle) };
        assert!(refused(anonymous).contains("no identity"));
        let garbled = proto::Status { in_sync: vec!["dev-0".into()], ..status("dev-0", 7, proto::Role::Idle) };
        assert!(refused(garbled).contains("in-sync member"));
    }
}
