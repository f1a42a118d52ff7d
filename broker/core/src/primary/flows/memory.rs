//! Applies the virtual hosts' shares of memory and their quotas to commands, and frees what has expired.

use understudy_record::{HeldKey, QueueId, Record, SeenKey};

use crate::command::{Command, ConnectionId};
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::connections::unacked_limits::Review;
use crate::state::vhost::Vhost;

/// Fewer expired keys take less memory than their exchange, and are not worth a record.
const MIN_EXPIRED_KEYS: usize = 8;

/// No further exchange is swept in a step once this many keys are dropped, which takes about ten milliseconds.
const KEYS_PER_SWEEP: usize = 1 << 14;

impl Primary {
    #[inline]
    pub(crate) fn waits_for_memory(&self, id: ConnectionId, command: &Command) -> bool {
        !self.shares.have_room(&self.cx) && matches!(command, Command::BasicPublish(_)) && self.lacks_room(id)
    }

    /// Other publishers must not use up the margin that workers need to drain a blocked virtual host. A connection that stops by
    /// credit bounds its own publishes. If they waited here, so would the acknowledgements behind them.
    fn lacks_room(&self, id: ConnectionId) -> bool {
        let Some(connection) = self.connections.get(id).filter(|it| !it.failed && !id.rules().stops_by_credit) else {
            return false;
        };
        self.shares.is_full(connection.vhost, &self.cx)
            || self.shares.blocks().contains_key(&connection.vhost) && !(id.is_internal() || connection.is_worker())
    }

    pub(crate) fn delivery_bytes(&self) -> u64 {
        self.shares.delivery_bytes()
            + self.direct_replies.bytes()
            + self.loads.cached_bytes()
            + self.packing.gathered_bytes()
    }

    pub(crate) fn mark_forwarder(&mut self, id: ConnectionId) {
        self.connections.get_mut(id).into_iter().for_each(|connection| connection.mark_forwarder());
    }

    /// Call it after anything that may have added to the state.
    #[inline]
    pub(crate) fn note_growth(&mut self) {
        if self.shares.are_outdated(&self.state) {
            self.shares.update(None, &mut self.state, &self.cx);
        }
    }

    /// The same after a client's command, which may have added to its virtual host without changing a queue.
    #[inline]
    pub(crate) fn note_growth_by(&mut self, id: ConnectionId) {
        if self.shares.are_outdated(&self.state) {
            self.shares.update(self.connections.get(id).map(|it| it.vhost), &mut self.state, &self.cx);
        }
    }

    /// The quotas take effect at the end of the step, so that an import reviews the virtual hosts once for many of them.
    pub(crate) fn note_changed_quota(&mut self) {
        self.shares.note_changed_quota();
    }

    pub(crate) fn adopt_quotas(&mut self) {
        self.transactions.set_quotas(self.state.parameters().quotas().clone());
        self.review_memory();
    }

    pub(crate) fn review_memory(&mut self) {
        self.shares.review(&mut self.state, &self.cx);
    }

    pub(crate) fn throttle_links(&mut self, vhost: &str, is_throttled: bool) {
        self.unacked_limits.throttle_links(vhost, is_throttled);
    }

    pub(super) fn review_unacked(&mut self) {
        let Review { raised, newly_exhausted } = self.unacked_limits.review(&mut self.connections, &self.cx);
        raised.into_iter().for_each(|origin| self.consumers.resume_channel(origin, true, &mut self.connections));
        for vhost in newly_exhausted.into_iter().filter_map(|id| self.state.vhosts().get(id)) {
            let warning: &str = "too many unacknowledged messages, so deliveries to the channels that hold most are \
                                 paused; acknowledge messages, set a prefetch limit, or raise the memory limit";
            self.warnings.warn(&format!("vhost '{}'", vhost.name()), warning, &self.cx);
        }
    }

    /// The queue starts no further message now, and gets another turn at the next interval.
    #[cold]
    pub(in crate::primary) fn stop_for_memory(&mut self, id: QueueId) {
        self.outstanding.note_stopped(id);
        self.warnings.report_outstanding(id, &self.state, &self.cx);
    }

    /// The timed work of one step.
    pub(super) fn maintain_memory(&mut self, out: &mut Outputs) {
        if self.shares.take_changed_quota() {
            self.adopt_quotas();
        }
        if self.shares.poll_interval(self.cx.time.steady) {
            self.drop_expired_keys(out);
            self.advance_key_horizon(out);
            self.shares.set_outpacing(self.outpacing_vhost());
            self.review_memory();
            self.dead_letters.wake_postponed();
            let stopped = self.outstanding.take_stopped().into_iter().filter(|id| self.state.queue(*id).is_some());
            stopped.for_each(|id| self.consumers.wake(id));
            if self.unacked_limits.may_be_outdated(&self.cx) {
                self.review_unacked();
            }
        }
        self.note_growth();
        self.state.detach_messages(self.cx.time.steady);
    }

    /// A queue drops its expired keys at its next publish, which a blocked virtual host cannot make.
    fn advance_key_horizon(&mut self, out: &mut Outputs) {
        let may_write: bool =
            self.cx.is_serving && !(self.cx.in_switchover || self.state.is_sealed() || self.transfers.is_suspended());
        let wall_ms: u64 = self.cx.time.wall_ms;
        if may_write
            && self.shares.is_memory_scarce()
            && self.state.queues().with_expired_keys(wall_ms).next().is_some()
        {
            self.state.write(Record::KeyHorizon { wall_ms }, out);
        }
    }

    /// Replicas drop an exchange's expired keys when they add a key to it. So this logs the time and the newest key again, with
    /// its own expiry, which changes nothing else.
    fn drop_expired_keys(&mut self, out: &mut Outputs) {
        let (before, wall_ms): (usize, u64) = (self.state.remembered_keys(), self.cx.time.wall_ms);
        if before == 0 || !self.cx.is_serving || self.cx.in_switchover {
            return;
        }
        let mut repeated: Vec<SeenKey> = Vec::new();
        let has_caches = |vhost: &&Vhost| vhost.key_caches().next().is_some() && self.check_served(vhost.id).is_ok();
        for vhost in self.state.vhosts().iter().filter(has_caches) {
            for (exchange, keys) in vhost.key_caches().filter(|(_, keys)| keys.has_expired(MIN_EXPIRED_KEYS, wall_ms)) {
                let Some(HeldKey { key, expires_ms, .. }) = keys.newest() else { continue };
                repeated.push(SeenKey { vhost: vhost.id, exchange: exchange.clone(), key, expires_ms });
            }
        }
        if !repeated.is_empty() {
            self.state.write(Record::Time { wall_ms }, out);
        }
        while before - self.state.remembered_keys() < KEYS_PER_SWEEP
            && let Some(key) = repeated.pop()
        {
            self.state.write_seen(vec![key], true, out);
        }
    }
}
