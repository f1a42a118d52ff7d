//! The checks of the sessions in the `group` scenario. A client learns late that its session has ended, so what only an ended
//! session excuses is checked at rest.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct SessionLedger {
    sessions: usize,
    connections: u64,
    ended: BTreeSet<usize>,
    /// A message's ID is its position.
    messages: Vec<Published>,
    /// Sessions whose message was delivered again, with one such message.
    overtaken: BTreeMap<usize, usize>,
    /// The newest message from each session's exclusive queue. In the shared queue, a delivery that was lost with its link can
    /// reach another consumer late.
    newest: BTreeMap<usize, usize>,
    first_flagged: Option<usize>,
}

struct Published {
    by: usize,
    /// It goes to its publisher's exclusive queue.
    is_private: bool,
    receiver: Option<usize>,
}

impl SessionLedger {
    pub(super) fn next_session(&mut self) -> usize {
        self.sessions += 1;
        self.sessions
    }

    pub(super) fn next_connection(&mut self) -> u64 {
        self.connections += 1;
        self.connections
    }

    pub(super) fn note_ended(&mut self, session: usize) {
        self.ended.insert(session);
    }

    pub(super) fn note_published(&mut self, by: usize, is_private: bool) -> usize {
        self.messages.push(Published { by, is_private, receiver: None });
        self.messages.len() - 1
    }

    pub(super) fn note_received(&mut self, session: usize, id: usize, redelivered: bool) -> Result<(), String> {
        let message = self.messages.get_mut(id).ok_or(format!("no session has published message {id}"))?;
        if let Some(earlier) = message.receiver.replace(session) {
            if !redelivered {
                return Err(format!("a session's message {id} is delivered again without the flag"));
            }
            self.overtaken.insert(earlier, id);
        }
        if redelivered {
            self.first_flagged.get_or_insert(id);
            return Ok(());
        }
        match message.is_private.then(|| self.newest.insert(session, id)).flatten() {
            Some(newer) if newer > id => Err(format!("a session's message {id} arrives after its message {newer}")),
            _ => Ok(()),
        }
    }

    pub(super) fn check_at_rest(&self) -> Result<(), String> {
        if let Some((session, id)) = self.overtaken.iter().find(|(session, _)| !self.ended.contains(session)) {
            return Err(format!(
                "message {id} was delivered again although session {session} had it and has not ended"
            ));
        }
        if let Some(id) = self.first_flagged.filter(|_| self.ended.is_empty()) {
            return Err(format!("message {id} is flagged although every session has resumed"));
        }
        let mut with_gap = BTreeMap::new();
        for (id, Published { by, is_private, receiver }) in self.messages.iter().enumerate() {
            match (receiver, with_gap.get(by)) {
                (None, _) if !self.ended.contains(by) => {
                    return Err(format!("message {id} is lost although session {by} has not ended"));
                }
                _ if *is_private => {}
                (None, _) => _ = with_gap.insert(by, id),
                (Some(_), Some(lost)) => {
                    return Err(format!("message {lost} is lost, but not message {id} of its session"));
                }
                (Some(_), None) => {}
            }
        }
        Ok(())
    }
}
