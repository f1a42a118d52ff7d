//! Sessions at the target of a move. Each is logged like one that was opened here and is absent, with a relocation as its last
//! outcomes. So any later primary can resume it. `departure` lists the records that arrive.

use std::collections::BTreeSet;

use understudy_protocol::{DeliveryId, Relocation};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Outcome, QueueId, Record, SessionChange, SessionId, Stamp, VhostId};

use crate::bounds::{MAX_OUTCOMES, MAX_SESSION_OUTCOMES, MAX_SESSION_QUEUES, MAX_SESSION_TIMEOUT, MAX_SESSIONS};
use crate::effect::Outputs;
use crate::error;
use crate::primary::Primary;
use crate::primary::features::transfers::{Import, ImportedQueue};
use crate::primary::resume::commands::MAX_NUMBER;
use crate::primary::resume::lifetime::NOBODY;
use crate::primary::sessions::keys::{PortableKey, Provenance};
use crate::primary::sessions::passports::Passport;
use crate::state::sessions::weight;
use crate::transfer::TransferRecord;

/// What is wrong with a record.
type Fault = &'static str;

const ENDED: Fault = "a session that has ended here meanwhile";

impl Primary {
    /// Takes a session record, or any record while a session is incomplete.
    pub(in crate::primary) fn import_session_record(
        &mut self,
        vhost: VhostId,
        import: &mut Import,
        TransferRecord { index, expires_ms, record }: TransferRecord,
        out: &mut Outputs,
    ) -> Result<(), Fault> {
        if let Some(session) = import.arriving {
            return self.continue_arrival(session, import, record, expires_ms, out);
        }
        match record {
            Record::Session(SessionChange::Open { key, timeout_ms, generation }) => {
                let is_valid = expires_ms < MAX_NUMBER && u128::from(timeout_ms) <= MAX_SESSION_TIMEOUT.as_millis();
                if !is_valid || timeout_ms == 0 || import.sessions.len() >= MAX_SESSIONS {
                    return Err("a session beyond the limits");
                }
                let provenance = Provenance { origin: VhostId(index), outcome_base: expires_ms };
                let session = self.begin_arrival(
                    Passport::new(vhost, PortableKey(key), provenance),
                    timeout_ms,
                    generation,
                    out,
                )?;
                import.arriving = Some(session);
                import.sessions.push(session);
            }
            Record::Session(SessionChange::Track { queue, above: Some(above) }) => {
                let queue = self.imported_queue(import, queue)?;
                let above = queue.messages.range(..=above).next_back().map_or(Index(0), |(_, index)| *index);
                self.track_above(queue.id, above, out);
            }
            // The source asks whether this release takes sessions.
            Record::Session(SessionChange::Barrier) => {}
            _ => return Err("a record outside its session"),
        }
        Ok(())
    }

    /// Call it when the copy is complete. Ends the sessions that may not stay, and deletes the exclusive queues without one.
    pub(in crate::primary) fn finish_arrivals(
        &mut self,
        vhost: VhostId,
        import: &Import,
        out: &mut Outputs,
    ) -> Result<(), Fault> {
        // A session that has ended may have received messages that a later `Track` declared unseen.
        if import.arriving.is_some() || import.sessions.iter().any(|it| self.passports.get(*it).is_none()) {
            return Err(ENDED);
        }
        for &session in import.sessions.iter().rev() {
            let table = self.state.session_table();
            let cause = if self.passports.get(session).is_some_and(|it| import.revoked.contains(&it.key.user())) {
                "it is revoked"
            } else if import.overweight.contains(&session) || table.outcome_weight() > MAX_OUTCOMES {
                "the limit of outcomes is reached"
            } else if table.clients() > MAX_SESSIONS {
                "the limit of sessions is reached"
            } else {
                continue;
            };
            let failure = error::connection_forced(format!("the session cannot move with its virtual host: {cause}"));
            self.evict_session(session, failure, out);
        }
        let is_ownerless = |id: &QueueId| {
            self.state.queue(*id).is_some_and(|it| it.spec.exclusive) && !self.connections.has_owner(*id)
        };
        let ownerless: BTreeSet<_> = self.state.vhost(vhost).queue_ids().filter(is_ownerless).collect();
        ownerless.into_iter().for_each(|id| self.delete_queue(id, out));
        Ok(())
    }

    fn begin_arrival(
        &mut self,
        passport: Passport,
        timeout_ms: u32,
        generation: u64,
        out: &mut Outputs,
    ) -> Result<SessionId, Fault> {
        let Passport { vhost, key, provenance, .. } = passport;
        if let Some((stale, _)) = self.state.session_table().find_in(key.stored_range(vhost)) {
            // Those whose virtual host is known were ended with the earlier copy.
            if self.sessions.connection_of(stale).is_some() || self.vhost_of(stale).is_some() {
                return Err("a session that is here already");
            }
            self.end_session(stale, out);
        }
        let open = SessionChange::Open { key: key.stored(vhost, provenance), timeout_ms, generation };
        let session = SessionId(self.state.write(Record::Session(open), out));
        self.passports.issue(session, passport);
        self.note_absent(session);
        Ok(session)
    }

    fn continue_arrival(
        &mut self,
        session: SessionId,
        import: &mut Import,
        record: Record,
        requeues: u64,
        out: &mut Outputs,
    ) -> Result<(), Fault> {
        let stored = self.state.session_table().get(session).ok_or(ENDED)?;
        match record {
            Record::Session(SessionChange::Use { queue, .. }) if stored.queues.len() < MAX_SESSION_QUEUES => {
                let queue = self.imported_queue(import, queue)?.id;
                self.state.write(Record::Session(SessionChange::Use { session, queue }), out);
            }
            Record::Session(SessionChange::Stamp(Stamp { sequence, outcomes, .. })) if sequence < MAX_NUMBER => {
                let sequence = if is_broken(Variant::CarryWithoutStamp) { 0 } else { sequence };
                self.add_outcomes(session, import, sequence, outcomes, out);
            }
            Record::Requeue { queue: source, messages }
                if import.relocated.len() + messages.len() <= Relocation::MAX_DELIVERIES =>
            {
                let requeues = u32::try_from(requeues).map_err(|_| "a requeue count beyond the limit")?;
                let ImportedQueue { id, messages: indexes } = self.imported_queue(import, source)?;
                let relocate = |index: Index| {
                    let (queue, own) = (*id, *indexes.get(&index)?);
                    let count = self.state.queue(queue)?.entry(own)?.delivery_count;
                    Some((
                        DeliveryId { queue: source, index, requeues },
                        DeliveryId { queue, index: own, requeues: count },
                    ))
                };
                let relocated: Option<Vec<_>> = messages.into_iter().map(relocate).collect();
                import.relocated.extend(relocated.ok_or("a session's delivery without its message")?);
            }
            Record::Session(SessionChange::Barrier) => {
                let (sequence, mut relocated) = (stored.sequence, std::mem::take(&mut import.relocated));
                relocated.sort_unstable_by_key(|(from, _)| (from.queue, from.index));
                let relocation = Relocation::encode(&relocated, session.0.0, stored.generation);
                self.add_outcomes(session, import, sequence, relocation, out);
                self.passports
                    .set_deliveries(session, Some(relocated.iter().map(|(_, to)| (to.queue, to.index)).collect()));
                if !is_broken(Variant::ArriveWithoutHold) {
                    self.hold_queues(session);
                }
                self.own_exclusive_queues(session, NOBODY);
                import.arriving = None;
            }
            _ => return Err("a record that does not fit its session"),
        }
        Ok(())
    }

    fn add_outcomes(
        &mut self,
        session: SessionId,
        import: &mut Import,
        sequence: u64,
        outcomes: Vec<Outcome>,
        out: &mut Outputs,
    ) {
        let kept = self.state.session_table().get(session).map_or(0, |stored| stored.outcome_weight);
        if kept + outcomes.iter().map(weight).sum::<usize>() > MAX_SESSION_OUTCOMES {
            import.overweight.insert(session);
        } else {
            let stamp = Stamp { session, sequence, commands: 0, received: 0, outcomes };
            self.state.write(Record::Session(SessionChange::Stamp(stamp)), out);
        }
    }

    /// The end of a session deletes its exclusive queues, also during an import.
    fn imported_queue<'a>(&self, import: &'a Import, source: QueueId) -> Result<&'a ImportedQueue, Fault> {
        let queue = import.queues.get(&source).filter(|queue| self.state.queue(queue.id).is_some());
        queue.ok_or("a session's record for an unknown queue")
    }
}
