//! Publishes the node's status and client route to other threads.

use std::time::Duration;

use understudy_core::Core;
use understudy_record::version::ClusterVersion;
use understudy_record::{Identity, Index, Position};

use super::Node;
use crate::role::Role;
use crate::shutdown::Shutdown;
use crate::terms::Moment;
use crate::{ClientRoute, Flow, NodeStatus, RemoteStatus, RoleStatus};

/// The report visits every virtual host, and only metrics and the API read it.
const MEMORY_REPORT_INTERVAL: Duration = Duration::from_millis(250);

impl Node {
    pub fn publish_status(&mut self) {
        self.cx.core.update_stats();
        let (shared, is_primary) = (&self.cx.shared, matches!(self.role, Role::Primary(_)));
        let serving: Option<&Core> = (is_primary && !self.has_ended()).then_some(&self.cx.core);
        shared.set_sessions(serving.map_or((0, 0), Core::sessions));
        shared.set_retained_letters(serving.map_or(0, Core::retained_letters));
        shared.set_branches(serving.map(Core::branch_figures).unwrap_or_default());
        let mut status = self.status();
        if let Role::Backup(_, upstream) = &self.role
            && let Some(why) = upstream.foreign().filter(|_| !self.has_ended())
        {
            status = status.without_log(why);
        }
        let route = self.client_route();
        if !is_primary {
            shared.set_flow(Flow::Open);
            shared.publish_blocks(&self.cx.core);
        }
        if self.cx.now >= self.next_memory_report {
            self.next_memory_report = self.cx.now + MEMORY_REPORT_INTERVAL;
            shared.memory.update_report(&self.cx.core);
        }
        shared.set_remote(self.remote_status());
        shared.publish(route, status);
        self.review_seal_request();
    }

    pub(super) fn note_first_commit(&mut self) {
        if let Some(epoch) = self.terms.starting()
            && self.role.log().is_some_and(|log| log.history.position_at(log.committed).epoch == epoch)
        {
            self.terms.handle_first_commit(self.cx.now, &self.cx.shared);
        }
    }

    pub(super) fn note_term(&mut self) {
        let Some(lease) = self.lease.lease() else { return };
        let has_lost_primary: bool =
            matches!(&self.role, Role::Backup(backup, _) if backup.has_followed() && backup.lost().is_some());
        let is_elected: bool = lease.holder() == Some(&self.cx.me);
        let moment: Moment = Moment { now: self.cx.now, wall_ms: self.wall_ms, is_elected, has_lost_primary };
        self.terms.observe(lease, &moment, &self.cx.shared);
    }

    /// A requested seal is the second record of an epoch. Once the current primary has committed that index, every later primary
    /// has the seal, or an administrator has removed it.
    fn review_seal_request(&self) {
        let has_primary = match &self.role {
            Role::Primary(_) => true,
            Role::Backup(backup, _) => backup.primary().is_some(),
            Role::Restarting(_) | Role::Recovering => false,
        };
        if self.cx.shared.is_seal_requested()
            && has_primary
            && let Some(log) = self.role.log()
            && log
                .history
                .starts()
                .last()
                .is_some_and(|it| it.epoch == self.role.epoch() && it.index < log.known_committed)
        {
            self.cx.shared.end_seal_request();
        }
    }

    fn remote_status(&self) -> RemoteStatus {
        let (now, log_id) = (self.cx.now, self.role.log().and_then(|log| log.history.log_id()));
        let log_id = log_id.or_else(|| self.standby.as_ref()?.promoted_log_id());
        let (observers, is_sealed) = match &self.role {
            Role::Primary(role) => (role.replication().observers(now).collect(), self.cx.core.is_sealed()),
            _ => (Vec::new(), false),
        };
        RemoteStatus { log_id, observers, is_sealed, standby: self.standby.as_ref().map(|standby| standby.status(now)) }
    }

    fn status(&self) -> NodeStatus {
        let (cx, log) = (&self.cx, self.role.log());
        let log = log.as_ref();
        NodeStatus {
            me: cx.me.clone(),
            role: self.role_status(),
            epoch: self.role.epoch(),
            last: log.map_or_else(Position::default, |log| log.history.last()),
            first: log.map_or(Index(0), |log| log.first),
            durable: log.map_or_else(Position::default, |log| log.history.position_at(log.durable)),
            committed: log.map_or(Index(0), |log| log.known_committed),
            in_sync: match &self.role {
                Role::Primary(role) => role.replication().in_force().iter().cloned().collect(),
                _ => self.recorded_sets.latest().to_vec(),
            },
            journal_stalled_ms: cx.io.journal_stalled_for().as_millis() as u64,
            blank_seen: self.lease.blank().cloned(),
            alarms: cx.alarms,
            failure: cx.shared.failure(),
            inconsistency: self.divergences.own().map(|own| own.text.clone()),
            inconsistencies: self.divergences.own_count(),
            unreadable_reads: self.damaged_reads.count(),
            waits: self.waits(),
            cluster_version: log.map_or(ClusterVersion::FIRST, |log| log.cluster_version),
            needs_upgrade: self.needs_upgrade.clone(),
            settings: Some(cx.config.settings.clone()),
        }
    }

    fn waits(&self) -> Option<String> {
        let is_backup: bool = matches!(self.role, Role::Backup(..));
        self.intake.obstacle(self.cx.now).filter(|_| is_backup).or_else(|| self.cx.shared.waits())
    }

    fn role_status(&self) -> RoleStatus {
        let now = self.cx.now;
        match &self.role {
            _ if self.has_ended() => RoleStatus::Ended,
            Role::Recovering if self.needs_upgrade.is_some() => RoleStatus::Outdated,
            Role::Restarting(_) | Role::Recovering => RoleStatus::Recovering,
            Role::Backup(backup, _) => {
                let lost = backup.lost().filter(|_| backup.has_followed());
                RoleStatus::Backup {
                    primary: backup.primary().cloned(),
                    lost: lost.map(|(since, reset)| (now.saturating_sub(since), reset)),
                    clean: backup.is_clean(),
                    catch_up: backup.catch_up(now),
                }
            }
            Role::Primary(role) => role.status(&self.divergences, &self.cx),
        }
    }

    fn client_route(&self) -> ClientRoute {
        let followed = match &self.role {
            _ if self.cx.shutdown != Shutdown::Running || self.standby.is_some() => return ClientRoute::Closed,
            Role::Primary(role) if role.is_isolated() => return ClientRoute::Closed,
            Role::Primary(_) => return ClientRoute::Here,
            Role::Backup(backup, _) => backup.primary(),
            Role::Restarting(_) | Role::Recovering => None,
        };
        // Until a primary has been reached, the holder of the Lease is tried. The proxy finds out whether it serves.
        let primary = followed.or(self.lease.lease().and_then(|lease| lease.holder()));
        match primary.filter(|primary| primary.name != self.cx.me.name) {
            None => ClientRoute::Closed,
            Some(Identity { name, .. }) if self.refuses_clients_until.is_some_and(|until| self.cx.now < until) => {
                ClientRoute::Elsewhere(name.clone())
            }
            Some(Identity { name, .. }) => self
                .cx
                .io
                .address_of(name)
                .map_or(ClientRoute::Closed, |address| ClientRoute::At { name: name.clone(), address }),
        }
    }
}
