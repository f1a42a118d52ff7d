//! Makes a link move each message once, with a session at either end. See "Links and receipts" in `docs/replication.md`.
//!
//! A [`Receipts`] lasts for one pair of connections. It first settles what earlier links have left in doubt, and only then opens
//! the destination's channels, which lets the link begin.

use understudy_protocol::pull::{self, PullSession};
use understudy_protocol::{ChannelId, Claim, Delivery, DeliveryId, DeliveryTag, Method, session};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Outcome, QueueId, ShortStr};

use crate::destination::Publisher;
use crate::link::End;
use crate::peer::{CONTROL, DATA, Peer};
use crate::spec::{Destination, Kind, LinkSpec};
use crate::stored::Stored;

/// How long the source keeps the messages in transit for a link that is away. It covers a failover of the link's own cluster.
pub(crate) const SOURCE_TIMEOUT_MS: u32 = 15_000;

/// Shorter, because other sets' consumers may be waiting for a fragment's messages.
const FRAGMENT_TIMEOUT_MS: u32 = 10_000;

/// How long the destination keeps its receipts for a link that is away. It is the longest that brokers allow.
const DESTINATION_TIMEOUT_MS: u32 = 300_000;

/// A link publishes nothing while the destination has this many receipts. With one more prefetch, that is within the brokers' limit
/// on a session's outcomes.
pub(crate) const MAX_RECEIPTS: usize = 40_000;
pub(crate) const MAX_PREFETCH: u16 = 16_384;

/// The number of `session.start` at the source. The later commands count from it, as does a link's count at the destination.
const START: u64 = 1;

#[derive(Debug)]
pub(crate) struct Receipts {
    phase: Phase,
    /// Of the source's session and the destination's.
    names: [PullSession; 2],
    is_fragment: bool,
    /// The number of messages that the link and its predecessors had moved when the sessions started.
    moved: u64,
    stored: Stored,
    /// What the source has said about its next message.
    next: Option<DeliveryId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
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
}

/// What a delivery needs.
pub(crate) enum Need {
    Publish(Option<DeliveryId>),
    /// The destination has the message already.
    Acknowledge,
}

impl Receipts {
    /// `name` identifies a link other than between fragments. `moved` is the link's count, which the destination may raise.
    pub(crate) fn start(spec: &LinkSpec, name: &str, moved: u64, [source, destination]: [&mut Peer; 2]) -> Self {
        let queue: &ShortStr = &spec.source.queue.name;
        let names: [PullSession; 2] = match (&spec.kind, &spec.destination) {
            (Kind::Fragment, Destination::Queue(into)) => [
                PullSession::new(false, queue.clone(), destination.cluster_id()),
                PullSession::new(true, into.name.clone(), source.cluster_id()),
            ],
            _ => {
                let ends = [source.session_place(), source.vhost(), destination.session_place(), destination.vhost()];
                let link: String =
                    [&ends[..], &[name, spec.source.offset_name().unwrap_or_default()]].concat().join("\0");
                [false, true].map(|is_destination| PullSession::new(is_destination, queue.clone(), &link))
            }
        };
        source.note_session();
        destination.note_session();
        attach(destination, &names[End::Destination as usize], 0, DESTINATION_TIMEOUT_MS);
        let is_fragment: bool = spec.kind == Kind::Fragment;
        let moved: u64 = if is_fragment { 0 } else { moved };
        Self { phase: Phase::Reading, names, is_fragment, moved, stored: Stored::default(), next: None }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.phase == Phase::Running
    }

    /// The end whose answer the start waits for.
    pub(crate) fn awaited(&self) -> Option<End> {
        match self.phase {
            Phase::Reading | Phase::Confirming { .. } => Some(End::Destination),
            Phase::Opening | Phase::Settling => Some(End::Source),
            Phase::Running => None,
        }
    }

    pub(crate) fn moved(&self) -> u64 {
        self.moved
    }

    /// Whether the source's session can end without duplicating a message.
    pub(crate) fn is_settled(&self) -> bool {
        self.is_running() && !self.stored.awaits_commit()
    }

    /// Whether a later link needs none of the destination's receipts.
    pub(crate) fn is_empty(&self) -> bool {
        self.is_running() && self.stored.len() == 0
    }

    pub(crate) fn is_full(&self) -> bool {
        self.stored.len() >= MAX_RECEIPTS
    }

    /// A stream stores one offset, so an acknowledgement behind a refused message would not last.
    pub(crate) fn needs_ordered_acks(&self) -> bool {
        self.stored.reads_stream()
    }

    /// Call it with each message that the source delivers.
    pub(crate) fn take_delivery(&mut self, delivery: &Delivery) -> Need {
        let Some(id) = self.next.take() else { return Need::Publish(None) };
        self.stored.take(id, delivery).map_or(Need::Acknowledge, |id| Need::Publish(Some(id)))
    }

    /// The destination has confirmed these messages.
    pub(crate) fn note_stored(&mut self, receipts: impl Iterator<Item = DeliveryId>) {
        self.stored.extend(receipts);
    }

    /// The source has been sent the acknowledgements that were due. The highest was for `tag`.
    pub(crate) fn note_acknowledged(&mut self, source: &Peer, tag: DeliveryTag) {
        let numbered: u64 = if self.is_fragment { source.commands() } else { source.acknowledgements() };
        self.stored.note_acknowledged(START + numbered, tag);
    }

    /// Takes the step that waits for no session method.
    pub(crate) fn advance(&mut self, source: &mut Peer) {
        if self.phase == Phase::Opening && source.is_idle() {
            self.claim_earlier(source);
            source.connection().send_method(ChannelId::CONNECTION, &session::Start { sequence: START }.into());
            self.phase = Phase::Settling;
        }
    }

    pub(crate) fn handle(&mut self, end: End, method: Method, spec: &LinkSpec, [source, destination]: [&mut Peer; 2]) {
        match (self.phase, end, method) {
            (Phase::Reading, End::Destination, Method::SessionOutcome(logged))
                if self.stored.len() < 2 * MAX_RECEIPTS =>
            {
                let receipt = Outcome::decode(logged.outcome).ok().as_ref().and_then(pull::delivery_of);
                receipt.into_iter().for_each(|receipt| self.stored.add_earlier(receipt));
            }
            (Phase::Reading, End::Destination, Method::SessionAttachOk(ok)) => {
                let start = session::Start { sequence: START.saturating_add(self.moved) };
                destination.connection().send_method(ChannelId::CONNECTION, &start.into());
                self.phase = Phase::Confirming { generation: ok.sequence };
            }
            (Phase::Confirming { generation }, End::Destination, Method::SessionDone(done))
                if done.confirmed >= START || self.stored.len() == 0 && !self.is_fragment =>
            {
                self.moved = done.committed.saturating_sub(START);
                let timeout_ms: u32 = if self.is_fragment { FRAGMENT_TIMEOUT_MS } else { SOURCE_TIMEOUT_MS };
                attach(source, &self.names[End::Source as usize], generation, timeout_ms);
                source.open_channels();
                self.phase = Phase::Opening;
            }
            (Phase::Settling, End::Source, Method::SessionDone(_)) => {
                forget(destination, self.stored.note_claimed());
                // The replies that the destination begins with wait for the commit of that.
                destination.open_channels();
                Publisher::start(destination, spec);
                self.phase = Phase::Running;
            }
            (Phase::Running, End::Source, Method::SessionDelivery(it)) => {
                let (queue, index) = (QueueId(Index(it.queue)), Index(it.index));
                self.next = Some(DeliveryId { queue, index, requeues: it.requeues });
            }
            (Phase::Running, End::Source, Method::SessionDone(done)) => {
                forget(destination, self.stored.note_committed(done.committed));
            }
            _ => {}
        }
    }

    /// Claimed deliveries that need no acknowledgement are removed when the session starts.
    fn claim_earlier(&self, source: &mut Peer) {
        let is_broken: bool = match self.is_fragment {
            true => is_broken(Variant::IgnoreReceipts),
            false => is_broken(Variant::ShovelIgnoresReceipts),
        };
        let earlier = self.stored.claims().filter(|_| !is_broken);
        let claims = Vec::from_iter((1..).zip(earlier).map(|(tag, it)| Claim { tag: DeliveryTag(tag), delivery: it }));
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
