//! The journal thread's work: it runs a batch of commands in order, syncs once and reports once. It has no thread or clock of
//! its own.

use std::sync::mpsc;

use understudy_core::SingleBodies;
use understudy_journal::{Finished, Flaw, Journal, JournalError, StandbyState};
use understudy_record::version::ClusterVersion;
use understudy_record::{Epoch, Frame, Index, LogId, Position, ProcessId};
use understudy_replication::Session;

use crate::{AdminReply, Installed, JournalEvent, Rebuild};

/// The most commands in one batch, so that a steady stream of them cannot delay the report indefinitely.
const BATCH_COMMANDS: usize = 1024;

/// The most bytes in one batch, so that the next sync starts soon even with a backlog.
const BATCH_BYTES: usize = 8 << 20;

/// The role that wrote something. Reports for an earlier role or session are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    Primary(Epoch),
    Backup(Session),
}

#[derive(Debug)]
pub enum JournalCommand {
    Append(Writer, Vec<Frame>),
    /// Report how far the log is durable.
    Barrier(Writer),
    PersistEpoch(Epoch),
    /// Store the cluster version, before any record that needs it is appended.
    PersistVersion(ClusterVersion),
    PersistLogId(LogId),
    Truncate(Index),
    BeginBase,
    CompleteBase(Session),
    Install(Box<Finished>),
    /// Mark the store as needing a full resync. The sender is dropped once the write has succeeded or failed.
    MarkFlawed(Flaw, mpsc::Sender<()>),
    /// The last command of a graceful stop. The sender is dropped once the write has succeeded or failed.
    MarkStopped(ProcessId, mpsc::Sender<()>),
    ClearStopped,
    /// The last command of a promoted standby. The reply is the end of its log.
    MarkPromoted(AdminReply<Option<Position>>),
    /// Read the whole log again.
    Rebuild {
        seed: u64,
        accept_differences: bool,
    },
}

/// Runs commands on the journal. After an error, nothing more may be written, synced or reported.
pub struct JournalWorker {
    journal: Journal,
    bodies: SingleBodies,
}

/// What to report once a batch is durable.
#[derive(Default)]
struct Reports {
    durable: Option<Writer>,
    completed: Option<Session>,
}

impl JournalWorker {
    pub fn new(journal: Journal) -> Self {
        Self { journal, bodies: SingleBodies::default() }
    }

    /// See [`Journal::release_previous`].
    ///
    /// # Errors
    /// As [`Self::batch`].
    pub fn release_old_log(&mut self) -> Result<(), String> {
        self.journal.release_previous().map_err(|error| explain(&error))
    }

    /// Runs `first` and further waiting commands, up to the limits of a batch, and syncs once. `done` receives the bytes of
    /// frames that have left the queue.
    ///
    /// # Errors
    /// If the journal failed. The text is for the log, and the process must exit.
    pub fn batch(
        &mut self,
        first: JournalCommand,
        mut next: impl FnMut() -> Option<JournalCommand>,
        mut done: impl FnMut(usize),
        report: &mut dyn FnMut(JournalEvent),
    ) -> Result<(), String> {
        let mut reports = Reports::default();
        let mut bytes = self.carry_out(first, &mut reports, &mut done, report)?;
        for _ in 1..BATCH_COMMANDS {
            if bytes >= BATCH_BYTES {
                break;
            }
            let Some(order) = next() else { break };
            bytes += self.carry_out(order, &mut reports, &mut done, report)?;
        }
        if let Some(writer) = reports.durable {
            let synced = self.journal.sync_and_report(|durable| report(JournalEvent::Durable(writer, durable.index)));
            synced.map_err(|error| explain(&error))?;
        }
        if let Some(session) = reports.completed {
            report(JournalEvent::BaseCompleted(session));
        }
        Ok(())
    }

    /// Returns the bytes written.
    fn carry_out(
        &mut self,
        order: JournalCommand,
        reports: &mut Reports,
        unqueued: &mut impl FnMut(usize),
        report: &mut dyn FnMut(JournalEvent),
    ) -> Result<usize, String> {
        let mut bytes = 0;
        let done = match order {
            JournalCommand::Append(writer, frames) => {
                bytes = frames.iter().map(Frame::len).sum();
                reports.durable = Some(writer);
                let done = self.journal.append(&self.bodies.reduce(frames));
                unqueued(bytes);
                done
            }
            JournalCommand::Barrier(writer) => {
                reports.durable = Some(writer);
                Ok(())
            }
            JournalCommand::PersistEpoch(epoch) => self.journal.persist_epoch(epoch),
            JournalCommand::PersistVersion(version) => self.journal.persist_version(version),
            JournalCommand::PersistLogId(log_id) => self.journal.persist_log_id(log_id),
            JournalCommand::Truncate(after) => self.journal.truncate_after(after),
            JournalCommand::BeginBase => self.abandon_snapshot().and_then(|()| self.journal.begin_base()),
            JournalCommand::CompleteBase(session) => {
                reports.completed = Some(session);
                self.journal.complete_base().map(|_| ())
            }
            JournalCommand::Install(finished) => self.journal.install(&finished).map(|obsolete| {
                let outcome = obsolete.map(|obsolete| (self.journal.first(), obsolete));
                report(JournalEvent::Installed(Box::new(Installed { finished, outcome })));
            }),
            JournalCommand::MarkFlawed(flaw, _noted) => self.journal.mark_flawed(flaw),
            JournalCommand::MarkStopped(process, _noted) => {
                self.abandon_snapshot().and_then(|()| self.journal.mark_stopped(process))
            }
            JournalCommand::MarkPromoted(reply) => self
                .abandon_snapshot()
                .and_then(|()| self.journal.persist_standby_state(Some(StandbyState::Promoted)))
                .map(|()| _ = reply.send(Ok(Some(self.journal.last())))),
            JournalCommand::ClearStopped => self.journal.clear_stopped(),
            JournalCommand::Rebuild { seed, accept_differences } => {
                *reports = Reports::default(); // they belong to earlier roles
                return self.rebuild(Rebuild::new(seed, accept_differences), report).map(|()| 0);
            }
        };
        done.map(|()| bytes).map_err(|error| explain(&error))
    }

    fn rebuild(&mut self, mut rebuild: Rebuild, report: &mut dyn FnMut(JournalEvent)) -> Result<(), String> {
        self.abandon_snapshot().map_err(|error| explain(&error))?;
        self.journal.sync().map_err(|error| explain(&error))?; // a role begins with a durable log
        self.journal
            .reader()
            .replay(&mut |frame| rebuild.take(frame))
            .map_err(|error| format!("the log cannot be read again: {error}"))?;
        let recovered = rebuild.finish(&self.journal)?;
        report(JournalEvent::Rebuilt(Box::new(recovered)));
        Ok(())
    }

    fn abandon_snapshot(&mut self) -> Result<(), JournalError> {
        if self.journal.base_in_progress() { self.journal.abandon_base() } else { Ok(()) }
    }
}

fn explain(error: &JournalError) -> String {
    format!("the journal failed, so this process gives up its role and ends: {error}")
}
