//! A set whose replicas are reduced to one log, so that it can return to any earlier point. Its core is the real one.

use std::collections::VecDeque;

use rand::Rng;
use rand::rngs::StdRng;
use understudy_core::{AdminCommand, Core, Outputs};
use understudy_group::{GroupState, Tenure};
use understudy_node::{AdminOutcomes, AdminReply};
use understudy_record::{Epoch, Index, LogId, Record};

use crate::group::SETS;
use crate::group::tasks::Cluster;

/// How a set loses committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// From any point of any log that it has had since it joined a group.
    Restore,
    /// It keeps its log ID.
    ForcedElection,
    Wipe,
}

struct Batch {
    commands: VecDeque<AdminCommand>,
    outcomes: AdminOutcomes,
    reply: AdminReply<AdminOutcomes>,
}

pub(super) struct Set {
    /// `None` while there is no primary.
    core: Option<Core>,
    /// The core's group state, as text and parsed.
    state: Option<(String, GroupState)>,
    starts_at: u64,
    log: Log,
    committed: usize,
    /// The committed records of the logs that it has lost.
    former: Vec<Log>,
    running: VecDeque<Batch>,
    /// Each waits for the commit of a record.
    finished: VecDeque<(usize, Batch)>,
}

#[derive(Clone)]
struct Log {
    id: LogId,
    epoch: u64,
    continuous_since: u64,
    records: Vec<Record>,
}

impl Set {
    pub(super) fn new(rng: &mut StdRng) -> Self {
        let (former, running, finished) = Default::default();
        Self { core: None, state: None, starts_at: 0, log: Log::new(rng), committed: 0, former, running, finished }
    }

    pub(super) fn core(&self) -> Option<&Core> {
        self.core.as_ref()
    }

    /// The state at the last committed record, which no failover undoes.
    pub(super) fn committed_core(&self) -> Result<Core, String> {
        replay(&self.log.records[..self.committed])
    }

    pub(super) fn tenure(&self, number: usize) -> Tenure {
        Tenure::new(SETS[number], Epoch(self.log.epoch), self.log.id, Epoch(self.log.continuous_since))
    }

    /// The group state of the primary.
    pub(super) fn state(&self) -> Option<&GroupState> {
        self.core.as_ref().and(self.state.as_ref()).map(|(_, state)| state)
    }

    /// Identifies the primary and the position of its log.
    pub(super) fn position(&self) -> (u64, usize) {
        (self.key(), self.log.records.len())
    }

    /// Whether that primary has committed the position. `None` if it has ended.
    pub(super) fn has_committed(&self, (key, length): (u64, usize)) -> Option<bool> {
        (self.core.is_some() && self.key() == key).then_some(self.committed >= length)
    }

    /// Calls the primary's core, and logs what it writes.
    pub(super) fn on_core<T>(&mut self, act: impl FnOnce(&mut Core, &mut Outputs) -> T) -> Option<T> {
        let mut out = Outputs::default();
        let core = self.core.as_mut()?;
        let value = act(core, &mut out);
        if core.group() != self.state.as_ref().map(|(text, _)| text.as_str()) {
            self.state = core.group().and_then(|text| Some((text.to_owned(), GroupState::parse(text).ok()?)));
        }
        self.log.records.extend(out.records.into_iter().map(|(_, record)| record));
        Some(value)
    }

    /// Runs some of the waiting commands, and commits some of the records.
    pub(super) fn step(&mut self, tick: u64, rng: &mut StdRng) -> Result<(), String> {
        if self.core.is_none() && tick >= self.starts_at {
            self.core = Some(replay(&self.log.records)?);
            self.on_core(Core::promote);
        }
        for _ in 0..rng.random_range(4..40) {
            let Some(mut batch) = self.running.pop_front() else { break };
            let command = batch.commands.pop_front();
            batch.outcomes.extend(command.and_then(|command| self.on_core(|core, out| core.administer(command, out))));
            match batch.commands.is_empty() {
                true => self.finished.push_back((self.log.records.len(), batch)),
                false => self.running.push_front(batch),
            }
        }
        let length = self.log.records.len();
        if self.core.is_some() {
            self.committed = if rng.random_bool(0.6) { length } else { rng.random_range(self.committed..=length) };
            let committed = Index(self.committed as u64);
            self.on_core(|core, out| core.handle_committed(committed, committed, out));
        }
        while let Some((_, batch)) = self.finished.pop_front_if(|(gate, _)| *gate <= self.committed) {
            _ = batch.reply.send(Ok(batch.outcomes));
        }
        Ok(())
    }

    pub(super) fn has_uncommitted(&self) -> bool {
        self.committed < self.log.records.len()
    }

    /// The next primary starts at this tick, with some of the uncommitted records.
    pub(super) fn fail_over(&mut self, starts_at: u64, rng: &mut StdRng) {
        self.log.records.truncate(rng.random_range(self.committed..=self.log.records.len()));
        self.log.epoch += 1;
        (self.core, self.starts_at) = (None, starts_at);
        self.running.clear();
        self.finished.clear();
    }

    pub(super) fn lose(&mut self, loss: Loss, starts_at: u64, rng: &mut StdRng) {
        self.log.records.truncate(self.committed);
        self.former.push(self.log.clone());
        let from = if loss == Loss::Restore { rng.random_range(0..self.former.len()) } else { self.former.len() - 1 };
        let mut log = self.former[from].clone();
        // A cluster without a group state joins with its data, which is not a recovery.
        let stores_group = |record: &Record| matches!(record, Record::Admin(understudy_record::Admin::Group { .. }));
        let is_leave = |record: &Record| matches!(record, Record::Admin(understudy_record::Admin::Group { state }) if state.is_empty());
        let after_leave = log.records.iter().rposition(is_leave).map_or(0, |at| at + 1);
        match log.records[after_leave..].iter().position(stores_group).filter(|_| loss != Loss::Wipe) {
            Some(joined) => {
                let (first, length) = (after_leave + joined + 1, log.records.len());
                let recent = first.max(length.saturating_sub(12));
                let earliest = if rng.random_bool(0.3) { recent } else { first };
                log.records.truncate(rng.random_range(earliest..=length));
                log.continuous_since = log.epoch + 1;
                log.id = if loss == Loss::Restore { LogId(rng.random()) } else { log.id };
            }
            None => log = Log::new(rng),
        }
        (self.committed, self.log) = (log.records.len(), log);
        self.fail_over(starts_at, rng);
    }

    fn key(&self) -> u64 {
        (self.former.len() as u64) << 32 | self.log.epoch
    }
}

impl Log {
    fn new(rng: &mut StdRng) -> Self {
        Self { id: LogId(rng.random()), epoch: 1, continuous_since: 1, records: Vec::new() }
    }
}

impl Cluster for Set {
    fn serving(&self, set: usize) -> Option<((u64, u64), &Core, Tenure)> {
        Some(((0, self.key()), self.core()?, self.tenure(set)))
    }

    fn administer(&mut self, commands: Vec<AdminCommand>, reply: AdminReply<AdminOutcomes>) {
        if self.core.is_some() {
            self.running.push_back(Batch { commands: commands.into(), outcomes: Vec::new(), reply });
        }
    }
}

fn replay(records: &[Record]) -> Result<Core, String> {
    let mut core = Core::new(0);
    for (index, record) in (1..).zip(records) {
        core.apply(Index(index), record).map_err(|error| format!("record {index} cannot be applied: {error}"))?;
    }
    Ok(core)
}
