//! Logs what a session's commands have done, so that none is repeated after a resume. These do nothing for other connections,
//! or for links, which log receipts instead.

use std::time::Duration;

use understudy_protocol::ChannelId;
use understudy_record::{Outcome, OutcomeKind, SessionId, SessionKey, ShortStr, Stamp};

use crate::command::ConnectionId;
use crate::effect::{AmqpError, Outputs, SessionEffect};
use crate::primary::Primary;
use crate::primary::connections::origin::Origin;

/// Received outcomes that an idle session keeps. All sessions together then stay within the limit for the cluster.
const MAX_RECEIVED_OUTCOMES: u64 = 4;

/// Between a busy session's markers. Each costs a record and two frames.
const MARKER_INTERVAL: Duration = Duration::from_secs(1);

impl Primary {
    /// Stamps the current command before its next record. Returns whether it belongs to a session.
    pub(in crate::primary) fn arm_stamp(&mut self, origin: Origin, kinds: impl FnOnce() -> Vec<OutcomeKind>) -> bool {
        self.arm_stamp_at(origin, 1, kinds)
    }

    /// Stamps a publish that its queues accept, or logs its receipt.
    #[inline]
    pub(in crate::primary) fn arm_publish_stamp(&mut self, origin: Origin) {
        match origin.connection.rules().uses_receipts {
            true => self.arm_receipt(origin),
            false => self.arm_stamp(origin, Vec::new),
        };
    }

    /// Logs the error of a session's channel, which the client then closes. Returns whether it belongs to a session.
    pub(in crate::primary) fn log_failure(&mut self, origin: Origin, error: &AmqpError, out: &mut Outputs) -> bool {
        let failed = || {
            let cause = error.text.strip_prefix(error.code.name()).and_then(|rest| rest.strip_prefix(" - "));
            let text: ShortStr = error.code.text(cause.unwrap_or(&error.text));
            vec![OutcomeKind::Failed { code: error.code.number(), class: error.class, method: error.method, text }]
        };
        let is_session = self.arm_stamp_at(origin, 0, failed);
        self.state.write_armed_stamp(out);
        self.announce_outcomes(origin.connection);
        is_session
    }

    /// The key under which an attached session was opened. A move does not change it.
    pub(in crate::primary) fn native_key_of(&self, session: SessionId) -> Option<SessionKey> {
        Some(self.connections.get(self.sessions.connection_of(session)?)?.attachment.as_ref()?.native_key)
    }

    /// Sends the session's new outcomes once they are committed.
    pub(in crate::primary) fn announce_outcomes(&mut self, id: ConnectionId) {
        let Some(attachment) = self.connections.attachment_mut(id) else { return };
        let Some(stored) = self.state.session_table().get(attachment.session) else { return };
        for (number, outcome) in stored.outcomes_after(attachment.announced) {
            (attachment.announced, attachment.gate) = (number, self.state.last_index());
            self.sessions.notify_after(
                attachment.gate,
                id,
                SessionEffect::Outcome { number: number + attachment.outcome_base, outcome: Box::new(outcome.clone()) },
            );
        }
    }

    /// Outcomes that the client has received are dropped with the session's next stamp. This writes one if there are many.
    pub(in crate::primary) fn trim_outcomes(&mut self, origin: Origin, out: &mut Outputs) {
        let Some(attachment) = self.connections.attachment_mut(origin.connection) else { return };
        let stored = self.state.session_table().get(attachment.session);
        if stored.is_some_and(|stored| attachment.received >= stored.received + MAX_RECEIVED_OUTCOMES) {
            self.arm_stamp_at(origin, 0, Vec::new);
            self.state.write_armed_stamp(out);
        }
    }

    /// Lets the client recognise a log that has been rolled back, as by a restore from a copy of the volumes. Call it before
    /// reporting progress.
    ///
    /// Every publish is stamped by then, so the client refuses an `attach-ok` below its last committed one. Other commands are
    /// covered by *markers*: outcomes on channel 0, which the client counts and a resume must find in the log.
    pub(in crate::primary) fn mark_progress(&mut self, id: ConnectionId, out: &mut Outputs) {
        let Some(attachment) = self.connections.attachment_mut(id) else { return };
        let needs_marker = std::mem::take(&mut attachment.has_commands) && attachment.marker_due <= self.cx.time.steady;
        if needs_marker {
            attachment.marker_due = self.cx.time.steady + MARKER_INTERVAL;
        }
        if std::mem::take(&mut attachment.has_unstamped_publish) || needs_marker {
            let marker = || Vec::from_iter(needs_marker.then_some(OutcomeKind::Applied { count: 0 }));
            self.arm_stamp_at(Origin { connection: id, channel: ChannelId::CONNECTION }, 0, marker);
            self.state.write_armed_stamp(out);
            self.announce_outcomes(id);
        }
    }

    /// `ahead` is 1 for the current command, and 0 for the last one that was completed.
    fn arm_stamp_at(&mut self, origin: Origin, ahead: u64, kinds: impl FnOnce() -> Vec<OutcomeKind>) -> bool {
        if self.state.session_table().len() == 0 || origin.connection.rules().uses_receipts {
            return false;
        }
        let Some(attachment) = self.connections.attachment_mut(origin.connection) else { return false };
        let Some(sequence) = attachment.sequence.map(|last| last + ahead) else { return false };
        let channel = origin.channel.0;
        let outcomes: Vec<_> = kinds().into_iter().map(|kind| Outcome { sequence, channel, kind }).collect();
        attachment.has_outcomes |= !outcomes.is_empty();
        self.state.arm_stamp(Stamp {
            session: attachment.session,
            sequence,
            commands: 1,
            received: attachment.received,
            outcomes,
        });
        true
    }
}
