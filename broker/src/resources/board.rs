//! This replica's current alarms. The sampler changes both, and the journal thread that of the disk as it writes.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::mpsc::Sender;
use understudy_node::{Event, disk_alarm};
use understudy_record::Alarms;

use super::{Watermarks, alarm, volume};
use crate::config::Config;

/// The volume is measured this often while its watermark's worth is written.
const CHECKS_PER_WATERMARK: u64 = 32;

/// If the alarm is disabled, or the volume cannot be measured.
const RARE_CHECK_BYTES: u64 = 64 << 20;

#[derive(Debug)]
pub(crate) struct AlarmBoard {
    name: String,
    data_dir: PathBuf,
    watermarks: Watermarks,
    events: Sender<Event>,
    /// At the last measurement.
    free_bytes: AtomicU64,
    checkpoint_bytes: AtomicU64,
    /// Held while measuring and sending, so that the core thread gets the changes in order.
    alarms: Mutex<Alarms>,
}

impl AlarmBoard {
    pub(crate) fn new(config: &Config, events: Sender<Event>) -> Self {
        let (name, data_dir): (String, PathBuf) = (config.name.to_string(), config.data_dir.clone());
        Self {
            name,
            data_dir,
            watermarks: Watermarks::of(config),
            events,
            free_bytes: u64::MAX.into(),
            checkpoint_bytes: AtomicU64::default(),
            alarms: Mutex::default(),
        }
    }

    /// Measures the volume. Returns how many bytes may be written before the next call.
    pub(crate) fn check_disk(&self) -> u64 {
        let mut watermark: u64 = 0;
        self.update(|before| {
            let Ok(volume) = volume(&self.data_dir) else { return before };
            watermark = self.disk_watermark(volume.total);
            self.note_free(volume.free);
            Alarms { disk: disk_alarm(before.disk, volume.free, watermark), ..before }
        });
        if watermark == 0 { RARE_CHECK_BYTES } else { watermark / CHECKS_PER_WATERMARK }
    }

    /// For a volume of `total` bytes.
    pub(crate) fn disk_watermark(&self, total: u64) -> u64 {
        Watermarks { checkpoint_bytes: self.checkpoint_bytes.load(Ordering::Relaxed), ..self.watermarks }
            .disk_free(total)
    }

    pub(super) fn note_checkpoint_bytes(&self, bytes: u64) {
        self.checkpoint_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn note_free(&self, bytes: u64) {
        self.free_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Keeps the free space current between measurements.
    pub(crate) fn note_written(&self, bytes: u64) {
        _ = self.free_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |free| Some(free.saturating_sub(bytes)));
    }

    /// Returns `false` once the core thread has ended.
    pub(super) fn update(&self, change: impl FnOnce(Alarms) -> Alarms) -> bool {
        let mut alarms: MutexGuard<'_, Alarms> = self.alarms.lock().unwrap_or_else(PoisonError::into_inner);
        let before: Alarms = *alarms;
        *alarms = change(before);
        if *alarms == before {
            return !self.events.is_closed();
        }
        for text in alarm::since(*alarms, before).describe(&self.name) {
            tracing::warn!("alarm: {text}; publishers are blocked while this replica is in sync");
        }
        if before.memory.is_some() && alarms.memory.is_none() {
            tracing::info!("the memory alarm has cleared");
        }
        if before.disk.is_some() && alarms.disk.is_none() {
            tracing::info!("the disk alarm has cleared");
        }
        self.events.blocking_send(Event::Alarms(*alarms)).is_ok()
    }
}
