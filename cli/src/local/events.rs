//! The events of a local cluster, as text and as JSON. The JSON form is a stable interface; the text is not.

use std::net::SocketAddr;
use std::time::Duration;

use serde::Serialize;
use tokio::sync::mpsc;
use understudy_record::Epoch;

/// The elector never waits for slow output: further events are dropped with a warning. Twenty kills per second produce
/// this many in a minute.
pub(crate) const MAX_WAITING_EVENTS: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// Emitted once, when there is a primary and every broker responds.
    Ready {
        brokers: Vec<BrokerLine>,
        gateway: Option<SocketAddr>,
        management: SocketAddr,
    },
    Started {
        name: String,
        pid: u32,
    },
    Primary {
        name: String,
        epoch: Epoch,
        reason: String,
        elected: Option<Elected>,
    },
    /// The elected broker has reported that it is the primary.
    Serving {
        name: String,
        epoch: Epoch,
        after: Duration,
    },
    Ended {
        name: String,
        pid: u32,
        how: String,
    },
    /// The in-sync set has changed.
    InSync {
        names: Vec<String>,
        epoch: Epoch,
    },
    /// The values of `--replica-of` and `--source-tls-dir` for a standby of this cluster.
    StandbyPorts {
        addresses: String,
        tls_dir: String,
    },
    /// Emitted once, when this standby has a complete copy and follows its source.
    Standby {
        name: String,
        http: SocketAddr,
    },
    /// A problem that the user should know about.
    Note {
        text: String,
    },
    /// An event of one set of a group.
    OfSet {
        set: String,
        event: Box<Event>,
    },
    /// The set has been drained and stopped, and its directory deleted. Only inside [`Event::OfSet`].
    Removed,
}

/// An election by this process, with the time from its trigger to the Lease update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Elected {
    pub(crate) within: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct BrokerLine {
    pub(crate) name: String,
    pub(crate) pid: u32,
    pub(crate) amqp: SocketAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) amqps: Option<SocketAddr>,
    pub(crate) http: SocketAddr,
    pub(crate) role: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) set: Option<String>,
}

#[derive(Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum Line<'a> {
    Ready {
        brokers: &'a [BrokerLine],
        #[serde(skip_serializing_if = "Option::is_none")]
        gateway: Option<SocketAddr>,
        management: SocketAddr,
    },
    Started {
        name: &'a str,
        pid: u32,
    },
    Primary {
        name: &'a str,
        epoch: u64,
        reason: &'a str,
    },
    Source {
        addresses: &'a str,
        tls_dir: &'a str,
    },
    Standby {
        name: &'a str,
        http: SocketAddr,
    },
    Removed,
}

#[derive(Serialize)]
struct LineOfSet<'a> {
    #[serde(flatten)]
    line: Line<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    set: Option<&'a str>,
}

impl Event {
    pub(crate) fn of_set(self, set: &str) -> Self {
        Self::OfSet { set: set.to_owned(), event: Box::new(self) }
    }

    /// Returns one line without a line break, or `None` for events that have no JSON form.
    pub(crate) fn to_json(&self) -> Option<String> {
        let (set, event) = match self {
            Self::OfSet { set, event } => (Some(set.as_str()), &**event),
            event => (None, event),
        };
        let line = match event {
            Self::Ready { brokers, gateway, management } => {
                Line::Ready { brokers, gateway: *gateway, management: *management }
            }
            Self::Started { name, pid } => Line::Started { name, pid: *pid },
            Self::Primary { name, epoch, reason, .. } => Line::Primary { name, epoch: epoch.0, reason },
            Self::StandbyPorts { addresses, tls_dir } => Line::Source { addresses, tls_dir },
            Self::Standby { name, http } => Line::Standby { name, http: *http },
            Self::Removed => Line::Removed,
            _ => return None,
        };
        Some(serde_json::to_string(&LineOfSet { line, set }).expect("strings and numbers are always JSON"))
    }

    pub(crate) fn to_text(&self) -> String {
        match self {
            Self::Ready { brokers, gateway, management } if brokers.iter().any(|broker| broker.set.is_some()) => {
                group_ready_text(brokers, *gateway, *management)
            }
            Self::Ready { brokers, gateway, management } => ready_text(brokers, *gateway, *management),
            Self::Started { name, pid } => format!("{name} started, process {pid}"),
            Self::Primary { name, epoch, reason, elected } => {
                let within = elected.map(|elected| format!("; elected in {}", milliseconds(elected.within)));
                format!("{name} is the primary of epoch {epoch}: {reason}{}", within.unwrap_or_default())
            }
            Self::Serving { name, epoch, after } => {
                format!("{name} is serving epoch {epoch}, {} after its election", milliseconds(*after))
            }
            Self::Ended { name, pid, how } => format!("{name} exited, process {pid}: {how}"),
            Self::InSync { names, epoch } => format!("in sync at epoch {epoch}: {}", names.join(", ")),
            Self::StandbyPorts { addresses, tls_dir } => {
                format!("a standby can follow this cluster with --replica-of {addresses} --source-tls-dir {tls_dir}")
            }
            Self::Standby { name, http } => format!(
                "{name} has a complete copy and follows the source. It serves no clients until `understudy promote`. Its \
                 metrics are at http://{http}/metrics"
            ),
            Self::Note { text } => text.clone(),
            Self::OfSet { set, event } => format!("{set}: {}", event.to_text()),
            Self::Removed => "drained and removed".to_owned(),
        }
    }
}

fn milliseconds(duration: Duration) -> String {
    format!("{:.1} ms", duration.as_secs_f64() * 1000.0)
}

fn ready_text(brokers: &[BrokerLine], gateway: Option<SocketAddr>, management: SocketAddr) -> String {
    let width = brokers.iter().map(|broker| broker.name.len()).max().unwrap_or(0).max("BROKER".len());
    let mut text = format!("\n  {:<width$}  {:<11}  {:<21}  {:<21}  PROCESS\n", "BROKER", "ROLE", "AMQP", "HTTP");
    for BrokerLine { name, pid, amqp, http, role, .. } in brokers {
        text.push_str(&format!(
            "  {name:<width$}  {role:<11}  {:<21}  {:<21}  {pid}\n",
            amqp.to_string(),
            http.to_string()
        ));
    }
    let addresses: Vec<_> = brokers.iter().map(|broker| format!("amqp://guest:guest@{}", broker.amqp)).collect();
    let encrypted: Vec<_> = brokers.iter().filter_map(|broker| Some(broker.amqps?.to_string())).collect();
    text.push_str(&format!(
        "\nReady. Connect to {}\nAny address works. Give clients all of them, so that they can reconnect when a \
         broker fails.\nThe console and the management API are at http://{management}/ (user guest, password guest).\n\
         Stop with Ctrl-C.\n",
        addresses.join("  or  ")
    ));
    if let Some(gateway) = gateway {
        text.push_str(&format!(
            "The gateway at amqp://guest:guest@{gateway} keeps clients connected through a failover.\n"
        ));
    }
    if !encrypted.is_empty() {
        text.push_str(&format!(
            "TLS is available at {}. Trust ca.crt, and log in with a password or, as guest, with client.crt and \
             client.key. These files are in amqps/ in the cluster's directory.\n",
            encrypted.join("  or  ")
        ));
    }
    text
}

fn group_ready_text(brokers: &[BrokerLine], gateway: Option<SocketAddr>, management: SocketAddr) -> String {
    let heading = ["", "SET", "BROKER", "ROLE", "AMQP", "AMQPS", "HTTP", "PROCESS"].map(String::from).to_vec();
    let row = |broker: &BrokerLine| {
        let BrokerLine { name, pid, amqp, amqps, http, role, set } = broker.clone();
        let amqps = amqps.map_or_else(|| "-".to_owned(), |address| address.to_string());
        vec![
            String::new(),
            set.unwrap_or_default(),
            name,
            role,
            amqp.to_string(),
            amqps,
            http.to_string(),
            pid.to_string(),
        ]
    };
    let rows = Vec::from_iter([heading].into_iter().chain(brokers.iter().map(row)));
    let connect = match gateway {
        Some(gateway) => {
            format!("Connect to the gateway at amqp://guest:guest@{gateway}, which reaches every virtual host.")
        }
        None => {
            "A broker serves only its own set's virtual hosts. To reach all at one address, add --gateway-port.".into()
        }
    };
    format!(
        "\n{}\nReady. {connect}\nThe console and the management API are at http://{management}/ (user guest, password \
         guest).\nStop with Ctrl-C.\n",
        crate::output::columns(&rows)
    )
}

/// The sending side of the event queue. It never blocks.
#[derive(Clone, Debug)]
pub(crate) struct Events(mpsc::Sender<Event>);

impl Events {
    pub(crate) fn channel() -> (Self, mpsc::Receiver<Event>) {
        let (sender, receiver) = mpsc::channel(MAX_WAITING_EVENTS);
        (Self(sender), receiver)
    }

    pub(crate) fn emit(&self, event: Event) {
        if let Err(error) = self.0.try_send(event) {
            tracing::warn!(%error, "dropped a cluster event because the output is closed or too slow");
        }
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn management() -> SocketAddr {
        ([127, 0, 0, 1], 15672).into()
    }

    fn ready() -> Event {
        let line = |n: u16, role: &str| BrokerLine {
            name: format!("dev-{n}"),
            pid: 4711 + u32::from(n),
            amqp: ([127, 0, 0, 1], 5672 + n).into(),
            amqps: None,
            http: ([127, 0, 0, 1], 15000 + n).into(),
            role: role.into(),
            set: None,
        };
        Event::Ready { brokers: vec![line(0, "primary"), line(1, "backup")], gateway: None, management: management() }
    }

    fn check_json(event: Event, expected: Expect) {
        expected.assert_eq(&event.to_json().unwrap_or_else(|| "(no JSON form)".into()));
    }

    #[test]
    fn three_kinds_of_event_have_a_json_form() {
        check_json(
            ready(),
            expect![[
                r#"{"event":"ready","brokers":[{"name":"dev-0","pid":4711,"amqp":"127.0.0.1:5672","http":"127.0.0.1:15000","role":"primary"},{"name":"dev-1","pid":4712,"amqp":"127.0.0.1:5673","http":"127.0.0.1:15001","role":"backup"}],"management":"127.0.0.1:15672"}"#
            ]],
        );
        check_json(
            Event::Started { name: "dev-0".into(), pid: 4711 },
            expect![[r#"{"event":"started","name":"dev-0","pid":4711}"#]],
        );
        check_json(
            Event::Primary {
                name: "dev-1".into(),
                epoch: Epoch(2),
                reason: "dev-0 has \"ended\"".into(),
                elected: Some(Elected { within: Duration::from_millis(3) }),
            },
            expect![[r#"{"event":"primary","name":"dev-1","epoch":2,"reason":"dev-0 has \"ended\""}"#]],
        );
        check_json(Event::Ended { name: "dev-0".into(), pid: 4711, how: "killed".into() }, expect!["(no JSON form)"]);
    }

    #[test]
    fn the_events_of_a_group_name_their_set() {
        check_json(
            Event::Started { name: "set-1-0".into(), pid: 4711 }.of_set("set-1"),
            expect![[r#"{"event":"started","name":"set-1-0","pid":4711,"set":"set-1"}"#]],
        );
        check_json(Event::Removed.of_set("set-2"), expect![[r#"{"event":"removed","set":"set-2"}"#]]);
    }

    #[test]
    fn the_ready_text_lists_the_addresses() {
        expect![[r#"

              BROKER  ROLE         AMQP                   HTTP                   PROCESS
              dev-0   primary      127.0.0.1:5672         127.0.0.1:15000        4711
              dev-1   backup       127.0.0.1:5673         127.0.0.1:15001        4712

            Ready. Connect to amqp://guest:guest@127.0.0.1:5672  or  amqp://guest:guest@127.0.0.1:5673
            Any address works. Give clients all of them, so that they can reconnect when a broker fails.
            The console and the management API are at http://127.0.0.1:15672/ (user guest, password guest).
            Stop with Ctrl-C.
        "#]]
        .assert_eq(&ready().to_text());
    }

    #[test]
    fn tls_addresses_appear_in_text_and_json() {
        let Event::Ready { mut brokers, .. } = ready() else { panic!("another event") };
        brokers.truncate(1);
        brokers[0].amqps = Some(([127, 0, 0, 1], 5771).into());
        let event = Event::Ready { brokers, gateway: None, management: management() };
        assert!(event.to_text().contains("\nTLS is available at 127.0.0.1:5771. Trust ca.crt"), "{}", event.to_text());
        assert!(event.to_json().unwrap().contains(r#""amqp":"127.0.0.1:5672","amqps":"127.0.0.1:5771","http""#));
    }

    #[test]
    fn the_text_shows_the_election_time() {
        let event = Event::Primary {
            name: "dev-1".into(),
            epoch: Epoch(2),
            reason: "dev-0's process has ended".into(),
            elected: Some(Elected { within: Duration::from_micros(3210) }),
        };
        expect!["dev-1 is the primary of epoch 2: dev-0's process has ended; elected in 3.2 ms"]
            .assert_eq(&event.to_text());
    }

    #[test]
    fn a_full_queue_drops_events_without_blocking() {
        let (events, mut reported) = Events::channel();
        for pid in 0..5000 {
            events.emit(Event::Started { name: "dev-0".into(), pid });
        }
        drop(events);
        let mut count = 0;
        while reported.try_recv().is_ok() {
            count += 1;
        }
        assert_eq!(count, MAX_WAITING_EVENTS);
    }

    #[test]
    fn the_gateway_is_reported_if_there_is_one() {
        let event = Event::Ready {
            brokers: Vec::new(),
            gateway: Some(([127, 0, 0, 1], 5670).into()),
            management: management(),
        };
        assert_eq!(
            event.to_json().unwrap(),
            r#"{"event":"ready","brokers":[],"gateway":"127.0.0.1:5670","management":"127.0.0.1:15672"}"#
        );
        assert!(event.to_text().contains("gateway at amqp://guest:guest@127.0.0.1:5670"));
    }
}
