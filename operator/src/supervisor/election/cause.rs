//! The cause of a change of primary, as events and the failover history report it. Pure.

use understudy_record::Epoch;

/// Why the primary changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// This operator held the election or requested the switchover.
    Own { reason: &'static str, why: String },
    /// It happened while no operator was active.
    Meanwhile,
    /// The previous primary started a switchover itself, as it does on a graceful shutdown.
    HandedOver { pod_goes: bool },
    /// The same because its disk was slow.
    SlowDisk,
    /// The brokers held an election, because the previous primary was unreachable or there was none.
    Brokers,
}

impl Cause {
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::Own { reason, .. } => reason,
            Self::Meanwhile => "ElectedMeanwhile",
            Self::HandedOver { .. } => "Switchover",
            Self::SlowDisk => understudy_election::Cause::SLOW_DISK.name(),
            Self::Brokers => "ElectedByBrokers",
        }
    }

    fn why(&self) -> &str {
        match self {
            Self::Own { why, .. } => why,
            Self::Meanwhile => "elected while no operator was active",
            Self::HandedOver { pod_goes: true } => "the old primary switched over because its pod is being deleted",
            Self::HandedOver { pod_goes: false } => "the old primary switched over",
            Self::SlowDisk => "the old primary switched over because its disk was slow",
            Self::Brokers => "elected by the brokers",
        }
    }
}

/// Event reasons and messages, in chronological order.
pub(super) fn events(from: Option<&str>, to: &str, epoch: Epoch, cause: &Cause) -> Vec<(&'static str, String)> {
    let mut events = Vec::new();
    if let (Some(from), Cause::HandedOver { pod_goes: true }) = (from, cause) {
        events
            .push(("HandOver", format!("switching over from {from} to {to}: the old primary's pod is being deleted")));
    }
    let why = cause.why();
    let note = match from {
        Some(from) if from != to => format!("{to} replaced {from} as primary of epoch {epoch}: {why}"),
        _ => format!("{to} is primary of epoch {epoch}: {why}"),
    };
    events.push((if from.is_some() { "PrimaryChanged" } else { "PrimaryElected" }, note));
    events
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn check(from: Option<&str>, cause: &Cause, expected: Expect) {
        let events = events(from, "orders-1", Epoch(5), cause).into_iter();
        let lines: Vec<String> = events.map(|(reason, note)| format!("{reason}: {note}\n")).collect();
        expected.assert_eq(&format!("{}({})\n", lines.concat(), cause.reason()));
    }

    #[test]
    fn a_change_of_primary_is_reported_with_its_cause() {
        let own = Cause::Own { reason: "PrimaryLost", why: "orders-0 is gone".into() };
        check(
            Some("orders-0"),
            &own,
            expect![[r"
                PrimaryChanged: orders-1 replaced orders-0 as primary of epoch 5: orders-0 is gone
                (PrimaryLost)
            "]],
        );
        check(
            None,
            &Cause::Brokers,
            expect![[r"
                PrimaryElected: orders-1 is primary of epoch 5: elected by the brokers
                (ElectedByBrokers)
            "]],
        );
        check(
            Some("orders-1"),
            &Cause::Meanwhile,
            expect![[r"
                PrimaryChanged: orders-1 is primary of epoch 5: elected while no operator was active
                (ElectedMeanwhile)
            "]],
        );
    }

    #[test]
    fn a_switchover_for_a_pod_deletion_has_its_own_event() {
        check(
            Some("orders-0"),
            &Cause::HandedOver { pod_goes: true },
            expect![[r"
                HandOver: switching over from orders-0 to orders-1: the old primary's pod is being deleted
                PrimaryChanged: orders-1 replaced orders-0 as primary of epoch 5: the old primary switched over because its pod is being deleted
                (Switchover)
            "]],
        );
        check(
            Some("orders-0"),
            &Cause::HandedOver { pod_goes: false },
            expect![[r"
                PrimaryChanged: orders-1 replaced orders-0 as primary of epoch 5: the old primary switched over
                (Switchover)
            "]],
        );
    }
}
