//! The checks of the `group` scenario, from what its clients see.

use std::collections::{BTreeMap, BTreeSet};

use super::SETS;

/// Where a connection was opened.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tenure {
    pub(super) set: usize,
    /// The virtual host's generation in that set at the time.
    pub(super) generation: u64,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The connection that published each message. A message's ID is its position, from 1.
    publishers: Vec<u64>,
    connections: u64,
    confirmed: BTreeSet<usize>,
    received: BTreeSet<usize>,
    /// The newest message that was received, by connection and queue.
    newest: BTreeMap<(u64, Vec<u8>), usize>,
    /// The newest tenure that has confirmed anything, and the last message that had been published by then.
    owner: (Tenure, usize),
}

impl Ledger {
    pub(super) fn next_connection(&mut self) -> u64 {
        self.connections += 1;
        self.connections
    }

    pub(super) fn note_published(&mut self, connection: u64) -> usize {
        self.publishers.push(connection);
        self.publishers.len()
    }

    /// At most one set confirms: once an owner has, no earlier one confirms a message that is published later.
    pub(super) fn note_confirmed(&mut self, id: usize, by: Tenure) -> Result<(), String> {
        self.confirmed.insert(id);
        let (owner, published) = self.owner;
        if by.generation > owner.generation {
            self.owner = (by, self.publishers.len());
        } else if by.set != owner.set && (id > published || by.generation == owner.generation) {
            return Err(format!(
                "two owners: {} confirmed message {id} in generation {}, after {} had confirmed in generation {}",
                SETS[by.set], by.generation, SETS[owner.set], owner.generation
            ));
        }
        Ok(())
    }

    /// `ordered_in`: the queue, if it keeps the order of publication.
    pub(super) fn note_received(
        &mut self,
        id: usize,
        redelivered: bool,
        ordered_in: Option<&[u8]>,
    ) -> Result<(), String> {
        let connection = *self.publishers.get(id.wrapping_sub(1)).ok_or(format!("message {id} was never published"))?;
        if !self.received.insert(id) {
            return if redelivered { Ok(()) } else { Err(format!("message {id} is delivered again without the flag")) };
        }
        match ordered_in.and_then(|queue| self.newest.insert((connection, queue.to_vec()), id)) {
            Some(newer) if newer > id => {
                Err(format!("message {id} arrives after message {newer} of the same publisher"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_nothing_lost(&self) -> Result<(), String> {
        let lost: Vec<_> = self.confirmed.difference(&self.received).collect();
        if lost.is_empty() { Ok(()) } else { Err(format!("the group has lost the confirmed messages {lost:?}")) }
    }
}
