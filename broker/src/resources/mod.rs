//! Samples memory use and free disk space, compares them with the watermarks, and tells the core thread when an alarm
//! changes. It also divides the memory limit again, which a resized container may have changed.
//!
//! The primary decides what follows from an alarm; this module blocks no publisher.

mod alarm;
mod board;
mod cache;
mod reserve;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use understudy_journal::Reserve;
use understudy_net::memory::{Direction, MemoryAccount, Share};
use understudy_node::{MemoryPlan, Shared, Usage};
use understudy_record::Alarms;
use understudy_sockets::SocketAccount;

pub(crate) use board::AlarmBoard;

use self::alarm::Watermarks;
use self::reserve::ReserveKeeper;
use crate::config::{Config, MemoryFlags};

/// The time between samples.
const INTERVAL: Duration = Duration::from_millis(500);

/// The cache is resized this often in each interval, because a busy broker can fill its margin within one.
const CACHE_CHECKS: u32 = 5;

/// Clients that overdraw their account are closed once the memory outside the cache is within this fraction of the watermark.
const PRESSURE_FRACTION: u64 = 16;

/// Memory is tight once the memory outside the cache exceeds this part of the watermark.
const TIGHT_PERCENT: u64 = 50;

/// One measurement, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sample {
    /// Resident set of this process.
    pub(crate) resident: u64,
    pub(crate) volume: Option<Volume>,
}

/// The file system of the data directory, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Volume {
    /// The space available to an unprivileged process, including the [`Reserve`].
    pub(crate) free: u64,
    pub(crate) total: u64,
}

pub(crate) struct Sampler {
    data_dir: PathBuf,
    watermarks: Watermarks,
    memory: MemoryFlags,
    /// With the full size of the cache.
    plan: MemoryPlan,
    shared: Arc<Shared>,
    clients: Arc<MemoryAccount>,
    board: Arc<AlarmBoard>,
    reserve: ReserveKeeper,
    /// As of the last sample.
    alarms: Alarms,
    grace: alarm::Grace,
    /// The last measurement of the volume failed. The warning is logged only once.
    blind: bool,
}

impl Sampler {
    pub(crate) fn new(
        config: &Config,
        shared: Arc<Shared>,
        clients: Arc<MemoryAccount>,
        board: Arc<AlarmBoard>,
    ) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            watermarks: Watermarks::of(config),
            memory: config.memory,
            plan: config.memory.plan(config.memory_limit),
            shared,
            clients,
            board,
            reserve: ReserveKeeper::new(&config.data_dir),
            alarms: Alarms::default(),
            grace: alarm::Grace::default(),
            blind: false,
        }
    }

    /// Starts sampling on a separate thread, because measuring a network volume can block. `api_bytes` is the memory of
    /// the management API, once that runs.
    pub(crate) fn start(mut self, api_bytes: impl Fn() -> Option<usize> + Send + 'static) -> std::io::Result<()> {
        self.review_sockets(); // before the first client
        self.publish_plan(); // before the node can become the primary
        std::thread::Builder::new().name("resources".into()).spawn(move || {
            let mut api = Share::new(self.clients.unassigned(), Direction::ToClient);
            while self.take_sample() {
                for _ in 0..CACHE_CHECKS {
                    std::thread::sleep(INTERVAL / CACHE_CHECKS);
                    api.charge(api_bytes().unwrap_or(0));
                    if self.is_urgent(self.publish_plan()) && self.alarms.memory.is_none() {
                        break;
                    }
                }
            }
        })?;
        Ok(())
    }

    fn is_urgent(&self, resident: u64) -> bool {
        resident > self.watermarks.memory(self.watermarks.memory_percent)
            && self.unreclaimable(resident) > self.watermarks.urgent_memory()
    }

    fn unreclaimable(&self, resident: u64) -> u64 {
        crate::process_memory::anonymous_bytes().unwrap_or(resident) + self.plan.sockets
    }

    /// Takes one sample. Returns `false` once the core thread has ended.
    fn take_sample(&mut self) -> bool {
        self.update_plan();
        self.board.clone().update(|before| self.measure(before))
    }

    fn measure(&mut self, before: Alarms) -> Alarms {
        let sample = Sample { resident: crate::process_memory::resident_bytes().unwrap_or(0), volume: self.volume() };
        self.alarms = alarm::after(before, &sample, &self.watermarks);
        self.alarms.memory =
            self.grace.filter(self.alarms.memory, self.unreclaimable(sample.resident), &self.watermarks);
        self.shared.usage.send_replace(Usage {
            resident: sample.resident,
            limit: self.watermarks.memory_limit,
            budget: self.plan.cache,
            disk_free: sample.volume.map_or(0, |volume| volume.free),
            disk_free_watermark: sample.volume.map_or(0, |volume| self.watermarks.disk_free(volume.total)),
            alarms: self.alarms,
        });
        self.alarms
    }

    /// Socket buffers shrink the cache, but raise no alarm: those of blocked publishers would then keep it on.
    fn update_plan(&mut self) {
        let before: u64 = self.watermarks.memory_limit;
        if let Some(limit) = self.memory.limit().filter(|limit| *limit != before) {
            tracing::info!("the memory limit has changed from {} MiB to {} MiB", before >> 20, limit >> 20);
            self.watermarks.memory_limit = limit;
        }
        self.plan = self.memory.plan(self.watermarks.memory_limit);
        self.plan.sockets = self.review_sockets().max(self.memory.socket_bytes());
    }

    /// Returns what the sockets of AMQP connections hold. They may use all memory that the cache can give up.
    fn review_sockets(&self) -> u64 {
        let watermark: u64 = self.watermarks.memory(self.watermarks.memory_percent);
        let resident: u64 = crate::process_memory::resident_bytes().unwrap_or(0);
        let needed: u64 = resident.saturating_sub(self.shared.memory.report().cache);
        let limit: u64 = watermark.saturating_sub(needed).max(self.plan.clients / 2);
        let [limit, growth] = [limit, self.plan.clients / 4].map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        SocketAccount::of_process().review(limit, growth) as u64
    }

    /// Returns the resident memory.
    fn publish_plan(&self) -> u64 {
        let by_vhost = self.clients.by_virtual_host().into_iter().map(|(name, bytes)| (name, bytes as u64));
        self.shared.memory.set_client_bytes(self.clients.used() as u64, by_vhost.collect());
        let (mut plan, cache): (MemoryPlan, u64) = (self.plan, self.shared.memory.report().cache);
        let resident: u64 = crate::process_memory::resident_bytes().unwrap_or(0);
        let watermark: u64 = self.watermarks.memory(self.watermarks.memory_percent);
        let needed: u64 = resident.saturating_sub(cache) + plan.sockets;
        self.clients.set_tight(needed > watermark / 100 * TIGHT_PERCENT);
        self.clients.set_pressure(needed > watermark - watermark / PRESSURE_FRACTION);
        if !self.memory.has_budget() && cache > 0 {
            let used = cache::InUse { resident, cache, clients: self.clients.used() as u64 };
            plan.cache = cache::size(&plan, watermark, used);
        }
        self.shared.memory.set_plan(plan);
        self.clients.set_limit(usize::try_from(plan.clients).unwrap_or(usize::MAX));
        resident
    }

    fn volume(&mut self) -> Option<Volume> {
        match volume(&self.data_dir) {
            Ok(volume) => {
                self.blind = false;
                self.board.note_free(volume.free);
                let checkpoint_bytes: u64 = alarm::checkpoint_bytes(&self.shared.memory.report());
                self.watermarks.checkpoint_bytes = checkpoint_bytes;
                self.board.note_checkpoint_bytes(checkpoint_bytes);
                self.reserve.replenish(volume.free, self.watermarks.disk_free(volume.total), checkpoint_bytes);
                Some(volume)
            }
            Err(error) => {
                if !std::mem::replace(&mut self.blind, true) {
                    tracing::warn!("cannot measure the free space of {}: {error}", self.data_dir.display());
                }
                None
            }
        }
    }
}

pub(crate) fn volume(directory: &Path) -> std::io::Result<Volume> {
    let space = rustix::fs::statvfs(directory)?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    Ok(Volume {
        free: bytes(space.f_bavail).saturating_add(Reserve::of(directory).bytes()),
        total: bytes(space.f_blocks),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_measured_and_a_missing_directory_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let seen = volume(directory.path()).unwrap();
        assert!(seen.total > 0 && seen.free <= seen.total, "{seen:?}");
        assert!(volume(&directory.path().join("nothing")).is_err());
    }
}
