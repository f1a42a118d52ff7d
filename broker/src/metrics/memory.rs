//! Metrics of the memory account.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use prometheus::{IntCounter, IntGauge, IntGaugeVec, Opts, Registry};
use understudy_node::SharedMemory;
use understudy_sockets::SocketAccount;

use super::register;

/// Only the virtual hosts that hold most get their own series. A cluster can have thousands.
const MAX_VHOSTS: usize = 100;

pub(super) struct MemoryMetrics {
    reserve: IntGauge,
    blocked_vhosts: IntGauge,
    allowed: IntGaugeVec,
    used: IntGaugeVec,
    by_vhost: IntGaugeVec,
    socket_disconnects: IntCounter,
}

impl MemoryMetrics {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let gauge = |name: &str, help: &str| register(registry, IntGauge::new(name, help));
        let vector = |name: &str, help: &str, labels: &[&str]| {
            register(registry, IntGaugeVec::new(Opts::new(name, help), labels))
        };
        Ok(Self {
            socket_disconnects: register(
                registry,
                IntCounter::new(
                    "socket_buffer_disconnects_total",
                    "Stalled client connections closed because socket buffers had no memory left",
                ),
            )?,
            reserve: gauge(
                "memory_reserve_bytes",
                "Bytes of memory set aside for the program and uncommitted records",
            )?,
            blocked_vhosts: gauge(
                "vhosts_blocked",
                "Virtual hosts whose state has used its share of memory; 0 on backups",
            )?,
            allowed: vector(
                "memory_allowance_bytes",
                "Bytes of memory that all virtual hosts share, by part: state, transactions or clients",
                &["part"],
            )?,
            used: vector(
                "memory_used_bytes",
                "Estimated bytes of memory in use, by part: state, transactions, clients, deliveries, cache or sockets",
                &["part"],
            )?,
            by_vhost: vector(
                "vhost_memory_bytes",
                "Estimated bytes of memory of the 100 virtual hosts that hold most, by use",
                &["vhost", "use"],
            )?,
        })
    }

    pub(super) fn set(&self, memory: &SharedMemory) {
        self.socket_disconnects.inc_by(SocketAccount::of_process().take_disconnects());
        let (Some(plan), report) = (memory.plan(), memory.report()) else { return };
        self.reserve.set(signed(plan.reserve));
        self.blocked_vhosts.set(signed(memory.blocks().len() as u64));
        for (part, bytes) in [("state", plan.state), ("transactions", plan.transactions), ("clients", plan.clients)] {
            self.allowed.with_label_values(&[part]).set(signed(bytes));
        }
        for (part, bytes) in [
            ("state", report.vhosts.values().map(|used| used.state()).sum()),
            ("transactions", report.vhosts.values().map(|used| used.transactions).sum()),
            ("clients", memory.client_bytes()),
            ("deliveries", report.deliveries),
            ("cache", report.cache),
            ("sockets", plan.sockets),
        ] {
            self.used.with_label_values(&[part]).set(signed(bytes));
        }
        let mut vhosts: Vec<(String, BTreeMap<&str, u64>)> = memory.by_vhost().into_iter().collect();
        vhosts.sort_by_cached_key(|(_, uses)| Reverse(uses.values().sum::<u64>()));
        self.by_vhost.reset();
        for (vhost, uses) in vhosts.iter().take(MAX_VHOSTS) {
            for (name, bytes) in uses {
                self.by_vhost.with_label_values(&[vhost.as_str(), name]).set(signed(*bytes));
            }
        }
    }

    #[cfg(test)]
    pub(super) fn add_example(&self) {
        self.allowed.with_label_values(&["state"]).set(0);
        self.used.with_label_values(&["state"]).set(0);
        self.by_vhost.with_label_values(&["/", "messages"]).set(0);
    }
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
