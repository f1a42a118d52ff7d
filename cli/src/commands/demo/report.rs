//! The demo's final report, as text and as JSON.

use serde::Serialize;
use understudy_loadgen::Account;

use super::chaos::{self, InjectedFault};
use super::kills::{self, Failover};

pub(crate) struct Report {
    pub(crate) scenario: Scenario,
    pub(crate) account: Account,
    /// Whether the clients connected through the gateway, which must hide every failover.
    pub(crate) gateway: bool,
    pub(crate) publisher_reconnects: u64,
    pub(crate) consumer_reconnects: u64,
    /// Failures other than lost or duplicated messages.
    pub(crate) problems: Vec<String>,
}

pub(crate) enum Scenario {
    Kills(Vec<Failover>),
    Chaos { seed: u64, injected: Vec<InjectedFault> },
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JsonReport<'a> {
    clean: bool,
    account: &'a Account,
    #[serde(flatten)]
    scenario: JsonScenario<'a>,
    gateway: bool,
    /// The publisher's only.
    reconnects: u64,
    consumer_reconnects: u64,
    duplicates: u64,
    problems: &'a [String],
}

#[derive(Serialize)]
#[serde(untagged)]
enum JsonScenario<'a> {
    Kills(kills::JsonKills<'a>),
    Chaos(chaos::JsonChaos<'a>),
}

impl Report {
    /// Whether no message was lost or duplicated, every redelivery was flagged, and nothing else failed. Through the
    /// gateway, there must also be no reconnect and no redelivery.
    pub(crate) fn is_clean(&self) -> bool {
        let is_transparent = self.reconnects() == 0 && self.duplicates() == 0;
        self.account.is_clean()
            && self.account.unflagged == 0
            && self.problems.is_empty()
            && (is_transparent || !self.gateway)
    }

    fn reconnects(&self) -> u64 {
        self.publisher_reconnects + self.consumer_reconnects
    }

    /// The repeats that fail the run. A client that reconnects must expect the others.
    fn duplicates(&self) -> u64 {
        if self.gateway { self.account.repeated() } else { self.account.duplicated }
    }

    pub(crate) fn to_text(&self) -> String {
        let mut text = match &self.scenario {
            Scenario::Kills(failovers) => kills::table(failovers),
            Scenario::Chaos { seed, injected } => chaos::table(*seed, injected),
        };
        text.push_str(&format!("Messages\n{}\n", self.account));
        for problem in &self.problems {
            text.push_str(&format!("PROBLEM: {problem}\n"));
        }
        text.push_str(&format!(
            "Clients connected {}. reconnects: {}, lost: {}, duplicates: {}\n",
            if self.gateway { "through the gateway" } else { "directly to the brokers" },
            self.reconnects(),
            self.account.lost,
            self.duplicates()
        ));
        text.push_str(if self.is_clean() {
            "Every confirmed message was delivered exactly once.\n"
        } else {
            "FAILED: see above.\n"
        });
        text
    }

    pub(crate) fn to_json(&self) -> JsonReport<'_> {
        JsonReport {
            clean: self.is_clean(),
            account: &self.account,
            scenario: match &self.scenario {
                Scenario::Kills(failovers) => JsonScenario::Kills(kills::to_json(failovers)),
                Scenario::Chaos { seed, injected } => JsonScenario::Chaos(chaos::to_json(*seed, injected)),
            },
            gateway: self.gateway,
            reconnects: self.publisher_reconnects,
            consumer_reconnects: self.consumer_reconnects,
            duplicates: self.duplicates(),
            problems: &self.problems,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use expect_test::expect;
    use understudy_record::Epoch;

    use super::kills::Fault;
    use super::*;

    fn failover(number: u64, gap_ms: u64) -> Failover {
        Failover {
            fault: Fault::Kill,
            failed: format!("dev-{}", number % 3),
            primary: format!("dev-{}", (number + 1) % 3),
            epoch: Epoch(number + 2),
            gap: Duration::from_millis(gap_ms),
            elected: (number != 1).then(|| Duration::from_micros(2500)),
        }
    }

    fn report() -> Report {
        let freeze = Failover { fault: Fault::Freeze, ..failover(3, 2100) };
        Report {
            scenario: Scenario::Kills(vec![failover(0, 120), failover(1, 95), failover(2, 240), freeze]),
            account: Account { sent: 1000, confirmed: 1000, delivered: 1000, ..Account::default() },
            gateway: true,
            publisher_reconnects: 0,
            consumer_reconnects: 0,
            problems: Vec::new(),
        }
    }

    #[test]
    fn the_closing_table() {
        expect![[r#"

            FAULT   BROKER  NEW PRIMARY  EPOCH  ELECTED IN  PAUSE
            kill    dev-0   dev-1        2      2.5 ms      120 ms
            kill    dev-1   dev-2        3      -           95 ms
            kill    dev-2   dev-0        4      2.5 ms      240 ms
            freeze  dev-0   dev-1        5      2.5 ms      2100 ms

            Time from a kill to the first confirm on the new primary: median 120 ms, p99 240 ms, max 240 ms

            Messages
              sent                1000  
              confirmed           1000  
              delivered           1000  
              lost                   0  confirmed, never delivered
              duplicated             0  delivered again with no failure to explain it
              redelivered            0  delivered again, unacknowledged at a failure
              abandoned              0  unconfirmed at a failure, republished as new messages
              resent                 0  republished, but the original was also delivered
              unflagged              0  delivered again without the redelivered flag

            Clients connected through the gateway. reconnects: 0, lost: 0, duplicates: 0
            Every confirmed message was delivered exactly once.
        "#]]
        .assert_eq(&report().to_text());
    }

    #[test]
    fn a_lost_message_or_a_problem_is_a_failure() {
        let lost = Report { account: Account { lost: 1, ..report().account }, ..report() };
        assert!(!lost.is_clean());
        let account = Account { redelivered: 1, unflagged: 1, ..report().account };
        let unflagged = Report { account, gateway: false, ..report() };
        assert!(!unflagged.is_clean());
        let stuck = Report { problems: vec!["kill 4: no confirm".into()], ..report() };
        assert!(!stuck.is_clean());
        assert!(stuck.to_text().contains("PROBLEM: kill 4: no confirm") && stuck.to_text().contains("FAILED"));
        assert!(report().is_clean());
    }

    #[test]
    fn reconnects_and_redeliveries_fail_only_through_the_gateway() {
        let cases = [
            (Report { publisher_reconnects: 1, ..report() }, "reconnects: 1, lost: 0, duplicates: 0"),
            (Report { consumer_reconnects: 2, ..report() }, "reconnects: 2, lost: 0, duplicates: 0"),
            (Report { account: Account { redelivered: 3, ..report().account }, ..report() }, "duplicates: 3"),
            (Report { account: Account { resent: 4, ..report().account }, ..report() }, "duplicates: 4"),
        ];
        for (report, counts) in cases {
            assert!(report.to_text().ends_with(&format!("{counts}\nFAILED: see above.\n")), "{}", report.to_text());
            assert!(!report.is_clean());
            assert!(Report { gateway: false, ..report }.is_clean());
        }
    }

    #[test]
    fn the_json_has_the_same_figures() {
        let json = serde_json::to_value(report().to_json()).unwrap();
        assert_eq!(json["clean"], true);
        assert_eq!(json["gapMs"]["median"], 120.0);
        assert_eq!(json["gapMs"]["max"], 240.0);
        assert_eq!(json["failovers"][2]["electedMs"], 2.5);
        assert_eq!(json["failovers"][1]["electedMs"], serde_json::Value::Null);
        assert_eq!(json["failovers"][0]["killed"], "dev-0");
        assert_eq!(json["failovers"].as_array().unwrap().len(), 3);
        assert_eq!(json["freezes"][0]["frozen"], "dev-0");
        assert_eq!(json["freezes"][0]["gapMs"], 2100.0);
        assert_eq!(json["gateway"], true);
        assert_eq!(json["account"]["confirmed"], 1000);
    }
}
