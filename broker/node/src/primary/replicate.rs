//! Connects the replication state machine to the node: events of the backups' streams go in, and its outputs are carried out.

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Member, Record};
use understudy_replication::{LogReadError, PrimaryOutput, StreamId};

use super::{Demotion, FollowUp, LogSizes, PrimaryRole, membership, names};
use crate::context::{Context, Failure};
use crate::divergence::{DamagedReads, Divergences};
use crate::{FollowerEvent, ObserverEvent};

impl PrimaryRole {
    /// See [`Primary::retain_for`](understudy_replication::Primary::retain_for).
    pub(crate) fn retain_for(&mut self, members: &[Member], committed: Index) {
        self.replication.retain_for(members, committed);
    }

    pub(crate) fn handle_stream(
        &mut self,
        stream: StreamId,
        event: FollowerEvent,
        divergences: &mut Divergences,
        damaged_reads: &mut DamagedReads,
        cx: &mut Context,
    ) {
        let (now, replication, outputs) = (cx.now, &mut self.replication, &mut self.outputs);
        match event {
            FollowerEvent::Hello(hello, sender) => {
                let snapshot_cost: u64 =
                    snapshot_cost(replication.history().common_prefix(&hello.history), &self.log_sizes, cx);
                tracing::info!(backup = %hello.follower, last = %hello.history.last(), clean = hello.clean, "a backup connected");
                self.streams.open(stream, hello.follower.clone(), sender);
                replication.handle_hello(now, stream, &hello, snapshot_cost, outputs);
            }
            FollowerEvent::Acknowledge(ack) => replication.handle_acknowledge(now, stream, ack, outputs),
            FollowerEvent::Alarms(alarms) => self.streams.set_alarms(stream, alarms),
            FollowerEvent::Inconsistent { follower: backup, at, reason } => {
                let replicas = &cx.config.settings.replicas;
                if replicas.contains(&backup) {
                    divergences.note_backup(&backup, at, &reason, replicas.len().saturating_sub(1));
                }
            }
            FollowerEvent::CaughtUp(floor) => {
                if let Some(backup) = self.streams.backup(stream) {
                    divergences.resolve_backup(&backup.name);
                }
                replication.handle_caught_up(now, stream, floor, outputs);
            }
            FollowerEvent::Leaving(reason) => {
                tracing::info!(?stream, "a backup is leaving: {reason}");
                self.streams.close(stream);
                replication.handle_leaving(now, stream, outputs);
            }
            FollowerEvent::LogRead { from, frames } => {
                if let Err(LogReadError::Damaged(reason)) = &frames {
                    damaged_reads.note(&format!("records that a backup lacks cannot be read back: {reason}"));
                }
                replication.handle_log_read(now, stream, from, frames, outputs);
            }
            FollowerEvent::Backlog { request, reply } => self.catch_ups.fetch(request, reply, replication, cx),
            FollowerEvent::Backlogs(requests) => self.catch_ups.fetch_batch(requests, replication, cx),
            FollowerEvent::PlanBacklogs(requests, reply) => {
                _ = reply.send(self.catch_ups.plan(requests, replication, cx))
            }
            FollowerEvent::ReadPlanned { accepted, .. } => _ = accepted.send(Err("this replica is the primary".into())),
            FollowerEvent::Closed => {
                if self.streams.close(stream) {
                    tracing::info!(?stream, "a backup's stream ended");
                }
                replication.handle_stream_closed(now, stream, outputs);
            }
            FollowerEvent::Observer(event) => self.handle_observer(stream, event, cx),
        }
    }

    fn handle_observer(&mut self, stream: StreamId, event: ObserverEvent, cx: &Context) {
        let (now, replication, outputs) = (cx.now, &mut self.replication, &mut self.outputs);
        match event {
            ObserverEvent::Hello(hello, filter, sender) => {
                let snapshot_cost: u64 =
                    snapshot_cost(replication.history().common_prefix(&hello.history), &self.log_sizes, cx);
                tracing::info!(?stream, observer = %hello.follower, last = %hello.history.last(), "a standby or backup file connected");
                self.streams.open(stream, hello.follower.clone(), sender);
                self.streams.set_filter(stream, filter.map(|filter| *filter));
                if is_broken(Variant::ObserveAsBackup) {
                    return replication.handle_hello(now, stream, &hello, snapshot_cost, outputs);
                }
                replication.handle_observer_hello(now, stream, &hello, snapshot_cost, outputs);
            }
            ObserverEvent::Acknowledge(ack) => replication.handle_observer_acknowledge(now, stream, ack, outputs),
            ObserverEvent::CaughtUp(floor) => replication.handle_observer_caught_up(now, stream, floor, outputs),
            ObserverEvent::Leaving(reason) => {
                tracing::info!(?stream, "a standby or backup file is leaving: {reason}");
                self.streams.close(stream);
                replication.handle_observer_leaving(now, stream, outputs);
            }
        }
    }

    pub(crate) fn carry_out(&mut self, output: PrimaryOutput, cx: &mut Context) -> Option<FollowUp> {
        match output {
            PrimaryOutput::Send(stream, message) => {
                if let Err(error) = self.streams.send(stream, message, &cx.core) {
                    tracing::error!(?stream, "closing a standby's stream: a record cannot be read: {error}");
                    self.streams.close(stream);
                    self.replication.handle_stream_closed(cx.now, stream, &mut self.outputs);
                }
            }
            PrimaryOutput::Close(stream, reason) => {
                tracing::warn!(?stream, "closing a backup's stream: {reason}");
                self.streams.close(stream);
            }
            PrimaryOutput::ReadLog(stream, from) => {
                cx.io.read_log(stream, from, self.replication.reads_backlog(stream))
            }
            PrimaryOutput::TakeBase(stream, sync_id) => return Some(FollowUp::BeginSnapshot(stream, sync_id)),
            PrimaryOutput::EndSync(sync_id) => self.catch_ups.end(sync_id, &mut cx.core),
            PrimaryOutput::ProposeSet(set) => {
                tracing::info!(set = ?names(set.iter()), "changing the in-sync set");
                self.lease_writer.keeper.propose(set);
            }
            PrimaryOutput::SetInForce(set) => {
                tracing::info!(set = ?names(set.iter()), "the in-sync set is updated");
                cx.core.append(Record::InSyncSet { members: set.into_iter().collect() }, &mut self.out);
                membership::announce(&self.replication, &mut self.out, cx);
                return Some(FollowUp::PublishStatus);
            }
            PrimaryOutput::Committed { committed, confirmable } => {
                let is_first: bool = !std::mem::replace(&mut self.has_committed, true);
                if is_first {
                    tracing::info!(%committed, "the epoch's start is committed");
                }
                cx.core.handle_committed(committed, confirmable, &mut self.out);
                self.admin_replies.release(cx.core.confirmable());
                self.seal_replies.release(cx.core.confirmable());
                self.moves.handle_committed(cx.core.confirmable());
                self.clients.release_uploads(committed);
                self.jobs.handle_committed(committed);
                // Until the next tick, the status would say that the confirms just released are held.
                return is_first.then_some(FollowUp::PublishStatus);
            }
            PrimaryOutput::Received(received) => cx.core.handle_received(received, &mut self.out),
            PrimaryOutput::Demote { epoch } => return Some(FollowUp::Demote(Demotion { epoch, holder: None })),
            PrimaryOutput::GiveWay(reason) => return Some(FollowUp::Fail(Failure::DamagedLog(reason))),
            PrimaryOutput::CloseClients(reason) => {
                self.is_isolated = true;
                tracing::error!("{reason}");
                self.disconnect_clients(&reason, cx);
                return Some(FollowUp::PublishStatus);
            }
            PrimaryOutput::ServeClients => {
                self.is_isolated = false;
                return Some(FollowUp::PublishStatus);
            }
        }
        None
    }
}

/// The cost of a snapshot in the records after `common`, which a replica lacks: by count or by bytes, whichever is higher.
pub(super) fn snapshot_cost(common: Index, sizes: &LogSizes, cx: &Context) -> u64 {
    let messages: u64 = cx.core.replicated_messages() + cx.core.parts();
    match common {
        // An empty replica receives every queued byte either way.
        Index(0) => messages,
        common => messages.max(sizes.records_in(cx.core.message_bytes(), common)),
    }
}
