//! Clients that own exclusive queues in the spread virtual host, and the checks of rule 15: every set has such a queue while its owner
//! is connected, and none has it in the end.

use std::cell::Cell;
use std::rc::Rc;

use rand::Rng;
use understudy_core::{ChannelId, Command, ConnectionId, ConnectionInfo, Core, SpreadStep};
use understudy_record::VhostRole;

use super::facts::{has_queue, role};
use super::{Recovery, SPREAD};
use crate::group::broker::Call;
use crate::group::{SETS, name, short};
use crate::report::Situation;

const CHANNEL: ChannelId = ChannelId(1);

const PREFIX: &str = "exclusive-";

pub(super) struct Owner {
    set: usize,
    connection: ConnectionId,
    queue: String,
    is_answered: Rc<Cell<bool>>,
    /// Those of each set when it connected.
    losses: Vec<u32>,
}

impl Recovery {
    pub(super) fn act_as_owner(&mut self) {
        if !self.owners.is_empty() && self.rng.random_bool(0.01) {
            self.close_oldest_owner();
        }
        let set = self.rng.random_range(0..self.sets.len());
        if !self.admits_clients(set) || !self.rng.random_bool(0.015) {
            return;
        }
        let (tick, random) = (self.tasks.tick(), self.rng.random());
        let (connection, queue) = (ConnectionId(tick), format!("{PREFIX}{tick}"));
        let step = self.sets[set].on_core(|core, out| {
            core.connection_opened(connection, ConnectionInfo { vhost: name(SPREAD), ..Default::default() }).ok()?;
            core.handle(connection, CHANNEL, Command::ChannelOpen, out);
            core.spread_step((connection, CHANNEL), &declare_exclusive(&queue), random)
        });
        let is_answered = Rc::new(Cell::new(false));
        self.owners.push(Owner {
            set,
            connection,
            queue,
            is_answered: is_answered.clone(),
            losses: self.losses.clone(),
        });
        if let Some(Some(SpreadStep::AddTemporary(command))) = step {
            let call = Call::Declare(SPREAD, vec![command]);
            self.tasks.spawn(set, async move |broker| is_answered.set(broker.call(0, call).await.is_ok()));
        }
    }

    /// Returns whether there was one.
    pub(super) fn close_oldest_owner(&mut self) -> bool {
        let Some(Owner { set, connection, is_answered, .. }) = (!self.owners.is_empty()).then(|| self.owners.remove(0))
        else {
            return false;
        };
        if is_answered.get() {
            self.situations.note(Situation::ExclusiveEnded);
        }
        self.sets[set].on_core(|core, out| core.connection_closed(connection, out));
        true
    }

    /// `members` are the sets that admit clients now.
    pub(super) fn check_owners(&self, members: &[(usize, &Core)]) -> Result<(), String> {
        for Owner { set, connection, queue, is_answered, losses } in &self.owners {
            let is_connected = self.sets[*set].core().is_some_and(|core| core.has_channel(*connection, CHANNEL));
            if !(is_answered.get() && is_connected && *losses == self.losses) || self.facts.is_forgotten(SPREAD) {
                continue;
            }
            let lacks_it =
                |core: &Core| role(core, SPREAD) == Some(&VhostRole::Spread) && !has_queue(core, SPREAD, queue);
            if let Some((other, _)) = members.iter().find(|(_, core)| lacks_it(core)) {
                return Err(format!("{} lacks '{queue}', whose owner is connected to {}", SETS[*other], SETS[*set]));
            }
        }
        Ok(())
    }
}

/// A set that has left the group and joined again may own the virtual host. Its former fragments are ordinary queues.
pub(super) fn has_exclusive_queue(core: &Core) -> bool {
    let mut names = core.queue_ids(Some(&name(SPREAD))).into_iter().filter_map(|id| core.fragment_name(id));
    core.is_spread(&name(SPREAD)) && names.any(|(_, name)| name.as_bytes().starts_with(PREFIX.as_bytes()))
}

fn declare_exclusive(queue: &str) -> Command {
    Command::QueueDeclare {
        name: short(queue),
        passive: false,
        durable: false,
        exclusive: true,
        auto_delete: false,
        no_wait: false,
        arguments: bytes::Bytes::new(),
    }
}
