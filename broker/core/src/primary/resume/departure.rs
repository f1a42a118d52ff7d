//! Sessions at the source of a move. The pause takes their connections, so they are absent as after a change of primary. They
//! resume here if the attempt fails, and end when the copy is deleted.
//!
//! The last batch has these records for each session, and then a `Track` for each tracked queue:
//!
//! | Record | Contents |
//! | --- | --- |
//! | `Open` | The portable key. `index` and `expires_ms` are the provenance |
//! | `Use` | One for each queue |
//! | `Stamp` | The last command, and the outcomes that are still kept |
//! | `Requeue` | Messages that the session may claim. `expires_ms` is their requeue count |
//! | `Barrier` | Ends the session's records |

use std::collections::{BTreeMap, BTreeSet};

use understudy_protocol::Relocation;
use understudy_record::{Index, QueueId, Record, SessionChange, SessionId, Stamp, VhostId, VhostRole};

use crate::effect::Outputs;
use crate::error::{self, Failure};
use crate::primary::Primary;
use crate::primary::resume::lifetime::NOBODY;
use crate::primary::sessions::passports::Passport;
use crate::state::sessions::StoredSession;
use crate::transfer::{TransferItem, TransferRecord};

/// At most 72 KiB.
const OUTCOMES_PER_RECORD: usize = 256;

impl Primary {
    /// Whether a session that may belong to the virtual host could move only after its resume, and is expected to resume.
    pub(in crate::primary) fn awaits_sessions(&self, vhost: VhostId) -> bool {
        self.sessions.in_grace(&self.cx).any(|session| {
            match (self.passports.get(session), self.sessions.connection_of(session)) {
                (Some(passport), connection) => {
                    passport.vhost == vhost
                        && passport.deliveries.is_none()
                        && !connection.is_some_and(|id| self.has_started(id))
                }
                (None, Some(_)) => false,
                (None, None) => self.vhost_of(session).is_none_or(|own| own == vhost),
            }
        })
    }

    /// Closes the connections of the sessions that move, and ends those without a connection that do not. The caller closes the
    /// remaining connections.
    pub(in crate::primary) fn pause_sessions(&mut self, vhost: VhostId, failure: &Failure, out: &mut Outputs) {
        for session in self.state.session_table().ids() {
            let Some(id) = self.sessions.connection_of(session).filter(|_| self.may_leave(session, vhost)) else {
                continue;
            };
            self.hold_queues(session);
            self.withdraw_connection(session, id, failure.clone(), out);
            self.activity.connections_closed += 1;
            self.sessions.note_paused(session);
            self.own_exclusive_queues(session, NOBODY);
            self.passports.get_mut(session).into_iter().for_each(|passport| passport.paused_connection = Some(id));
        }
        for session in self.unconnected_sessions(vhost) {
            let cause = match self.passports.get(session).and_then(|passport| passport.deliveries.as_ref()) {
                None => "it has not resumed since the primary changed".to_owned(),
                Some(deliveries) if deliveries.len() > Relocation::MAX_DELIVERIES => {
                    format!("it has more than {} unsettled deliveries", Relocation::MAX_DELIVERIES)
                }
                Some(_) => continue,
            };
            let failure = error::connection_forced(format!("the session cannot move with its virtual host: {cause}"));
            self.evict_session(session, failure, out);
        }
    }

    /// The records of the paused sessions. They follow the delivery marks.
    pub(in crate::primary) fn export_sessions(&self, vhost: VhostId) -> Vec<TransferItem> {
        let (table, mut items, mut used) = (self.state.session_table(), Vec::new(), BTreeSet::<QueueId>::new());
        for session in self.unconnected_sessions(vhost) {
            if let Some((stored, passport)) = table.get(session).zip(self.passports.get(session)) {
                self.export_session(session, stored, passport, &mut items);
                used.extend(&stored.queues);
            }
        }
        for queue in used {
            let above = table.tracked_above(queue).map(|above| above.max(self.marks.flag_up_to()));
            items.extend(above.map(|_| Record::Session(SessionChange::Track { queue, above }).into()));
        }
        items
    }

    /// Ends the sessions of a copy that is about to be deleted.
    pub(in crate::primary) fn end_sessions_of_copy(&mut self, vhost: VhostId, out: &mut Outputs) {
        for session in self.unconnected_sessions(vhost) {
            self.passports.note_departed(session, self.cx.time.steady);
            self.end_session(session, out);
        }
    }

    /// Whether a move keeps the session from resuming here, so that its timeout must not run.
    pub(super) fn is_in_transit(&self, session: SessionId) -> bool {
        let vhost = self.vhost_of(session).and_then(|id| self.state.vhosts().get(id));
        vhost.is_some_and(|it| {
            it.is_staged() || self.transfers.is_paused(it.id) || matches!(it.role(), Some(VhostRole::Sealed { .. }))
        })
    }

    /// Whether a session with a connection belongs to the virtual host, and could resume elsewhere.
    fn may_leave(&self, session: SessionId, vhost: VhostId) -> bool {
        let connection = self.sessions.connection_of(session).and_then(|id| self.connections.get(id));
        let Some((connection, stored)) = connection.zip(self.state.session_table().get(session)) else { return false };
        connection.vhost == vhost
            && self.passports.get(session).is_some()
            && stored.timeout_ms > 0
            && !self.is_revoked(&connection.info, stored)
    }

    fn export_session(
        &self,
        session: SessionId,
        stored: &StoredSession,
        passport: &Passport,
        items: &mut Vec<TransferItem>,
    ) {
        let item =
            |index, expires_ms, record| TransferItem::Record(Box::new(TransferRecord { index, expires_ms, record }));
        let plain = |change| TransferItem::from(Record::Session(change));
        let StoredSession { timeout_ms, generation, sequence, received, .. } = *stored;
        let open = Record::Session(SessionChange::Open { key: passport.key.0, timeout_ms, generation });
        items.push(item(passport.provenance.origin.0, passport.provenance.outcome_base + received, open));
        items.extend(stored.queues.iter().map(|&queue| plain(SessionChange::Use { session, queue })));
        let mut outcomes = stored.outcomes.iter().cloned();
        for _ in 0..=stored.outcomes.len() / OUTCOMES_PER_RECORD {
            let outcomes = outcomes.by_ref().take(OUTCOMES_PER_RECORD).collect();
            items.push(plain(SessionChange::Stamp(Stamp { session, sequence, commands: 0, received: 0, outcomes })));
        }
        let mut deliveries = BTreeMap::<_, Vec<Index>>::new();
        for &(queue, index) in passport.deliveries.iter().flatten() {
            if let Some(entry) = self.state.queue(queue).and_then(|queue| queue.entry(index)) {
                deliveries.entry((queue, entry.delivery_count)).or_default().push(index);
            }
        }
        for ((queue, requeues), messages) in deliveries {
            items.push(item(Index(0), requeues.into(), Record::Requeue { queue, messages }));
        }
        items.push(plain(SessionChange::Barrier));
    }
}
