//! The way from a broker to its clients. Promises are checked as they leave the broker. The parts of a large delivery are read
//! from the broker's log when the delivery arrives, as a connection's task does.

use std::sync::atomic::Ordering;
use std::time::Duration;

use understudy_core::{ConnectionId, Effect, EffectKind};
use understudy_node::{ClientEvent, Outgoing, effect_cost, read_part};
use understudy_record::{Body, Epoch};

use super::ClientStep;
use crate::ledger::MessageId;
use crate::network::Place;
use crate::report::Situation;
use crate::world::{ForProcess, Happening, World};

/// The outcome of reading a delivery's parts.
enum Parts {
    /// Empty unless the effect carries a large message.
    Read(Vec<Body>),
    /// They are committed in memory, and not in the log yet.
    NotWritten,
    /// The broker has ended or has closed the connection.
    CutOff,
}

impl World {
    /// What the node said to its clients in this turn goes on its way; what was confirmed is checked as it leaves.
    pub(crate) fn collect_outboxes(&mut self, machine: usize) -> Result<(), String> {
        let Some(process) = &mut self.machines[machine].process else { return Ok(()) };
        let place = Place { machine, process: process.key };
        let epoch = process.shared.status.borrow().epoch;
        let mut said = Vec::new();
        let mut writable = Vec::new();
        for (id, end) in &mut process.outboxes {
            let mut bytes = 0;
            while let Ok(outgoing) = end.outgoing.try_recv() {
                if let Outgoing::Effects(effects) = &outgoing {
                    bytes += effects.iter().map(effect_cost).sum::<usize>();
                }
                said.push((end.client, *id, outgoing));
            }
            if bytes == 0 {
                continue;
            }
            end.pending_bytes.fetch_sub(bytes, Ordering::AcqRel);
            if end.congested.swap(false, Ordering::AcqRel) {
                writable.push(*id);
            }
        }
        for id in writable {
            self.schedule.after(Duration::ZERO, Happening::To(place, ForProcess::Client(ClientEvent::Writable { id })));
        }
        for (client, id, outgoing) in said {
            let (delay, now) = (self.delay(), self.schedule.now);
            let Some(connection) = self.connection(client, id) else { continue };
            if connection.epoch == Epoch(0) {
                connection.epoch = epoch;
            }
            connection.down_at = connection.down_at.max(now + delay);
            let at = connection.down_at;
            if let Outgoing::Effects(effects) = &outgoing {
                effects.iter().try_for_each(|effect| self.check_promise(client, place, epoch, effect))?;
            }
            self.schedule.at(at, Happening::Client(client, ClientStep::Hears(id, outgoing)));
        }
        Ok(())
    }

    /// The messages of a confirm or a `commit-ok` must be on every member of the in-sync set. A primary confirms nothing
    /// that was sent after a successor had committed a record.
    fn check_promise(&mut self, client: usize, place: Place, epoch: Epoch, effect: &Effect) -> Result<(), String> {
        let Some(key) = self.key_of(client, effect.channel) else { return Ok(()) };
        let messages: Vec<MessageId> = match effect.kind {
            EffectKind::PublisherAck { delivery_tag, multiple } => {
                let mut first_tags = self.session(key).into_iter().flat_map(|session| &session.first_tags);
                if let Some((later, _)) = first_tags.find(|(it, first)| **it > epoch && **first <= delivery_tag.0) {
                    return Err(format!(
                        "epoch {epoch} confirms a message that was sent after a commit of epoch {later}"
                    ));
                }
                self.confirmed_by(key, delivery_tag.0, multiple).into_iter().map(|(_, message)| message).collect()
            }
            EffectKind::TxCommitOk => {
                let transaction = self.session(key).and_then(|session| session.transaction.as_ref());
                transaction.map(|transaction| transaction.published.clone()).unwrap_or_default()
            }
            _ => return Ok(()),
        };
        let standings = self.standings();
        let is_confirm = matches!(effect.kind, EffectKind::PublisherAck { .. });
        for message in messages {
            let from_memory = is_confirm && self.may_confirm_from_memory(message, place.process);
            self.witness.confirmed(message, from_memory, self.api.lease(), &standings)?;
            if from_memory && !self.witness.is_on_any_disk(message) {
                self.counts.situations.note(Situation::ConfirmedBeforeSync);
            }
        }
        Ok(())
    }

    pub(super) fn client_hears(&mut self, client: usize, id: ConnectionId, outgoing: Outgoing) -> Result<(), String> {
        let Some(connection) = self.connection(client, id) else { return Ok(()) };
        connection.unread.push_back(outgoing);
        if connection.unread.len() == 1 { self.read_on(client, id) } else { Ok(()) }
    }

    pub(super) fn read_on(&mut self, client: usize, id: ConnectionId) -> Result<(), String> {
        while let Some(connection) = self.connection(client, id)
            && let Some(outgoing) = connection.unread.pop_front()
        {
            let place = connection.place;
            match outgoing {
                Outgoing::Effects(effects) => {
                    let rest = self.hear_effects(client, id, place, effects)?;
                    if let Some(connection) = self.connection(client, id).filter(|_| !rest.is_empty()) {
                        connection.unread.push_front(Outgoing::Effects(rest));
                        self.later_client(client, ClientStep::ReadOn(id), 2..20);
                        break;
                    }
                }
                Outgoing::Force(_) => self.client_lost(client, id),
                Outgoing::ChannelCloseOk(channel) => self.hear_close_ok(client, id, channel),
                Outgoing::ChannelOpenOk(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the effects that have to wait.
    fn hear_effects(
        &mut self,
        client: usize,
        id: ConnectionId,
        place: Place,
        effects: Vec<Effect>,
    ) -> Result<Vec<Effect>, String> {
        let mut effects = effects.into_iter();
        while let Some(effect) = effects.next() {
            match self.read_parts(id, place, &effect)? {
                Parts::Read(parts) => self.hear_effect(client, effect, &parts)?,
                Parts::NotWritten => return Ok(std::iter::once(effect).chain(effects).collect()),
                Parts::CutOff => {
                    self.client_lost(client, id);
                    break;
                }
            }
        }
        Ok(Vec::new())
    }

    fn read_parts(&mut self, id: ConnectionId, place: Place, effect: &Effect) -> Result<Parts, String> {
        let parts = match &effect.kind {
            EffectKind::BasicDeliver { message, .. } | EffectKind::BasicGetOk { message, .. } => message.parts.as_ref(),
            _ => None,
        };
        let Some(parts) = parts else { return Ok(Parts::Read(Vec::new())) };
        let has_power = self.machines[place.machine].disk_is_sound();
        let Some(process) = self.process_at(place).filter(|_| has_power) else { return Ok(Parts::CutOff) };
        if process.outboxes.get(&id).is_none_or(|end| end.outgoing.is_closed()) {
            return Ok(Parts::CutOff);
        }
        if parts.iter().any(|part| part.index > process.reader.last().index) {
            return Ok(Parts::NotWritten);
        }
        let bodies = parts.iter().map(|part| match read_part(&mut process.reader, part.index) {
            Ok(Some(body)) => Ok(body),
            Ok(None) => Err(format!("part {} of a message that is being delivered has left the log", part.index)),
            Err(error) => Err(format!("part {} of a message that is being delivered: {error}", part.index)),
        });
        bodies.collect::<Result<_, _>>().map(Parts::Read)
    }
}
