//! Session flow control (AMQP 1.0, section 2.5.6), and the delivery whose frames are being written.

use std::collections::VecDeque;

use bytes::Bytes;
use fe2o3_amqp_types::definitions::{Handle, Role};
use fe2o3_amqp_types::messaging::DeliveryState;
use fe2o3_amqp_types::performatives::{Begin, Disposition, Flow};
use understudy_protocol::DeliveryTag;
use understudy_record::Body;

use super::download::{Download, StoredBody};
use super::settlements::{Settlements, Verdict};
use crate::codec::frame::{FrameWriter, TransferHead};
use crate::limits::MAX_HANDLES;

/// The server's windows, which every flow renews. Link credit and the socket limit the client instead.
const OWN_WINDOW: u32 = i32::MAX.cast_unsigned();

/// What the caller keeps in memory for a stored payload, at most: the bytes after its last part.
const STORED_BYTES: usize = 512 << 10;

pub(super) struct Window {
    channel: u16,
    next_incoming: u32,
    next_outgoing: u32,
    /// The transfer frames that the client can still take.
    remote_room: u32,
    sending: Option<(TransferHead, Outgoing)>,
}

/// An encoded message.
pub(super) struct Outgoing {
    /// `None` for a management response.
    pub(super) tag: Option<DeliveryTag>,
    pub(super) pieces: VecDeque<Bytes>,
    /// The size of `pieces`.
    pub(super) bytes: usize,
    /// The rest of the message.
    pub(super) download: Option<Box<Download>>,
}

impl Outgoing {
    pub(super) fn held_bytes(&self) -> usize {
        self.bytes + self.download.as_ref().map_or(0, |_| STORED_BYTES)
    }
}

/// The link's part of a flow.
#[derive(Clone, Copy)]
pub(super) struct LinkFlow {
    pub(super) handle: u32,
    pub(super) delivery_count: u32,
    pub(super) credit: u32,
    pub(super) drain: bool,
}

impl Window {
    pub(super) fn begin(channel: u16, begin: &Begin, frames: &mut FrameWriter) -> Self {
        let answer = Begin {
            remote_channel: Some(channel),
            next_outgoing_id: 0,
            incoming_window: OWN_WINDOW,
            outgoing_window: OWN_WINDOW,
            handle_max: Handle(begin.handle_max.0.min(MAX_HANDLES - 1)),
            offered_capabilities: None,
            desired_capabilities: None,
            properties: None,
        };
        frames.send(channel, &answer);
        Self {
            channel,
            next_incoming: begin.next_outgoing_id,
            next_outgoing: 0,
            remote_room: begin.incoming_window,
            sending: None,
        }
    }

    pub(super) fn channel(&self) -> u16 {
        self.channel
    }

    /// The transfer frames that the client can still take.
    pub(super) fn room(&self) -> u32 {
        self.remote_room
    }

    pub(super) fn is_open(&self) -> bool {
        self.remote_room > 0 && self.sending.is_none()
    }

    pub(super) fn is_sending(&self, handle: u32) -> bool {
        self.sending.as_ref().is_some_and(|(head, _)| head.handle == handle)
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.sending.as_ref().map_or(0, |(_, message)| message.held_bytes())
    }

    /// The piece of a stored payload that could be sent now.
    pub(super) fn wanted_piece(&self) -> Option<(&StoredBody, usize)> {
        let (_, message) = self.sending.as_ref().filter(|(_, message)| message.bytes == 0 && self.remote_room > 0)?;
        Some(message.download.as_ref()?.wanted())
    }

    /// Returns `false` if the piece is not the next one of the current delivery.
    pub(super) fn add_piece(&mut self, place: (&StoredBody, usize), piece: &Body) -> bool {
        let Some((_, message)) = &mut self.sending else { return false };
        let Some(download) = message.download.as_mut().filter(|it| it.wanted() == place) else { return false };
        if download.add(piece, &mut message.pieces) {
            message.download = None;
        }
        message.bytes = message.pieces.iter().map(Bytes::len).sum();
        true
    }

    pub(super) fn note_received(&mut self) {
        self.next_incoming = self.next_incoming.wrapping_add(1);
    }

    pub(super) fn handle_flow(&mut self, flow: &Flow) {
        let in_transit = self.next_outgoing.wrapping_sub(flow.next_incoming_id.unwrap_or(0));
        self.remote_room = flow.incoming_window.saturating_sub(in_transit);
    }

    /// The window must be open.
    pub(super) fn transfer(
        &mut self,
        handle: u32,
        settled: bool,
        message: Outgoing,
        settlements: &mut Settlements,
        frames: &mut FrameWriter,
    ) {
        let id = settlements.number_delivery(handle, message.tag.filter(|_| !settled));
        self.sending = Some((TransferHead { handle, id, settled }, message));
        self.continue_transfer(settlements, frames);
    }

    /// A message that is sent settled is acknowledged with its last frame.
    pub(super) fn continue_transfer(&mut self, settlements: &mut Settlements, frames: &mut FrameWriter) {
        while let Some((head, message)) = self.sending.as_mut().filter(|_| self.remote_room > 0) {
            let continues: bool = message.download.is_some();
            if continues && message.bytes == 0 {
                return;
            }
            message.bytes -= frames.transfer_start(self.channel, *head, &mut message.pieces, continues);
            (self.remote_room, self.next_outgoing) = (self.remote_room - 1, self.next_outgoing.wrapping_add(1));
            if message.bytes == 0 && !continues {
                message
                    .tag
                    .filter(|_| head.settled)
                    .into_iter()
                    .for_each(|tag| settlements.settle(tag, Verdict::Accept));
                self.sending = None;
            }
        }
    }

    /// Drops a stored delivery that the client was receiving, without releasing it. Its size may be what has ended the client,
    /// so it must count against a delivery limit like any that was sent.
    pub(super) fn interrupt_download(&mut self) {
        self.sending.take_if(|(_, message)| message.download.is_some() && self.remote_room > 0);
    }

    /// Drops the link's partly written delivery.
    pub(super) fn abandon(&mut self, handle: u32) -> Option<Outgoing> {
        self.sending.take_if(|(head, _)| head.handle == handle).map(|(_, message)| message)
    }

    pub(super) fn send_flow(&self, link: Option<LinkFlow>, frames: &mut FrameWriter) {
        let flow = Flow {
            next_incoming_id: Some(self.next_incoming),
            incoming_window: OWN_WINDOW,
            next_outgoing_id: self.next_outgoing,
            outgoing_window: OWN_WINDOW,
            handle: link.map(|link| Handle(link.handle)),
            delivery_count: link.map(|link| link.delivery_count),
            link_credit: link.map(|link| link.credit),
            available: None,
            drain: link.is_some_and(|link| link.drain),
            echo: false,
            properties: None,
        };
        frames.send(self.channel, &flow);
    }

    /// Settles the deliveries, with one frame for each run of IDs. `role` is the server's.
    pub(super) fn settle(
        &self,
        role: Role,
        ids: impl IntoIterator<Item = u32>,
        state: &DeliveryState,
        frames: &mut FrameWriter,
    ) {
        let mut ids = ids.into_iter().peekable();
        while let Some(first) = ids.next() {
            let mut last = first;
            while let Some(next) = ids.next_if(|next| last.checked_add(1) == Some(*next)) {
                last = next;
            }
            let (role, state) = (role.clone(), Some(state.clone()));
            frames.send(
                self.channel,
                &Disposition { role, first, last: Some(last), settled: true, state, batchable: false },
            );
        }
    }
}
