//! The `transient` scenario: messages that are not replicated, and messages that are confirmed from memory.
//!
//! Either kind may be lost after its confirm, but only for these reasons:
//!
//! | Message | May be lost if |
//! | --- | --- |
//! | unreplicated | another store has been the primary since it was published |
//! | confirmed from memory | a store that lost it in a restart has become the primary without it, or a deleted Lease was recovered before its commit |
//!
//! `witness` tracks these events, and checks at every confirm and Lease update that the members hold all other messages.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use understudy_node::TransientOptions;
use understudy_protocol::Properties;
use understudy_record::{Epoch, Record, ShortStr};

use crate::bodies::Label;
use crate::ledger::MessageId;
use crate::report::Situation;
use crate::world::World;

#[derive(Clone, Copy, Debug)]
pub(crate) struct TransientPlan {
    options: TransientOptions,
    /// Every third process does not confirm from memory and acknowledges only after its sync, like the last release.
    is_mixed: bool,
}

/// How a message is published.
#[derive(Clone, Copy, Debug)]
struct Mode {
    is_transient: bool,
    /// The header `x-understudy-replicate`.
    replicate: Option<bool>,
}

#[derive(Debug, Default)]
pub(crate) struct Transients {
    /// Other messages are persistent and have no header.
    modes: BTreeMap<MessageId, Mode>,
    /// The messages that were withheld from the backups, with their primary's epoch.
    unreplicated: BTreeMap<MessageId, Epoch>,
}

impl TransientPlan {
    pub(crate) fn of(rng: &mut StdRng, replicated_only: bool) -> Self {
        let confirm_from_memory = rng.random_bool(0.8) && !replicated_only;
        let options = TransientOptions { unreplicated: rng.random_bool(0.4), confirm_from_memory };
        Self { options, is_mixed: rng.random_bool(0.3) }
    }

    pub(crate) fn options_of(self, process: u64) -> TransientOptions {
        let is_old = self.is_mixed && process.is_multiple_of(3);
        TransientOptions { confirm_from_memory: self.options.confirm_from_memory && !is_old, ..self.options }
    }
}

impl World {
    /// Gives a message its delivery mode and header, the same at each attempt. Other scenarios keep `properties`.
    pub(crate) fn choose_mode(&mut self, id: MessageId, properties: Bytes) -> Bytes {
        if self.plan.transient.is_none() {
            return properties;
        }
        let mode = *self.transients.modes.entry(id).or_insert_with(|| Mode {
            is_transient: self.rng.random_bool(0.7),
            replicate: [None, None, None, Some(false), Some(true)].choose(&mut self.rng).copied().flatten(),
        });
        let mut properties = Properties::from_raw(properties).decode();
        properties.delivery_mode = Some(if mode.is_transient { 1 } else { 2 });
        if let Some(replicate) = mode.replicate {
            properties
                .headers
                .get_or_insert_default()
                .insert(ShortStr::from_static("x-understudy-replicate"), replicate);
        }
        properties.encode().as_bytes().clone()
    }

    /// Whether that process may confirm the message from memory.
    pub(crate) fn may_confirm_from_memory(&self, id: MessageId, process: u64) -> bool {
        self.plan.transient.is_some_and(|plan| plan.options_of(process).confirm_from_memory)
            && self.transients.modes.get(&id).is_some_and(|mode| mode.is_transient)
    }

    /// # Errors
    /// If the primary of `epoch` withholds a message that has to be replicated.
    pub(crate) fn check_withheld(&mut self, epoch: Epoch, record: &Record) -> Result<(), String> {
        let Some(plan) = self.plan.transient else { return Ok(()) };
        let (Record::PublishHere { message, .. } | Record::StagedHere { message, .. }) = record else { return Ok(()) };
        let id = Label::of(&message.body).ok_or("a withheld body has no label")?.id;
        let is_allowed = self.transients.modes.get(&id).is_some_and(|mode| match mode.replicate {
            Some(replicate) => !replicate,
            None => mode.is_transient && plan.options.unreplicated,
        });
        if !is_allowed || matches!(record, Record::StagedHere { .. }) {
            return Err(format!("message {id} has to be replicated, and is withheld from the backups"));
        }
        self.transients.unreplicated.insert(id, epoch);
        self.counts.situations.note(Situation::Withheld);
        Ok(())
    }

    /// Call it once all replicas have applied the whole log.
    ///
    /// # Errors
    /// If a former primary still has unreplicated messages, which it would deliver in its next term.
    pub(crate) fn check_unreplicated_dropped(&self) -> Result<(), String> {
        let holder = self.api.lease().and_then(|lease| lease.holder());
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let mut backups =
            processes.filter(|process| self.plan.transient.is_some() && Some(&process.identity) != holder);
        match backups.find(|backup| backup.node.core().own_text() != backup.node.core().replicated_text()) {
            Some(backup) => Err(format!("{} is a backup and has unreplicated messages", backup.identity)),
            None => Ok(()),
        }
    }

    /// Excuses the missing messages whose loss is allowed. Call it after the queues were drained.
    pub(crate) fn excuse_losses(&mut self) {
        for id in self.ledger.missing() {
            let situation = match self.transients.unreplicated.get(&id) {
                Some(epoch) if self.witness.has_other_store_written_since(*epoch) => Situation::UnreplicatedLost,
                _ if self.witness.is_abandoned(id) => Situation::MemoryConfirmLost,
                _ => continue,
            };
            self.counts.situations.note(situation);
            self.ledger.excuse(id);
        }
    }
}
