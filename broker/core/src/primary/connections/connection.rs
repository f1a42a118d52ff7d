//! One connection and its channels.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use understudy_protocol::ReplyCode;
use understudy_protocol::{ChannelId, DeliveryTag};
use understudy_record::branch::Xid;
use understudy_record::{Index, QueueId, ShortStr, VhostId};

use crate::bounds::MAX_ROUTING_STEPS;
use crate::command::{Command, ConnectionId, ConnectionInfo};
use crate::effect::EffectKind;
use crate::error::{self, Failure, precondition_failed};
use crate::inspection::{ChannelDescription, ConnectionDescription};
use crate::primary::connections::access::{Access, Kind, Need};
use crate::primary::connections::attachment::Attachment;
use crate::primary::connections::confirms::Confirms;
use crate::primary::connections::deliveries::{Deliveries, Settlement, Unacked};
use crate::primary::connections::origin::ConsumerId;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::prefetch::Prefetch;
use crate::primary::connections::reply::{Answer, Get, Reply};
use crate::primary::connections::spread_request::SpreadRequests;
use crate::routing::batch::RoutedMessage;
use crate::state::State;
use crate::state::apply_topology::TOPOLOGY_WORK;

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) info: ConnectionInfo,
    pub(crate) vhost: VhostId,
    /// The client reads what it is sent. Deliveries pause while it does not.
    pub(crate) writable: bool,
    /// The broker is closing it, and ignores its further commands.
    pub(crate) failed: bool,
    /// Set while it carries a resumable session.
    pub(crate) attachment: Option<Box<Attachment>>,
    /// Its socket is gone, and it only keeps its session's state.
    pub(crate) is_detached: bool,
    /// The client has sent `connection.close`. A session has reported all no-ack deliveries that it has received before that.
    pub(crate) is_closed_by_client: bool,
    /// It publishes what another connection consumes in the same virtual host.
    is_forwarder: bool,
    /// See [`crate::Core::await_large_deliveries`].
    reports_large_deliveries: bool,
    pub(crate) spread: SpreadRequests,
    pub(super) access: Access,
    /// Boxed, because a map allocates room for eleven values and most connections have one channel.
    pub(super) channels: BTreeMap<ChannelId, Box<Channel>>,
    /// Memory taken by the waiting replies of all its channels.
    pub(super) waiting_bytes: usize,
    pub(super) exclusive_queues: BTreeSet<QueueId>,
}

#[derive(Debug, Default)]
pub(crate) struct Channel {
    pub(crate) deliveries: Deliveries,
    pub(crate) prefetch: Prefetch,
    pub(crate) consumers: BTreeMap<ShortStr, ConsumerId>,
    /// The queue that an empty queue name refers to.
    pub(crate) last_queue: ShortStr,
    /// Messages that the slices of the current `queue.purge` have removed.
    pub(crate) purged_ahead: usize,
    pub(crate) has_published: bool,
    /// Set in confirm mode, which excludes transactional mode.
    pub(super) confirms: Option<Confirms>,
    pub(super) transaction: Option<Box<Transaction>>,
    /// In order; the first waits for its commit.
    pub(super) replies: VecDeque<Reply>,
    /// How many of them have a delivery tag.
    pub(super) waiting_gets: usize,
    /// Its close waits behind earlier replies, and its further commands are ignored.
    pub(super) closing: bool,
}

/// What a channel has published and settled since its last commit.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) published: Vec<HeldPublish>,
    /// With their delivery tags, in the client's order. They count as unacknowledged until the commit.
    pub(crate) settled: Vec<(u64, Unacked, Settlement)>,
    /// Memory taken by its messages.
    pub(super) bytes: u64,
    /// What its virtual host is charged for them and for their future entries.
    pub(super) charge: Option<(VhostId, Charge)>,
    /// Log space taken by the parts of its large messages.
    pub(super) part_bytes: u64,
    /// Its messages, counted once for each target queue.
    pub(super) copies: usize,
    /// The routing steps of the messages that the commit routes again.
    pub(super) rerouting_steps: usize,
    /// Why one of its publishes was refused, if that has left the channel open.
    pub(crate) refusal: Option<Failure>,
    pub(crate) branch: Option<OpenBranch>,
}

/// The cost of uncommitted publishes, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Charge {
    pub(super) memory: u64,
    /// The commit adds this to the virtual host's stored bytes.
    pub(super) stored: u64,
}

/// Makes a transaction part of a distributed one.
#[derive(Clone, Debug)]
pub(crate) struct OpenBranch {
    pub(crate) xid: Xid,
    pub(crate) has_timed_out: bool,
    /// Its entry in the timeouts.
    pub(super) timer: (Duration, Origin),
}

/// A publish that waits for its transaction's commit.
#[derive(Debug)]
pub(crate) struct HeldPublish {
    pub(crate) routed: RoutedMessage,
    pub(crate) mandatory: bool,
    pub(crate) immediate: bool,
    /// It passes a deduplicating exchange, so the commit routes it again, with these `CC` and `BCC` keys.
    pub(crate) reroute_with: Option<Vec<ShortStr>>,
}

impl HeldPublish {
    /// For a message that no queue takes.
    pub(crate) fn return_code(&self) -> Option<ReplyCode> {
        self.mandatory.then_some(ReplyCode::NoRoute).or(self.immediate.then_some(ReplyCode::NoConsumers))
    }
}

impl Connection {
    pub(super) fn new(info: ConnectionInfo, vhost: VhostId, access: Access) -> Self {
        Self {
            info,
            vhost,
            access,
            writable: true,
            failed: false,
            attachment: None,
            is_detached: false,
            is_closed_by_client: false,
            is_forwarder: false,
            reports_large_deliveries: false,
            spread: SpreadRequests::default(),
            channels: BTreeMap::new(),
            waiting_bytes: 0,
            exclusive_queues: BTreeSet::new(),
        }
    }

    pub(crate) fn mark_forwarder(&mut self) {
        self.is_forwarder = true;
    }

    pub(crate) fn await_large_deliveries(&mut self) {
        self.reports_large_deliveries = true;
    }

    pub(crate) fn reports_large_deliveries(&self) -> bool {
        self.reports_large_deliveries
    }

    /// Whether its publishes may be the results of deliveries, and so lead to acknowledgements.
    pub(crate) fn is_worker(&self) -> bool {
        self.is_forwarder || self.channels.values().any(|channel| channel.deliveries.have_begun())
    }

    pub(crate) fn channels(&self) -> &BTreeMap<ChannelId, Box<Channel>> {
        &self.channels
    }

    /// `None` also for a channel whose commands are ignored.
    pub(crate) fn working_channel(&self, channel: ChannelId) -> Option<&Channel> {
        self.channels.get(&channel).map(Box::as_ref).filter(|channel| !channel.closing)
    }

    /// The units of work for closing its channels and deleting its exclusive queues.
    pub(crate) fn release_work(&self) -> usize {
        let channels: usize = self.channels.values().map(|channel| channel.release_work()).sum();
        channels + self.exclusive_queues.len() * TOPOLOGY_WORK
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub(crate) fn describe(&self, id: ConnectionId) -> ConnectionDescription {
        let open = self.channels.iter().filter(|(_, channel)| !channel.closing);
        ConnectionDescription {
            id,
            user: self.info.user.clone(),
            vhost: self.info.vhost.clone(),
            session: self.attachment.as_ref().map(|attachment| attachment.session),
            channels: open.map(|(number, channel)| channel.describe(*number)).collect(),
        }
    }

    pub(crate) fn open_channel(&mut self, channel: ChannelId, max_unacked: usize) {
        self.channels.entry(channel).or_default().deliveries.set_limit(max_unacked);
        self.attachment.iter_mut().for_each(|attachment| {
            attachment.channel_allowance = attachment.channel_allowance.max(self.channels.len())
        });
    }

    /// Checks a command's permissions. `None` if its channel is closed or closing, so that the command is to be ignored.
    pub(crate) fn check_command(
        &mut self,
        state: &State,
        channel: ChannelId,
        command: &Command,
    ) -> Option<Result<(), Failure>> {
        let channel = self.channels.get_mut(&channel).filter(|channel| !channel.closing)?;
        channel.has_published |= matches!(command, Command::BasicPublish(_));
        let checker = self.access.checker(state, self.vhost, &self.info.user);
        Some(checker.map_or(Ok(()), |mut checker| checker.command(command, &channel.last_queue)))
    }

    pub(crate) fn check_topic_write(
        &mut self,
        state: &State,
        exchange: &ShortStr,
        key: &ShortStr,
    ) -> Result<(), Failure> {
        let checker = self.access.checker(state, self.vhost, &self.info.user);
        checker.map_or(Ok(()), |mut checker| checker.of_topics(Need::Write, exchange, || Ok(vec![key.clone()])))
    }

    pub(crate) fn check_forwarding(
        &mut self,
        state: &State,
        kind: Kind,
        name: &ShortStr,
        arguments: &understudy_protocol::FieldTable,
    ) -> Result<(), Failure> {
        let checker = self.access.checker(state, self.vhost, &self.info.user);
        checker.map_or(Ok(()), |mut checker| checker.of_forwarding(kind, name, arguments))
    }

    pub(crate) fn check_name(&mut self, state: &State, need: Need, kind: Kind, name: &ShortStr) -> Result<(), Failure> {
        let checker = self.access.checker(state, self.vhost, &self.info.user);
        checker.map_or(Ok(()), |mut checker| checker.of(need, kind, name))
    }
}

impl Channel {
    pub(crate) fn transaction(&self) -> Option<&Transaction> {
        self.transaction.as_deref()
    }

    /// Its transaction can then only be rolled back.
    pub(crate) fn note_refusal(&mut self, failure: Failure) {
        if let Some(transaction) = &mut self.transaction {
            transaction.refusal.get_or_insert(failure);
        }
    }

    /// The units of work for closing it.
    pub(crate) fn release_work(&self) -> usize {
        self.consumers.len() + self.unsettled()
    }

    /// Its unacknowledged deliveries, and those that its open transaction settles.
    pub(super) fn unsettled(&self) -> usize {
        self.deliveries.len() + self.transaction().map_or(0, |it| it.settled.len())
    }

    /// Adds to the routing that its transaction's commit has to repeat. Call it before holding any publish.
    pub(crate) fn add_rerouting(&mut self, steps: usize) -> Result<(), Failure> {
        let Some(transaction) = &mut self.transaction else { return Ok(()) };
        transaction.rerouting_steps =
            steps + if transaction.published.is_empty() { 0 } else { transaction.rerouting_steps };
        if transaction.rerouting_steps > MAX_ROUTING_STEPS {
            return Err(precondition_failed(
                "routing this transaction takes too long; commit fewer messages at a time",
            ));
        }
        Ok(())
    }

    fn describe(&self, number: ChannelId) -> ChannelDescription {
        ChannelDescription {
            number,
            confirms: self.confirms.is_some(),
            transactional: self.transaction.is_some(),
            prefetch: self.prefetch.per_consumer(),
            shared_prefetch: self.prefetch.shared(),
            consumers: self.consumers.len(),
            unacknowledged: self.deliveries.len(),
            unconfirmed: self.confirms.as_ref().map_or(0, Confirms::waiting),
            uncommitted_publishes: self.transaction().map_or(0, |transaction| transaction.published.len()),
            uncommitted_settlements: self.transaction().map_or(0, |transaction| transaction.settled.len()),
        }
    }

    pub(crate) fn replies(&self) -> &VecDeque<Reply> {
        &self.replies
    }

    /// Whether all its consumers must wait, because a lower tag has not been sent yet.
    pub(crate) fn has_waiting_get(&self) -> bool {
        self.waiting_gets > 0
    }

    /// The tag up to which every delivery has been sent.
    pub(crate) fn sent_up_to(&self) -> DeliveryTag {
        DeliveryTag(self.replies.iter().find_map(|reply| reply.tag).map_or(u64::MAX, |waiting| waiting.0 - 1))
    }

    /// The error of a channel that has failed, if its client has not been told yet.
    pub(crate) fn unsent_error(&self) -> Option<&EffectKind> {
        match &self.replies.back()?.answer {
            Answer::Known(error @ EffectKind::CloseChannel { .. }) => Some(error),
            _ => None,
        }
    }

    /// Whether its consumers that acknowledge must wait.
    pub(crate) fn is_at_limit(&self) -> bool {
        self.prefetch.room() == 0 || self.is_full()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.unsettled() >= self.deliveries.limit()
    }

    pub(crate) fn is_confirming(&self) -> bool {
        self.confirms.is_some()
    }

    pub(crate) fn select_confirms(&mut self) -> Result<(), Failure> {
        if self.transaction.is_some() {
            return Err(precondition_failed("cannot switch from tx to confirm mode"));
        }
        self.confirms.get_or_insert_default();
        Ok(())
    }

    /// Replaces an empty queue name by that of the queue last declared on this channel.
    pub(crate) fn resolve(&self, name: ShortStr) -> Result<ShortStr, Failure> {
        let name = if name.is_empty() { self.last_queue.clone() } else { name };
        if name.is_empty() { Err(error::no_previous_queue()) } else { Ok(name) }
    }

    /// The waiting reply of the `basic.get` that took this message.
    pub(crate) fn loading_reply(&mut self, queue: QueueId, index: Index) -> Option<(&mut Reply, Get)> {
        self.replies.iter_mut().find_map(|reply| {
            let get = reply.loading_get().filter(|get| (get.queue, get.index) == (queue, index))?;
            Some((reply, get))
        })
    }
}
