//! The guarantees hold only for live sessions and connections, and a client learns late that its own has ended. So an
//! observation counts as a violation once each worker in it gets a confirm for a message that it has published afterwards.

use std::collections::BTreeMap;

use crate::ledger::MessageId;

/// One life of a worker: a session, or a connection without one.
pub(super) type Life = u64;

#[derive(Default)]
pub(super) struct Witnesses {
    /// By worker.
    lives: BTreeMap<u8, Life>,
    has_lost_any: bool,
    suspicions: Vec<Suspicion>,
}

struct Suspicion {
    unproven: Vec<Life>,
    /// The first message that was published after it.
    since: MessageId,
    violation: String,
}

impl Witnesses {
    /// Ends the worker's previous life.
    pub(super) fn begin(&mut self, worker: u8, life: Life) {
        if let Some(ended) = self.lives.insert(worker, life) {
            self.has_lost_any = true;
            self.suspicions.retain(|it| !it.unproven.contains(&ended));
        }
    }

    pub(super) fn may_live(&self, life: Life) -> bool {
        self.lives.values().any(|it| *it == life)
    }

    /// It is a violation if these are alive.
    pub(super) fn suspect(&mut self, lives: &[Life], since: MessageId, violation: String) {
        if lives.iter().all(|life| self.may_live(*life)) {
            self.suspicions.push(Suspicion { unproven: lives.to_vec(), since, violation });
        }
    }

    /// It is a violation if no life has ever ended.
    pub(super) fn suspect_all(&mut self, since: MessageId, violation: String) {
        if !self.has_lost_any {
            self.suspect(&Vec::from_iter(self.lives.values().copied()), since, violation);
        }
    }

    /// Whether it has to publish another message after this one.
    pub(super) fn need_proof(&self, life: Life, published: MessageId) -> bool {
        self.suspicions.iter().any(|it| it.since > published && it.unproven.contains(&life))
    }

    pub(super) fn note_confirm(&mut self, life: Life, message: MessageId) -> Result<(), String> {
        for suspicion in self.suspicions.iter_mut().filter(|it| it.since <= message) {
            suspicion.unproven.retain(|it| *it != life);
            if suspicion.unproven.is_empty() {
                return Err(suspicion.violation.clone());
            }
        }
        Ok(())
    }

    pub(super) fn awaited(&self) -> Option<String> {
        self.suspicions.first().map(|it| format!("it is open whether this is a violation: {}", it.violation))
    }
}
