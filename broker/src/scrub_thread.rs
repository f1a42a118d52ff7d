//! The thread that verifies the stored bytes at a limited rate, and reports the damage that it or any reader has found.

use std::time::{Duration, Instant};

use prometheus::{IntCounter, IntGauge, Registry};
use understudy_journal::{DamageReport, LogReader, Scrub};

use crate::metrics::register;

const TICK: Duration = Duration::from_millis(250);

/// Bytes per second. Only [`LONGEST_PASS`] raises the rate above it.
const USUAL_MAX_RATE: f64 = (4 << 20) as f64;
const LONGEST_PASS: Duration = Duration::from_secs(23 * 3600);

/// Fewer bytes are not worth a request to the disk.
const STEP_BYTES: u64 = 1 << 20;

/// What opening a file counts as, so that a step that reads nothing is limited too.
const MIN_STEP_BYTES: u64 = 4 << 10;

pub(crate) struct ScrubMetrics {
    bytes: IntCounter,
    passes: IntCounter,
    remaining: IntGauge,
    found: IntCounter,
    fetched: IntCounter,
    files: IntGauge,
    unreadable: IntGauge,
}

impl ScrubMetrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let counter = |name: &str, help: &str| register(registry, IntCounter::new(name, help));
        let gauge = |name: &str, help: &str| register(registry, IntGauge::new(name, help));
        Ok(Self {
            bytes: counter("disk_scrub_bytes_total", "Stored bytes whose checksums the scrub has verified")?,
            passes: counter("disk_scrub_passes_total", "Completed passes over the store")?,
            remaining: gauge("disk_scrub_remaining_bytes", "Bytes that the current pass has yet to verify")?,
            found: counter("damage_found_total", "Files in which the scrub or a reader has found damage")?,
            fetched: counter("repair_fetched_frames_total", "Messages and records taken from peers because of damage")?,
            files: gauge("damaged_files", "Files that await their repair")?,
            unreadable: gauge("unreadable_messages", "Damaged messages, parts and chunks that no peer has supplied")?,
        })
    }
}

/// A pass takes `interval` if the rate allows. Zero disables the passes, but not the reports.
pub(crate) fn start(reader: LogReader, interval: Duration, metrics: ScrubMetrics) -> std::io::Result<()> {
    let thread = ScrubThread { reader, metrics, reported: DamageReport::default() };
    std::thread::Builder::new().name("scrub".into()).spawn(move || thread.run(interval)).map(drop)
}

struct ScrubThread {
    reader: LogReader,
    metrics: ScrubMetrics,
    reported: DamageReport,
}

impl ScrubThread {
    fn run(mut self, interval: Duration) {
        let mut first_segment: usize = rand::random::<u32>() as usize;
        loop {
            let began: Instant = Instant::now();
            if !interval.is_zero() {
                self.pass(Scrub::new(self.reader.clone(), std::mem::take(&mut first_segment)), interval);
            }
            while began.elapsed() < interval.max(TICK) {
                self.tick();
            }
        }
    }

    fn pass(&mut self, mut scrub: Scrub, interval: Duration) {
        let rate: f64 = rate(scrub.remaining_bytes(), interval);
        let (mut credit, mut since): (f64, Instant) = (STEP_BYTES as f64, Instant::now());
        while let Some(bytes) = scrub.step(STEP_BYTES) {
            self.metrics.bytes.inc_by(bytes);
            self.metrics.remaining.set(scrub.remaining_bytes().cast_signed());
            credit -= bytes.max(MIN_STEP_BYTES) as f64;
            while credit < 0.0 {
                self.tick();
                // A stalled disk must not earn a burst.
                credit += rate * std::mem::replace(&mut since, Instant::now()).elapsed().min(4 * TICK).as_secs_f64();
            }
        }
        self.metrics.passes.inc();
    }

    fn tick(&mut self) {
        std::thread::sleep(TICK);
        let now: DamageReport = self.reader.damage();
        let before: DamageReport = std::mem::replace(&mut self.reported, now);
        for finding in self.reader.take_findings() {
            tracing::warn!("{finding}; the file will be repaired, from other replicas if necessary; check this disk");
        }
        if now.unreadable > before.unreadable {
            tracing::error!(
                count = now.unreadable,
                "no reachable replica has a good copy of some messages, and their readers wait; run `understudy damage list`"
            );
        }
        if now.files == 0 && (before.files > 0 || now.found_total > before.found_total) {
            tracing::info!("all damaged files are repaired");
        }
        self.metrics.files.set(now.files.cast_signed());
        self.metrics.unreadable.set(now.unreadable.cast_signed());
        self.metrics.found.inc_by(now.found_total - before.found_total);
        self.metrics.fetched.inc_by(now.fetched_total - before.fetched_total);
    }
}

/// In bytes per second.
fn rate(store_bytes: u64, interval: Duration) -> f64 {
    let within = |time: Duration| store_bytes.max(STEP_BYTES) as f64 / time.as_secs_f64();
    within(interval).min(USUAL_MAX_RATE.max(within(LONGEST_PASS)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_takes_its_interval_if_the_rate_allows_and_otherwise_at_most_a_day() {
        let week: u64 = 7 * 86_400;
        for (gib, interval, seconds) in [(1, 600, 600), (10, 600, 2560), (2000, 600, 82_800), (2000, week, week)] {
            let time = (gib << 30) as f64 / rate(gib << 30, Duration::from_secs(interval));
            assert_eq!(time.round() as u64, seconds, "{gib} GiB");
        }
    }
}
