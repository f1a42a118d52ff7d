//! Releases the replies, confirms and closes that waited for a commit.

use understudy_record::Index;

use crate::effect::{CloseOutcome, EffectKind, Outputs};
use crate::primary::Primary;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::reply::{Answer, Reply};

impl Primary {
    pub(crate) fn handle_committed(&mut self, committed: Index, confirmable: Index, out: &mut Outputs) {
        let before = self.cx.committed;
        // Clients see a transaction whole or not at all.
        self.cx.advance_commit(self.transactions.round_down(committed), confirmable);
        self.consumers.handle_committed(before, self.cx.committed);
        self.continuations += u64::from(self.scan_gate > before);
        self.sessions.release(&self.cx, out);
        self.closes.emit_forced(self.cx.committed, out);
        self.load_committed(out);
        self.dead_letters.handle_committed(self.cx.committed);
        while let Some(origin) = self.connections.pop_committed(&self.cx) {
            self.release_replies(origin, out);
        }
        while let Some(origin) = self.connections.pop_confirmable(&self.cx) {
            self.release_replies(origin, out);
            self.connections.release_confirms(origin, &self.cx, out);
        }
        if self.cx.confirms_from_memory {
            self.handle_received(self.cx.confirmable, out);
        }
    }

    pub(crate) fn handle_received(&mut self, received: Index, out: &mut Outputs) {
        self.cx.received = self.cx.received.max(received);
        while let Some(origin) = self.connections.pop_received(&self.cx) {
            self.connections.release_confirms(origin, &self.cx, out);
        }
    }

    pub(crate) fn await_close(&mut self, origin: Origin) {
        self.closes.add(origin, self.dead_letters.gate_of(origin, &self.state), self.cx.time.steady);
    }

    pub(crate) fn poll_close(&mut self) -> Option<CloseOutcome> {
        self.closes.poll(&self.cx)
    }

    /// Sends a reply once `gate` is committed and the channel's earlier replies are out.
    pub(in crate::primary) fn reply_after(
        &mut self,
        gate: Index,
        origin: Origin,
        effect: EffectKind,
        out: &mut Outputs,
    ) {
        self.push_reply(origin, Reply::after(gate, Answer::Known(effect)), out);
    }

    pub(in crate::primary) fn push_reply(&mut self, origin: Origin, reply: Reply, out: &mut Outputs) {
        if self.connections.push_reply(origin, reply) {
            self.release_replies(origin, out);
        }
    }

    pub(super) fn release_replies(&mut self, origin: Origin, out: &mut Outputs) {
        while let Some((effect, start)) =
            self.connections.pop_reply(origin, &self.cx, || self.dead_letters.gate_of(origin, &self.state))
        {
            let answers_get = matches!(effect, EffectKind::BasicGetOk { .. } | EffectKind::BasicGetEmpty);
            origin.emit(effect, out);
            start.into_iter().for_each(|consumer| self.consumers.start(consumer));
            if answers_get {
                self.consumers.resume_after_gets(origin, &mut self.connections);
            }
        }
    }
}
