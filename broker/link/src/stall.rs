//! Detects a broker that keeps its connection open but does not answer, such as one with too few replicas in sync.
//!
//! A stall is only reported. Reconnecting would not end it, and would duplicate the unconfirmed messages.

use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(30);

/// How long a link has waited for one broker's next reply or confirm.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Stall {
    #[default]
    None,
    DueAt(Duration),
    Detected,
}

impl Stall {
    pub(crate) fn update(&mut self, now: Duration, awaits_answer: bool) {
        *self = match *self {
            _ if !awaits_answer => Self::None,
            Self::None => Self::DueAt(now + LIMIT),
            Self::DueAt(deadline) if now >= deadline => Self::Detected,
            unchanged => unchanged,
        };
    }

    pub(crate) fn poll_timeout(self) -> Option<Duration> {
        if let Self::DueAt(deadline) = self { Some(deadline) } else { None }
    }

    pub(crate) fn problem(self) -> Option<String> {
        matches!(self, Self::Detected).then(|| format!("connected, but no reply or confirm for over {LIMIT:?}"))
    }
}

#[cfg(test)]
mod tests {
    use bytes::{Buf, BytesMut};
    use understudy_protocol::{
        ClientConfig, DeliverRef, DeliveryTag, Event, Method, Output, ServerConfig, ServerConnection, basic, confirm,
        queue,
    };
    use understudy_record::ShortStr;

    use super::*;
    use crate::peer::DATA;
    use crate::{End, Kind, Link, LinkSpec};

    /// A link between two brokers that answer methods unless they are held. The test sends deliveries and confirms.
    struct Rig {
        link: Link,
        brokers: [ServerConnection; 2],
        requests: [Vec<Event>; 2],
        held: Option<End>,
    }

    fn take(output: &mut Output) -> BytesMut {
        output.copy_to_bytes(output.remaining()).into()
    }

    fn answer(broker: &mut ServerConnection, request: Event) {
        match request {
            Event::ChannelOpen(channel) => broker.open_channel(channel),
            Event::Method(channel, method) => {
                let reply = match method {
                    Method::QueueDeclare(_) => queue::DeclareOk::default().into(),
                    Method::BasicConsume(it) => basic::ConsumeOk { consumer_tag: it.consumer_tag }.into(),
                    Method::BasicQos(_) => basic::QosOk {}.into(),
                    Method::ConfirmSelect(_) => confirm::SelectOk {}.into(),
                    _ => return,
                };
                broker.send_method(channel, &reply);
            }
            _ => {}
        }
    }

    impl Rig {
        fn new(held: Option<End>) -> Self {
            let kind =
                Kind::Shovel { forward_header: None, timestamp_header: false, properties: Box::default(), limit: None };
            let spec = LinkSpec::between_fragments("a".try_into().unwrap(), "b".try_into().unwrap());
            let mut link = Link::new(LinkSpec { kind, ..spec });
            let brokers = End::BOTH.map(|end| {
                assert!(link.wants_connection(Duration::ZERO, end));
                let config = ClientConfig { heartbeat_seconds: 0, ..ClientConfig::default() };
                link.handle_connected(Duration::ZERO, end, config, "amqp://peer".into());
                ServerConnection::new(Duration::ZERO, ServerConfig::default())
            });
            Self { link, brokers, requests: Default::default(), held }
        }

        fn problem_at(&mut self, second: u64) -> Option<String> {
            let now = Duration::from_secs(second);
            for end in End::BOTH.repeat(20) {
                let (broker, requests) = (&mut self.brokers[end as usize], &mut self.requests[end as usize]);
                let connection = self.link.connection(end).expect("the link stays connected");
                broker.handle_bytes(now, &mut take(connection.output()));
                while let Some(event) = broker.poll_event() {
                    match event {
                        Event::Authenticate { .. } => broker.accept_authentication(now),
                        Event::Open { .. } => broker.open_connection(now),
                        request => requests.push(request),
                    }
                }
                if self.held != Some(end) {
                    requests.drain(..).for_each(|request| answer(broker, request));
                }
                connection.handle_bytes(now, &mut take(broker.output()));
                self.link.advance(now, 0);
            }
            self.link.status().problem
        }
    }

    fn stalled(end: &str) -> String {
        format!("{end} amqp://peer: connected, but no reply or confirm for over 30s")
    }

    #[test]
    fn a_broker_that_holds_its_replies_is_reported_until_it_answers() {
        for (end, name) in End::BOTH.into_iter().zip(["source", "destination"]) {
            let mut rig = Rig::new(Some(end));
            assert_eq!([rig.problem_at(0), rig.problem_at(29)], [None, None]);
            assert_eq!(rig.link.poll_timeout(), Some(LIMIT));
            assert_eq!(rig.problem_at(30), Some(stalled(name)));
            assert_eq!(rig.link.poll_timeout(), None);
            rig.held = None;
            assert_eq!([rig.problem_at(31), rig.problem_at(999)], [None, None]);
            assert!(rig.link.status().is_running);
        }
    }

    #[test]
    fn held_confirms_are_reported_and_slow_ones_are_not() {
        let mut rig = Rig::new(None);
        assert_eq!(rig.problem_at(0), None);
        for tag in 1..=2 {
            let message = DeliverRef {
                consumer_tag: &ShortStr::from_static("c"),
                delivery_tag: DeliveryTag(tag),
                redelivered: false,
                exchange: &ShortStr::from_static(""),
                routing_key: &ShortStr::from_static("a"),
                properties: &[0, 0],
                body: &bytes::Bytes::new().into(),
            };
            rig.brokers[0].send_deliver(DATA, &message).unwrap();
        }
        assert_eq!(rig.problem_at(100), None);
        rig.brokers[1].send_ack(DATA, DeliveryTag(1), false);
        assert_eq!([rig.problem_at(129), rig.problem_at(158)], [None, None]);
        assert_eq!(rig.problem_at(159), Some(stalled("destination")));
        rig.brokers[1].send_ack(DATA, DeliveryTag(2), false);
        assert_eq!([rig.problem_at(160), rig.problem_at(999)], [None, None]);
        assert_eq!(rig.link.status().forwarded, 2);
    }
}
