//! The broker's end of a link. It stands in for the connection task of the broker process, with the same protocol machine and
//! the same conversion. Every login succeeds, and there are no heartbeats.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::sync::{mpsc, oneshot};
use understudy_core::{AmqpError, Command, ConnectionId, ConnectionInfo};
use understudy_node::{ClientEvent, Flow, Outbox, Outgoing, Upload, effect_cost, read_part, wire};
use understudy_protocol::discovery::{SESSIONS_CAPABILITY, redirected_set};
use understudy_protocol::extension::EXTENSIONS_CAPABILITY;
use understudy_protocol::pull::{LINK_RECEIPTS_CAPABILITY, offer_receipts};
use understudy_protocol::{ChannelId, End, Event, FieldTable, MethodId, ReplyCode, ServerConfig, ServerConnection};
use understudy_record::{Body, PartRef};

use super::link::{Direction, LinkId};
use super::plan::WHOLE_BODY_BYTES;
use crate::machine::Process;
use crate::network::Place;
use crate::world::{ForProcess, Happening, World};

/// How often a connection that waits for the flow or for the log looks again.
const RETRY: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(crate) enum Input {
    Bytes(Bytes),
    End,
    Retry,
}

pub(crate) struct Server {
    id: ConnectionId,
    protocol: ServerConnection,
    input: BytesMut,
    outbox: Outbox,
    outgoing: mpsc::UnboundedReceiver<Outgoing>,
    opening: Option<oneshot::Receiver<Result<(), AmqpError>>>,
    is_registered: bool,
    /// A publish that waits for the flow to open. Nothing behind it is read.
    blocked: Option<(ChannelId, Command)>,
    /// A large message whose parts are not in the log yet.
    streaming: Option<(ChannelId, Arc<[PartRef]>, Body)>,
    /// What waits behind that message.
    held: VecDeque<Outgoing>,
    is_retry_due: bool,
    /// For the core thread, which has received the earlier ones by `inbox_at`.
    events: Vec<ClientEvent>,
    inbox_at: Duration,
}

impl Server {
    pub(crate) fn new(id: ConnectionId) -> Self {
        let whole_body_bytes = WHOLE_BODY_BYTES.into();
        let mut config =
            ServerConfig { whole_body_bytes, part_bytes: (WHOLE_BODY_BYTES / 2).into(), ..Default::default() };
        if id.0 & (ConnectionId::FIRST_TRANSLATOR.0 | ConnectionId::FIRST_MOVABLE.0) != 0 {
            config.server_properties =
                FieldTable::new().with("capabilities", FieldTable::new().with(EXTENSIONS_CAPABILITY, true));
        } else if id >= ConnectionId::FIRST_PULL {
            config.server_properties = offer_receipts(config.server_properties);
        } else if id >= ConnectionId::FIRST_LINK {
            let capabilities = FieldTable::new().with(SESSIONS_CAPABILITY, true).with(LINK_RECEIPTS_CAPABILITY, true);
            config.server_properties = FieldTable::new().with("capabilities", capabilities);
        }
        let mut protocol = ServerConnection::new(Duration::ZERO, config);
        protocol.announce_parts();
        let (sender, outgoing) = mpsc::unbounded_channel();
        let upload = Arc::new(Upload::beside(&Arc::default()));
        Self {
            id,
            protocol,
            input: BytesMut::new(),
            outbox: Outbox { sender, pending_bytes: Arc::default(), congested: Arc::default(), upload },
            outgoing,
            opening: None,
            is_registered: false,
            blocked: None,
            streaming: None,
            held: VecDeque::new(),
            is_retry_due: false,
            events: Vec::new(),
            inbox_at: Duration::ZERO,
        }
    }

    /// Takes the client's bytes, or the end of its stream. Returns the events for the core thread and the bytes for the client.
    pub(crate) fn exchange(
        &mut self,
        now: Duration,
        process: &mut Process,
        input: Option<&[u8]>,
    ) -> Result<(Vec<ClientEvent>, Bytes), String> {
        match input {
            Some(bytes) => {
                self.input.extend_from_slice(bytes);
                self.protocol.handle_bytes(now, &mut self.input);
            }
            None => self.protocol.handle_eof(),
        }
        self.write(now, process)?;
        self.read(now, input.is_none() || *process.shared.flow.borrow() == Flow::Open)?;
        let output = self.protocol.output();
        Ok((std::mem::take(&mut self.events), output.copy_to_bytes(output.remaining())))
    }

    fn has_news(&self) -> bool {
        self.opening.is_some() || !self.outgoing.is_empty()
    }

    /// Takes what the core has said.
    fn write(&mut self, now: Duration, process: &mut Process) -> Result<(), String> {
        match self.opening.as_mut().map(oneshot::Receiver::try_recv) {
            None | Some(Err(oneshot::error::TryRecvError::Empty)) => {}
            Some(Ok(Ok(()))) => {
                (self.opening, self.is_registered) = (None, true);
                self.protocol.open_connection(now);
            }
            // A set of a group sends clients elsewhere.
            Some(Ok(Err(error)))
                if error.code == ReplyCode::ConnectionForced || redirected_set(&error.text).is_some() =>
            {
                self.opening = None;
                self.protocol.close_connection(now, error.code, &error.text, MethodId::NONE);
            }
            Some(Ok(Err(error))) => return Err(format!("a connection was refused: {error}")),
            // The outbox carries the reason.
            Some(Err(oneshot::error::TryRecvError::Closed)) => self.opening = None,
        }
        while let Ok(message) = self.outgoing.try_recv() {
            if let Outgoing::Force(_) = message {
                self.streaming = None;
                self.held.clear();
            }
            self.held.push_back(message);
            self.write_held(now, process)?;
        }
        self.write_held(now, process)?;
        if self.held.is_empty() && self.outbox.congested.swap(false, Ordering::AcqRel) {
            self.events.push(ClientEvent::Writable { id: self.id });
        }
        Ok(())
    }

    fn write_held(&mut self, now: Duration, process: &mut Process) -> Result<(), String> {
        while self.finish_streaming(process)?
            && let Some(message) = self.held.pop_front()
        {
            match message {
                Outgoing::Effects(effects) => {
                    let mut effects = effects.into_iter();
                    while self.streaming.is_none()
                        && let Some(effect) = effects.next()
                    {
                        self.outbox.pending_bytes.fetch_sub(effect_cost(&effect), Ordering::AcqRel);
                        let channel = ChannelId(effect.channel.0);
                        let rest = wire::send(&mut self.protocol, now, channel, effect.kind);
                        self.streaming =
                            rest.map_err(|error| error.to_string())?.map(|(parts, last)| (channel, parts, last));
                    }
                    if effects.len() > 0 {
                        self.held.push_front(Outgoing::Effects(effects.collect()));
                    }
                }
                Outgoing::ChannelOpenOk(channel) => self.protocol.open_channel(channel),
                Outgoing::ChannelCloseOk(ChannelId::CONNECTION) => self.protocol.connection_closed(),
                Outgoing::ChannelCloseOk(channel) => self.protocol.channel_closed(channel),
                Outgoing::Force(reason) => {
                    (self.is_registered, self.blocked) = (false, None);
                    self.protocol.close_connection(now, ReplyCode::ConnectionForced, &reason, MethodId::NONE);
                    self.protocol.refuse_close(ReplyCode::ConnectionForced, &reason);
                }
            }
        }
        Ok(())
    }

    /// Returns whether no large message is left unfinished.
    fn finish_streaming(&mut self, process: &mut Process) -> Result<bool, String> {
        let written = process.reader.last().index;
        let ready = self.streaming.take_if(|(_, parts, _)| parts.iter().all(|part| part.index <= written));
        let Some((channel, parts, last)) = ready else { return Ok(self.streaming.is_none()) };
        for PartRef { index, .. } in parts.iter() {
            match read_part(&mut process.reader, *index) {
                Ok(Some(body)) => self.protocol.send_body(channel, &body),
                other => return Err(format!("part {index} of a message that is being delivered: {other:?}")),
            }
        }
        self.protocol.send_body(channel, &last);
        Ok(true)
    }

    /// Passes on what the client has said.
    fn read(&mut self, now: Duration, may_publish: bool) -> Result<(), String> {
        let id = self.id;
        if let Some((channel, command)) = self.blocked.take_if(|_| may_publish) {
            self.push(channel, command);
        }
        while self.blocked.is_none()
            && let Some(event) = self.protocol.poll_event()
        {
            let (channel, command) = match event {
                Event::Authenticate { .. } => {
                    self.protocol.accept_authentication(now);
                    continue;
                }
                Event::Open { virtual_host: vhost } => {
                    let (answer, opening) = oneshot::channel();
                    let info = ConnectionInfo { vhost, consumer_cancel_notify: true, ..ConnectionInfo::default() };
                    self.events.push(ClientEvent::Opened { id, info, outbox: self.outbox.clone(), answer });
                    self.opening = Some(opening);
                    continue;
                }
                Event::Ended(End::ByPeer { .. }) if self.is_registered => {
                    self.events.push(ClientEvent::Closing { id });
                    continue;
                }
                Event::Ended(End::ByPeer { .. }) => {
                    self.protocol.connection_closed();
                    continue;
                }
                Event::Ended(_) => {
                    self.deregister();
                    continue;
                }
                Event::ChannelOpen(channel) => (channel, Command::ChannelOpen),
                Event::ChannelClose(channel) => (channel, Command::ChannelClose),
                Event::PublishBegin(channel, head) => (channel, wire::publish_begin(head)),
                Event::PublishPart(channel, body) => (channel, Command::PublishPart { body }),
                Event::Publish(channel, publish) => (channel, wire::publish(publish)),
                Event::Method(channel, method) => {
                    let name = method.name();
                    (channel, wire::command(method).ok_or_else(|| format!("the broker cannot convert {name}"))?)
                }
                event @ (Event::ChannelFailed { .. } | Event::UpdateSecret { .. }) => {
                    return Err(format!("a client caused {event:?}"));
                }
            };
            if !may_publish && matches!(command, Command::BasicPublish(_) | Command::PublishPart { .. }) {
                self.blocked = Some((channel, command));
            } else {
                self.push(channel, command);
            }
        }
        Ok(())
    }

    fn push(&mut self, channel: ChannelId, command: Command) {
        if let Command::PublishPart { body } = &command {
            self.outbox.upload.add(body.len());
        }
        match self.events.last_mut() {
            Some(ClientEvent::Commands { commands, .. }) => commands.push((channel, command)),
            _ => self.events.push(ClientEvent::Commands { id: self.id, commands: vec![(channel, command)] }),
        }
    }

    fn deregister(&mut self) {
        if std::mem::take(&mut self.is_registered) | self.opening.take().is_some() {
            self.events.push(ClientEvent::Closed { id: self.id });
        }
    }
}

impl World {
    pub(crate) fn serve_link(&mut self, link: LinkId, input: Input) -> Result<(), String> {
        let Some(server) = self.sessions.servers.get_mut(&link) else { return Ok(()) };
        match input {
            Input::Bytes(bytes) => {
                server.input.extend_from_slice(&bytes);
                server.protocol.handle_bytes(self.schedule.now, &mut server.input);
            }
            Input::End => server.protocol.handle_eof(),
            Input::Retry => server.is_retry_due = false,
        }
        self.run_server(link)
    }

    /// The process has taken a turn.
    pub(crate) fn collect_client_links(&mut self, place: Place) -> Result<(), String> {
        let servers = self.sessions.servers.iter();
        let own = servers.filter(|(link, server)| self.sessions.links[**link].place == place && server.has_news());
        own.map(|(link, _)| *link).collect::<Vec<_>>().into_iter().try_for_each(|link| self.run_server(link))
    }

    /// The process has ended. `says_so`: its kernel resets the connections.
    pub(crate) fn end_client_links(&mut self, place: Place, says_so: bool) {
        let own = self.sessions.servers.keys().copied().filter(|link| self.sessions.links[*link].place == place);
        for link in own.collect::<Vec<_>>() {
            self.sessions.servers.remove(&link);
            self.note_server_ended(link);
            self.hang_up(link, Direction::ToClient, Duration::from_millis(if says_so { 0 } else { 700 }));
        }
    }

    fn run_server(&mut self, link: LinkId) -> Result<(), String> {
        let (now, place, delay) = (self.schedule.now, self.sessions.links[link].place, self.delay());
        let process = self.machines[place.machine].process.as_mut();
        let (Some(server), Some(process)) = (self.sessions.servers.get_mut(&link), process) else { return Ok(()) };
        let was_registered = server.is_registered;
        server.write(now, process)?;
        let may_publish = *process.shared.flow.borrow() == Flow::Open;
        server.read(now, may_publish)?;
        let is_closed = server.protocol.is_closed();
        if is_closed {
            server.deregister();
        }
        if !server.events.is_empty() {
            server.inbox_at = server.inbox_at.max(now + delay / 4);
        }
        for event in server.events.drain(..) {
            self.schedule.at(server.inbox_at, Happening::To(place, ForProcess::Client(event)));
        }
        let waits = server.blocked.is_some() || server.streaming.is_some();
        if waits && !std::mem::replace(&mut server.is_retry_due, true) {
            self.schedule.after(RETRY, Happening::To(place, ForProcess::Link(link, Input::Retry)));
        }
        let has_ended = was_registered && !server.is_registered;
        let output = server.protocol.output();
        let bytes = output.copy_to_bytes(output.remaining());
        self.transmit(link, Direction::ToClient, bytes);
        if has_ended {
            self.note_server_ended(link);
        }
        if is_closed {
            self.sessions.servers.remove(&link);
            self.hang_up(link, Direction::ToClient, Duration::ZERO);
        }
        Ok(())
    }
}
