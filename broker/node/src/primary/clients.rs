//! Client connections as the core thread knows them: their commands in, their effects out, and backpressure both ways.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use understudy_core::{
    CLOSE_TIMEOUT, ChannelId, CloseOutcome, Command, ConnectionId, Core, Effect, EffectKind, Outputs, SessionEffect,
};
use understudy_record::{Index, ShortStr};

use crate::{Outbox, Outgoing, OutputMeter};

/// Bytes waiting for one client's socket above which it gets no deliveries until it has read most of them. A client that stops
/// reading costs this much memory and delays no other client.
const CONGESTED_BYTES: usize = 2 << 20;

/// What an effect costs beside its body: its frames and its place in the queue.
const EFFECT_BYTES: usize = 128;

#[derive(Default)]
pub(super) struct Clients {
    connections: BTreeMap<ConnectionId, Client>,
    /// The record, sender and size of each uncommitted part of a large message, in log order.
    uploads: VecDeque<(Index, ConnectionId, usize)>,
    /// The virtual hosts whose unread output fills their share of the memory, with the connections that this has paused.
    /// The first map is for clients, and the second for links.
    paused: [BTreeMap<String, BTreeSet<ConnectionId>>; 2],
    /// The virtual hosts whose links get one delivery at a time, each with the meter of one link.
    throttled: BTreeMap<String, Arc<dyn OutputMeter>>,
    /// Connections that the core has closed, and whose deferred commands are yet to be dropped.
    closed: Vec<ConnectionId>,
}

impl Clients {
    pub(super) fn contains(&self, id: ConnectionId) -> bool {
        self.connections.contains_key(&id)
    }

    pub(super) fn ids(&self) -> Vec<ConnectionId> {
        self.connections.keys().copied().collect()
    }

    pub(super) fn vhost_of(&self, id: ConnectionId) -> Option<ShortStr> {
        self.connections.get(&id).map(|client| client.vhost.clone())
    }

    pub(super) fn insert(&mut self, id: ConnectionId, vhost: ShortStr, outbox: Outbox) {
        let client = Client {
            vhost,
            outbox,
            waiting: Vec::new(),
            held_back: 0,
            recent_bytes: 0,
            has_worked: false,
            is_ending: false,
            is_closed: false,
        };
        self.connections.insert(id, client);
    }

    /// Returns `false` if the broker has closed the connection, in which case the commands are dropped.
    pub(super) fn accept_commands(&mut self, id: ConnectionId, commands: &[(ChannelId, Command)]) -> bool {
        let Some(client) = self.connections.get_mut(&id) else { return false };
        client.outbox.upload.remove_queued(commands.len());
        let is_work = |(_, command): &(_, Command)| !matches!(command, Command::ChannelOpen | Command::ChannelClose);
        client.has_worked = client.has_worked || commands.iter().any(is_work);
        let is_open: bool = !client.is_closed;
        if !is_open {
            self.discard(id, commands);
        }
        is_open
    }

    /// Releases the parts among commands that will not run.
    pub(super) fn discard<'a>(&self, id: ConnectionId, commands: impl IntoIterator<Item = &'a (ChannelId, Command)>) {
        let Some(client) = self.connections.get(&id) else { return };
        for (_, command) in commands {
            if let Command::PublishPart { body } = command {
                client.outbox.upload.remove(body.len());
            }
        }
    }

    pub(super) fn has_closed(&self) -> bool {
        !self.closed.is_empty()
    }

    pub(super) fn pop_closed(&mut self) -> Option<ConnectionId> {
        self.closed.pop()
    }

    /// Runs the next command, or one slice of it. Returns whether none is left.
    pub(super) fn run_next_command(
        &mut self,
        id: ConnectionId,
        commands: &mut VecDeque<(ChannelId, Command)>,
        committed: Index,
        core: &mut Core,
        out: &mut Outputs,
    ) -> bool {
        // The core ignores the commands of a connection that has been closed meanwhile.
        let is_short = |(channel, command): &mut (ChannelId, Command)| !core.prepare(id, *channel, command, out);
        if let Some((channel, command)) = commands.pop_front_if(is_short) {
            let (opens, closes) = (matches!(command, Command::ChannelOpen), matches!(command, Command::ChannelClose));
            let part_bytes = if let Command::PublishPart { body } = &command { body.len() } else { 0 };
            core.handle_in_batch(id, channel, command, out);
            if part_bytes > 0 {
                // The part was written, or ignored because its channel is closing. In the second case no commit may follow.
                self.uploads.push_back((core.last_index(), id, part_bytes));
                self.release_uploads(committed);
            }
            if opens && core.has_channel(id, channel) {
                self.join_pause(id, core, out);
                self.send_after_effects(id, Outgoing::ChannelOpenOk(channel), core, out);
            } else if closes {
                self.begin_close(id, channel, core, out);
            }
        }
        commands.is_empty()
    }

    /// Call after commands: a closing channel discards its held replies without an effect.
    pub(super) fn note_held_back(&mut self, id: ConnectionId, core: &Core) {
        let Some(client) = self.connections.get_mut(&id) else { return };
        let before = client.held_back;
        client.set_held_back(core.waiting_bytes(id));
        if client.held_back < before {
            _ = client.outbox.sender.send(Outgoing::Effects(Vec::new())); // wakes the connection's task
        }
    }

    /// A client is not read while it has deferred jobs.
    pub(super) fn pause_reading(&self, id: ConnectionId, paused: bool) {
        if let Some(client) = self.connections.get(&id) {
            client.outbox.upload.set_deferred(paused);
        }
    }

    pub(super) fn release_uploads(&mut self, committed: Index) {
        while let Some((_, id, bytes)) = self.uploads.pop_front_if(|(index, ..)| *index <= committed) {
            if let Some(client) = self.connections.get(&id) {
                client.outbox.upload.remove(bytes);
            }
        }
    }

    pub(super) fn handle_writable(&mut self, id: ConnectionId, core: &mut Core, out: &mut Outputs) {
        if self.connections.get(&id).is_some_and(|client| !client.is_ending) && !self.join_pause(id, core, out) {
            core.handle_writable(id, true, out);
        }
    }

    /// Stops deliveries to a connection that is ending. Returns `false` if it is closed already.
    pub(super) fn begin_end(&mut self, id: ConnectionId, core: &mut Core, out: &mut Outputs) -> bool {
        let Some(client) = self.connections.get_mut(&id) else { return false };
        client.is_ending = true;
        core.handle_writable(id, false, out);
        true
    }

    /// Releases one slice of an ending connection. Returns whether it is done. `answer`: the client waits for `close-ok`.
    pub(super) fn continue_end(&mut self, id: ConnectionId, answer: bool, core: &mut Core, out: &mut Outputs) -> bool {
        if !self.contains(id) {
            return true;
        }
        if answer {
            core.note_closed_by_client(id);
        } else if core.detach(id) {
            self.connections.remove(&id);
            return true;
        }
        if core.wind_down(id, out) {
            return false;
        }
        core.connection_closed(id, out);
        if answer {
            self.begin_close(id, ChannelId::CONNECTION, core, out);
        } else {
            self.connections.remove(&id);
        }
        true
    }

    /// Sends each connection its effects in order, and answers the closes that are committed or have timed out.
    pub(super) fn dispatch(&mut self, core: &mut Core, out: &mut Outputs) {
        self.send_effects(core, out);
        if !self.paused.iter().all(BTreeMap::is_empty) {
            self.end_pauses(core, out);
        }
        if !self.throttled.is_empty() {
            let recovered = self.throttled.extract_if(.., |_, meter| !meter.throttles_links(true));
            recovered.for_each(|(vhost, _)| core.throttle_links(&vhost, false));
        }
        while let Some(outcome) = core.poll_close() {
            match outcome {
                CloseOutcome::Committed(id, channel) => {
                    self.send_after_effects(id, Outgoing::ChannelCloseOk(channel), core, out);
                }
                CloseOutcome::TimedOut(id) => {
                    let Some(client) = self.connections.remove(&id) else { continue };
                    core.connection_interrupted(id, out);
                    client.force(format!(
                        "close not committed within {} s: acknowledged messages may be redelivered and unconfirmed \
                         publishes may be lost; a replica or disk is slow, or rejected messages are still being dead-lettered",
                        CLOSE_TIMEOUT.as_secs()
                    ));
                }
            }
        }
    }

    /// Does not tell the core.
    pub(super) fn close_all(&mut self, reason: &str) {
        std::mem::take(&mut self.connections).into_values().for_each(|client| client.force(reason.to_owned()));
    }

    /// The core has freed the channel or, for channel 0, the connection.
    fn begin_close(&mut self, id: ConnectionId, channel: ChannelId, core: &mut Core, out: &mut Outputs) {
        if self.connections.get(&id).is_some_and(|client| client.has_worked) {
            core.await_close(id, channel);
        } else {
            self.send_after_effects(id, Outgoing::ChannelCloseOk(channel), core, out);
        }
    }

    /// Effects for an earlier channel of the same number must go out first.
    fn send_after_effects(&mut self, id: ConnectionId, answer: Outgoing, core: &mut Core, out: &mut Outputs) {
        self.send_effects(core, out);
        if let Some(client) = self.connections.get(&id) {
            _ = client.outbox.sender.send(answer);
        }
    }

    fn send_effects(&mut self, core: &mut Core, out: &mut Outputs) {
        if out.effects.is_empty() {
            return;
        }
        let mut touched = Vec::new();
        for effect in out.effects.drain(..) {
            let Some(client) = self.connections.get_mut(&effect.connection) else { continue };
            if client.waiting.is_empty() {
                touched.push(effect.connection);
            }
            if matches!(effect.kind, EffectKind::CloseConnection { .. }) {
                client.is_closed = true;
                self.closed.push(effect.connection);
            }
            client.waiting.push(effect);
        }
        for id in touched {
            let Some(client) = self.connections.get_mut(&id) else { continue };
            if client.held_back > 0 {
                client.set_held_back(core.waiting_bytes(id));
            }
            let bytes: usize = client.waiting.iter().map(cost).sum();
            client.recent_bytes = client.recent_bytes.saturating_add(bytes);
            let before = client.outbox.pending_bytes.fetch_add(bytes, Ordering::AcqRel);
            // Set before sending: otherwise the task could write everything first and never report that it is writable.
            let congests = before + bytes > CONGESTED_BYTES && !client.outbox.congested.swap(true, Ordering::AcqRel);
            let full = client.outbox.meter().filter(|meter| meter.charge(bytes));
            if let Some(meter) = full {
                meter.note_excess_replies(client.waiting.iter().filter(|it| !is_delivery(it)).map(cost).sum());
            }
            _ = client.outbox.sender.send(Outgoing::Effects(std::mem::take(&mut client.waiting)));
            if congests {
                core.handle_writable(id, false, out);
            }
            if let Some(meter) = client.outbox.meter().filter(|meter| meter.throttles_links(false))
                && !self.throttled.contains_key(meter.virtual_host())
            {
                core.throttle_links(meter.virtual_host(), true);
                self.throttled.insert(meter.virtual_host().to_owned(), meter.clone());
            }
            if let Some(meter) =
                full.filter(|meter| !self.paused[usize::from(meter.is_link())].contains_key(meter.virtual_host()))
            {
                // Idle consumers pause too. Otherwise each of them could still take a batch.
                self.paused[usize::from(meter.is_link())].insert(meter.virtual_host().to_owned(), BTreeSet::new());
                self.ids().into_iter().for_each(|id| _ = self.join_pause(id, core, out));
            }
        }
    }

    /// Stops the connection's deliveries if its virtual host is paused, and returns whether it is.
    fn join_pause(&mut self, id: ConnectionId, core: &mut Core, out: &mut Outputs) -> bool {
        let meter = self.connections.get(&id).and_then(|client| client.outbox.meter());
        let Some(members) =
            meter.and_then(|meter| self.paused[usize::from(meter.is_link())].get_mut(meter.virtual_host()))
        else {
            return false;
        };
        members.insert(id);
        core.handle_writable(id, false, out);
        true
    }

    /// No event announces room. This runs in every turn, and so at least once per tick.
    fn end_pauses(&mut self, core: &mut Core, out: &mut Outputs) {
        let has_room = |_: &String, members: &mut BTreeSet<ConnectionId>| {
            members.iter().find_map(|id| self.connections.get(id)?.outbox.meter()).is_none_or(|meter| meter.has_room())
        };
        let mut ids: Vec<_> = self
            .paused
            .iter_mut()
            .flat_map(|paused| paused.extract_if(.., has_room))
            .flat_map(|(_, members)| members)
            .collect();
        // The room may not last for all, so those that have had least come first.
        ids.sort_by_cached_key(|id| self.connections.get(id).map(|client| client.recent_bytes));
        for id in ids {
            let Some(client) = self.connections.get_mut(&id) else { continue };
            client.recent_bytes /= 2;
            // A congested connection reports by itself when it is writable.
            if !client.is_ending && !client.outbox.congested.load(Ordering::Acquire) {
                core.handle_writable(id, true, out);
            }
        }
    }
}

struct Client {
    vhost: ShortStr,
    outbox: Outbox,
    waiting: Vec<Effect>,
    /// Bytes of replies that the core holds back, as counted in the outbox.
    held_back: usize,
    /// Bytes sent to it, halved at the end of each pause.
    recent_bytes: usize,
    /// It has done more than open and close channels, so its closes wait for a commit.
    has_worked: bool,
    /// Its close has arrived, so it gets no more deliveries while its earlier requests are carried out.
    is_ending: bool,
    /// The core has closed it, and ignores its commands.
    is_closed: bool,
}

impl Client {
    /// Closes the connection with 320. Its task has to read again, to see the client's answer.
    fn force(self, reason: String) {
        self.outbox.upload.set_deferred(false);
        _ = self.outbox.sender.send(Outgoing::Force(reason));
    }

    /// Held replies count as pending output, so a client that keeps sending while nothing commits stops being read.
    fn set_held_back(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.held_back, bytes);
        match bytes.cmp(&before) {
            std::cmp::Ordering::Less => _ = self.outbox.pending_bytes.fetch_sub(before - bytes, Ordering::AcqRel),
            std::cmp::Ordering::Equal => {}
            std::cmp::Ordering::Greater => _ = self.outbox.pending_bytes.fetch_add(bytes - before, Ordering::AcqRel),
        }
    }
}

fn is_delivery(effect: &Effect) -> bool {
    matches!(effect.kind, EffectKind::BasicDeliver { .. } | EffectKind::Session(SessionEffect::Delivery { .. }))
}

/// What an effect holds in memory until it is on the socket, in bytes.
pub fn cost(effect: &Effect) -> usize {
    match &effect.kind {
        EffectKind::BasicDeliver { message, .. }
        | EffectKind::BasicGetOk { message, .. }
        | EffectKind::BasicReturn { message, .. } => {
            // One part is read from the log while another is written to the socket.
            let part: u32 = message.parts.as_ref().and_then(|parts| parts.last()).map_or(0, |part| part.bytes);
            EFFECT_BYTES + message.properties.len() + message.body.len() + 2 * part as usize
        }
        _ => EFFECT_BYTES,
    }
}
