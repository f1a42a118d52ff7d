//! Clients' connections as the core thread knows them: their way in and their way out.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use understudy_core::{CLOSE_TIMEOUT, ChannelId, CloseOutcome, Command, ConnectionId, Effect, EffectKind};

use understudy_record::Index;

use crate::jobs::{Job, Sender};
use crate::{ClientEvent, Node, Outbox, Outgoing, Role};

/// Bytes waiting for one client's socket above which it gets no more deliveries, until it has read most of them. A client
/// that stops reading costs this much, and no other client anything.
const CONGESTED_BYTES: usize = 2 << 20;

/// What an effect costs beside its body: its frames and its place in the queue.
const EFFECT_BYTES: usize = 128;

pub(crate) struct Client {
    outbox: Outbox,
    waiting: Vec<Effect>,
    /// Bytes of answers that the core holds back, as the outbox has them.
    held_back: usize,
    /// It has done more than open and close channels, so its closes wait for a commit.
    has_worked: bool,
    /// Its close has arrived, so it gets no more deliveries while its earlier requests are carried out.
    is_ending: bool,
}

impl Client {
    /// Closes the connection with 320. Its task has to read again, to see the client's answer.
    fn force(self, reason: String) {
        self.outbox.upload.set_deferred(false);
        _ = self.outbox.sender.send(Outgoing::Force(reason));
    }

    /// They count like what waits for the socket: who asks on and on while nothing can be committed is not read for ever.
    fn note_held_back(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.held_back, bytes);
        match bytes.cmp(&before) {
            std::cmp::Ordering::Less => _ = self.outbox.pending_bytes.fetch_sub(before - bytes, Ordering::AcqRel),
            std::cmp::Ordering::Equal => {}
            std::cmp::Ordering::Greater => _ = self.outbox.pending_bytes.fetch_add(bytes - before, Ordering::AcqRel),
        }
    }
}

impl Node {
    pub fn handle_client(&mut self, event: ClientEvent) {
        match event {
            ClientEvent::Opened { id, info, outbox, answer } => match &self.role {
                Role::Primary(role) if !role.isolated => {
                    let opened = self.core.connection_opened(id, info);
                    if opened.is_ok() {
                        self.clients.insert(
                            id,
                            Client { outbox, waiting: Vec::new(), held_back: 0, has_worked: false, is_ending: false },
                        );
                    }
                    _ = answer.send(opened); // who asked may have gone: its end comes as an event of its own
                }
                _ => _ = outbox.sender.send(Outgoing::Force(format!("{} is not the primary", self.me.name))),
            },
            ClientEvent::Commands { id, commands } => self.take_commands(id, commands),
            ClientEvent::ChannelFailed { id, channel } => self.submit(Job::DropChannel(id, channel)),
            ClientEvent::Unreadable { id, reason } => {
                // Of a client that was closed meanwhile: the log may be another by now.
                if self.clients.contains_key(&id) {
                    self.end_role_damaged(reason);
                }
            }
            ClientEvent::Writable { id } => {
                if self.clients.get(&id).is_some_and(|client| !client.is_ending) {
                    self.core.handle_writable(id, true, &mut self.out);
                }
            }
            ClientEvent::Closing { id } => self.begin_end(id, true),
            ClientEvent::Closed { id } => self.begin_end(id, false),
        }
    }

    fn begin_end(&mut self, id: ConnectionId, answer: bool) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        client.is_ending = true;
        self.core.handle_writable(id, false, &mut self.out);
        self.submit(Job::End { id, answer });
    }

    /// One step of [`Job::DropChannel`]; `true`: it is done.
    pub(crate) fn drop_channel(&mut self, id: ConnectionId, channel: ChannelId) -> bool {
        if self.clients.contains_key(&id) {
            self.core.handle(id, channel, Command::ChannelClose, &mut self.out);
        }
        true
    }

    /// One step of [`Job::End`]; `true`: it is done.
    pub(crate) fn end_connection(&mut self, id: ConnectionId, answer: bool) -> bool {
        if !self.clients.contains_key(&id) {
            return true;
        }
        if self.core.wind_down(id, &mut self.out) {
            return false;
        }
        if answer {
            self.core.connection_closed(id, &mut self.out);
            self.begin_close(id, ChannelId::CONNECTION);
        } else {
            self.remove_client(id);
        }
        true
    }

    /// A client is not read while it has deferred jobs.
    pub(crate) fn pause_reading(&self, sender: Sender, paused: bool) {
        if let Sender::Client(id) = sender
            && let Some(client) = self.clients.get(&id)
        {
            client.outbox.upload.set_deferred(paused);
        }
    }

    fn remove_client(&mut self, id: ConnectionId) -> Option<Client> {
        let client = self.clients.remove(&id)?;
        self.core.connection_closed(id, &mut self.out);
        Some(client)
    }

    /// The core has freed the channel or, for channel 0, the connection.
    fn begin_close(&mut self, id: ConnectionId, channel: ChannelId) {
        if self.clients.get(&id).is_some_and(|client| client.has_worked) {
            self.core.await_close(id, channel);
        } else {
            self.send_after_effects(id, Outgoing::ChannelCloseOk(channel));
        }
    }

    /// Effects for an earlier channel of the same number must go out first.
    fn send_after_effects(&mut self, id: ConnectionId, answer: Outgoing) {
        self.send_effects();
        if let Some(client) = self.clients.get(&id) {
            _ = client.outbox.sender.send(answer);
        }
    }

    fn take_commands(&mut self, id: ConnectionId, commands: Vec<(ChannelId, Command)>) {
        let Some(client) = self.clients.get_mut(&id) else {
            return; // closed by the broker; what crossed is dropped
        };
        let is_work = |(_, command): &(_, Command)| !matches!(command, Command::ChannelOpen | Command::ChannelClose);
        client.has_worked = client.has_worked || commands.iter().any(is_work);
        self.submit(Job::Commands(id, commands.into()));
    }

    /// One step of [`Job::Commands`]; `true`: it is done.
    pub(crate) fn run_next_command(&mut self, id: ConnectionId, commands: &mut VecDeque<(ChannelId, Command)>) -> bool {
        // The core ignores the commands of a connection that has been closed meanwhile.
        let is_short =
            |(channel, command): &mut (ChannelId, Command)| !self.core.prepare(id, *channel, command, &mut self.out);
        if let Some((channel, command)) = commands.pop_front_if(is_short) {
            let (opens, closes) = (matches!(command, Command::ChannelOpen), matches!(command, Command::ChannelClose));
            let part_bytes = if let Command::PublishPart { body } = &command { body.len() } else { 0 };
            self.core.handle(id, channel, command, &mut self.out);
            if part_bytes > 0 {
                self.note_part(id, part_bytes);
            }
            if opens && self.core.has_channel(id, channel) {
                self.send_after_effects(id, Outgoing::ChannelOpenOk(channel));
            } else if closes {
                self.begin_close(id, channel);
            }
        }
        commands.is_empty()
    }

    /// After commands: a channel that closes takes its answers with it, and says nothing of them.
    pub(crate) fn note_held_back(&mut self, id: ConnectionId) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        let before = client.held_back;
        client.note_held_back(self.core.waiting_bytes(id));
        if client.held_back < before {
            _ = client.outbox.sender.send(Outgoing::Effects(Vec::new())); // its task may be waiting for that
        }
    }

    /// A part was written, or ignored since its channel is being closed; its connection gets to know when it no longer is in
    /// memory for its own sake.
    fn note_part(&mut self, id: ConnectionId, bytes: usize) {
        let index = self.core.last_index();
        self.uploads.push_back((index, id, bytes));
        if let Role::Primary(role) = &self.role {
            self.release_uploads(role.primary.committed());
        }
    }

    /// Parts up to `committed` are everywhere they have to be.
    pub(crate) fn release_uploads(&mut self, committed: Index) {
        while let Some((_, id, bytes)) = self.uploads.pop_front_if(|(index, ..)| *index <= committed) {
            if let Some(client) = self.clients.get(&id) {
                client.outbox.upload.remove(bytes);
            }
        }
    }

    /// Hands each connection what is for it, in order, and answers the closes that are committed or have timed out.
    pub(crate) fn dispatch_effects(&mut self) {
        self.send_effects();
        while let Some(outcome) = self.core.poll_close() {
            match outcome {
                CloseOutcome::Committed(id, channel) => self.send_after_effects(id, Outgoing::ChannelCloseOk(channel)),
                CloseOutcome::TimedOut(id) => {
                    let Some(client) = self.remove_client(id) else { continue };
                    let reason = format!(
                        "close not committed within {} s: acknowledged messages may be redelivered and unconfirmed \
                         publishes may be lost; a replica or disk is slow, or rejected messages are still being dead-lettered",
                        CLOSE_TIMEOUT.as_secs()
                    );
                    client.force(reason);
                }
            }
        }
    }

    fn send_effects(&mut self) {
        if self.out.effects.is_empty() {
            return;
        }
        let mut touched = Vec::new();
        for effect in self.out.effects.drain(..) {
            let Some(client) = self.clients.get_mut(&effect.connection) else { continue };
            if client.waiting.is_empty() {
                touched.push(effect.connection);
            }
            client.waiting.push(effect);
        }
        for id in touched {
            let Some(client) = self.clients.get_mut(&id) else { continue };
            if client.held_back > 0 {
                client.note_held_back(self.core.waiting_bytes(id));
            }
            let bytes: usize = client.waiting.iter().map(cost).sum();
            let before = client.outbox.pending_bytes.fetch_add(bytes, Ordering::AcqRel);
            // Said before they are handed over: a task that has written them all by then would find nothing to report.
            let congests = before + bytes > CONGESTED_BYTES && !client.outbox.congested.swap(true, Ordering::AcqRel);
            _ = client.outbox.sender.send(Outgoing::Effects(std::mem::take(&mut client.waiting)));
            if congests {
                self.core.handle_writable(id, false, &mut self.out);
            }
        }
    }

    /// Every client is told why and closed, and the core forgets them too: it stays, and must not go on serving them.
    pub(crate) fn end_clients(&mut self, reason: &str) {
        let ids: Vec<_> = self.clients.keys().copied().collect();
        self.close_clients(reason);
        for id in ids {
            self.core.connection_closed(id, &mut self.out);
        }
    }

    /// Every client is told why and closed; nothing they had asked for is answered any more.
    pub(crate) fn close_clients(&mut self, reason: &str) {
        self.jobs.forget_clients();
        for client in std::mem::take(&mut self.clients).into_values() {
            client.force(reason.to_owned());
        }
    }
}

/// What an effect holds in memory until it is on the socket, in bytes.
pub fn cost(effect: &Effect) -> usize {
    match &effect.kind {
        EffectKind::BasicDeliver { message, .. }
        | EffectKind::BasicGetOk { message, .. }
        | EffectKind::BasicReturn { message, .. } => EFFECT_BYTES + message.properties.len() + message.body.len(),
        _ => EFFECT_BYTES,
    }
}
