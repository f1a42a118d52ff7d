//! Makes a link between fragments move each message once, with a session at either end. See "Pulls between fragments" in
//! `docs/replication.md`.
//!
//! A [`Receipts`] lasts for one pair of connections. It first settles what earlier links have left in doubt, and only then opens
//! the destination's channels, which lets the link begin.

use std::collections::VecDeque;

use understudy_protocol::pull::{self, PullSession, RECEIPTS_CAPABILITY};
use understudy_protocol::{ChannelId, Claim, DeliveryId, DeliveryTag, Method, session};
use understudy_record::variant::ExtraVariant;
use understudy_record::{Index, Outcome, QueueId, ShortStr};

use crate::destination::Publisher;
use crate::link::End;
use crate::peer::{CONTROL, DATA, Peer};
use crate::spec::{Destination, LinkSpec};

/// How long the source keeps the messages in transit for a link that is away. It covers a failover of the destination.
const SOURCE_TIMEOUT_MS: u32 = 10_000;

/// How long the destination keeps its receipts for a source that is down. It is the longest that brokers allow.
const DESTINATION_TIMEOUT_MS: u32 = 300_000;

/// The number of `session.start` at both ends. The later commands count from it.
const START: u64 = 1;

#[derive(Debug, Default)]
pub(crate) struct Receipts {
    phase: Phase,
    /// The deliveries that the destination had stored before this attempt.
    earlier: Vec<DeliveryId>,
    /// What the source has said about its next message.
    next: Option<DeliveryId>,
    /// For acknowledgements that may not be committed: the number of their last command, and the link's count of confirms.
    acknowledged: VecDeque<(u64, u64)>,
    /// The link's count of confirms up to which the destination may forget the receipts.
    settled: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Connecting,
    /// The destination sends its receipts.
    Reading,
    /// The receipts are not as safe as confirmed messages yet.
    Confirming {
        generation: u64,
    },
    /// The source opens the channels of its session.
    Opening,
    /// The source removes the claimed messages.
    Settling,
    Running,
    /// The source runs a release without receipts, so a failure can duplicate the messages in transit.
    WithoutSessions,
}

impl Receipts {
    /// `confirmed` is the link's count of confirms so far.
    pub(crate) fn new(confirmed: u64) -> Self {
        Self { settled: confirmed, ..Self::default() }
    }

    /// Whether the two connections depend on each other, so that neither can be replaced alone.
    pub(crate) fn has_begun(&self) -> bool {
        self.phase != Phase::Connecting
    }

    /// Whether the sessions can end without duplicating a message.
    pub(crate) fn is_settled(&self, confirmed: u64) -> bool {
        match self.phase {
            Phase::Connecting | Phase::WithoutSessions => true,
            Phase::Running => self.settled == confirmed,
            _ => false,
        }
    }

    /// Call it with each message that the source delivers.
    pub(crate) fn take_delivery(&mut self) -> Option<DeliveryId> {
        self.next.take()
    }

    /// The source has been sent the acknowledgements of the first `confirmed` messages.
    pub(crate) fn note_acknowledged(&mut self, source: &Peer, confirmed: u64) {
        let reported = self.acknowledged.back().map_or(self.settled, |(_, confirmed)| *confirmed);
        if self.phase == Phase::Running && confirmed > reported {
            self.acknowledged.push_back((START + source.commands(), confirmed));
        }
    }

    /// Takes the steps that wait for no session method. Both connections must be open.
    pub(crate) fn advance(&mut self, spec: &LinkSpec, [source, destination]: [&mut Peer; 2]) {
        match (self.phase, &spec.destination) {
            (Phase::Connecting, Destination::Queue(queue)) if source.has_capability(RECEIPTS_CAPABILITY) => {
                let name = PullSession::new(true, queue.name.clone(), source.cluster_id());
                attach(destination, &name, 0, DESTINATION_TIMEOUT_MS);
                self.phase = Phase::Reading;
            }
            (Phase::Connecting, _) => {
                source.open_channels();
                self.begin(Phase::WithoutSessions, spec, destination);
            }
            (Phase::Opening, _) if source.is_idle() => {
                self.claim_earlier(source);
                source.connection().send_method(ChannelId::CONNECTION, &session::Start { sequence: START }.into());
                self.phase = Phase::Settling;
            }
            _ => {}
        }
    }

    pub(crate) fn handle(&mut self, end: End, method: Method, spec: &LinkSpec, [source, destination]: [&mut Peer; 2]) {
        match (self.phase, end, method) {
            (Phase::Reading, End::Destination, Method::SessionOutcome(logged)) => {
                self.earlier.extend(Outcome::decode(logged.outcome).ok().as_ref().and_then(pull::delivery_of));
            }
            (Phase::Reading, End::Destination, Method::SessionAttachOk(ok)) => {
                destination.connection().send_method(ChannelId::CONNECTION, &session::Start { sequence: START }.into());
                self.phase = Phase::Confirming { generation: ok.sequence };
            }
            (Phase::Confirming { generation }, End::Destination, Method::SessionDone(done))
                if done.confirmed >= START =>
            {
                let name = PullSession::new(false, spec.source.queue.name.clone(), destination.cluster_id());
                attach(source, &name, generation, SOURCE_TIMEOUT_MS);
                source.open_channels();
                self.phase = Phase::Opening;
            }
            (Phase::Settling, End::Source, Method::SessionDone(_)) => {
                forget(destination, std::mem::take(&mut self.earlier).len() as u64);
                // The passive declaration with which the destination begins waits for the commit of that.
                self.begin(Phase::Running, spec, destination);
            }
            (Phase::Running, End::Source, Method::SessionDelivery(it)) => {
                let (queue, index) = (QueueId(Index(it.queue)), Index(it.index));
                self.next = Some(DeliveryId { queue, index, requeues: it.requeues });
            }
            (Phase::Running, End::Source, Method::SessionDone(done)) => {
                let before = self.settled;
                while let Some((_, confirmed)) = self.acknowledged.pop_front_if(|(last, _)| *last <= done.committed) {
                    self.settled = confirmed;
                }
                forget(destination, self.settled - before);
            }
            _ => {}
        }
    }

    fn begin(&mut self, phase: Phase, spec: &LinkSpec, destination: &mut Peer) {
        destination.open_channels();
        Publisher::start(destination, spec);
        self.phase = phase;
    }

    /// Claimed deliveries that need no acknowledgement are removed when the session starts.
    fn claim_earlier(&self, source: &mut Peer) {
        let earlier = self.earlier.iter().filter(|_| !ExtraVariant::IgnoreReceipts.is_enabled());
        let claims = Vec::from_iter((1..).zip(earlier).map(|(tag, it)| Claim { tag: DeliveryTag(tag), delivery: *it }));
        let restore = session::RestoreChannel { last_tag: DeliveryTag(claims.len() as u64), ..Default::default() };
        source.connection().send_method(CONTROL, &restore.into());
        claims.chunks(Claim::PER_METHOD).for_each(|claims| send_claims(source, CONTROL, claims));
    }
}

/// Tells the destination which delivery the next message is, so that it logs a receipt with it.
pub(crate) fn announce(destination: &mut Peer, delivery: DeliveryId) {
    send_claims(destination, DATA, &[Claim { tag: DeliveryTag(0), delivery }]);
}

fn send_claims(peer: &mut Peer, channel: ChannelId, claims: &[Claim]) {
    let claims = Claim::encode_all(claims.iter().copied());
    peer.connection()
        .send_method(channel, &session::Claim { consumer_tag: ShortStr::EMPTY, no_ack: true, claims }.into());
}

fn attach(peer: &mut Peer, name: &PullSession, generation: u64, timeout_ms: u32) {
    let attach = session::Attach { secret: name.encode(), generation, timeout_ms, received: 0, resume: false };
    peer.connection().send_method(ChannelId::CONNECTION, &attach.into());
}

/// Lets the destination drop its oldest receipts.
fn forget(destination: &mut Peer, number: u64) {
    if number > 0 {
        destination.connection().send_method(ChannelId::CONNECTION, &session::Received { number }.into());
    }
}
