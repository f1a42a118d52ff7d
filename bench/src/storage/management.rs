//! What the management API costs with many queues: the time for one page, and the throughput while a console polls.

use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;
use understudy_loadgen::{LoadPlan, QueuePlan, run_load};

use super::{StorageError, on_cluster, ours, ours_failed, queues, ready};
use crate::figures::{count, median, milliseconds};
use crate::peers::{DevCluster, DevPlan, UNDERSTUDY};

const PAGE_GOAL_MS: f64 = 100.0;
const THROUGHPUT_GOAL: f64 = 0.95;

const REQUESTS_PER_PAGE: usize = 15;
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// `guest:guest`.
const LOGIN: &str = "Authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n";

const PAGES: [(&str, &str); 3] = [
    ("by name", "/api/queues?page=1&page_size=100"),
    ("by depth", "/api/queues?page=1&page_size=100&sort=messages&sort_reverse=true"),
    ("filtered", "/api/queues?page=1&page_size=100&name=e-1"),
];

/// Requested once a second.
const POLLED: [&str; 2] = ["/api/overview", PAGES[1].1];

#[derive(Clone, Debug)]
pub struct ManagementPlan {
    pub dev: DevPlan,
    pub queues: usize,
    /// Each has one load with polling and one without.
    pub rounds: usize,
    pub duration: Duration,
}

#[derive(Clone, Debug, Serialize)]
pub struct ManagementReport {
    pub queues: usize,
    /// For each kind of page, the median and the longest time in milliseconds.
    pub pages: Vec<(&'static str, f64, f64)>,
    /// For each round, messages per second with polling and without.
    pub rounds: Vec<[f64; 2]>,
}

/// # Errors
/// If the cluster does not start, a request fails, or the load does not run cleanly.
pub async fn management(
    plan: &ManagementPlan,
    mut progress: impl FnMut(String),
) -> Result<ManagementReport, StorageError> {
    let cluster = DevCluster::start(&plan.dev).await.map_err(ours)?;
    let measure = async |cluster: &DevCluster| {
        let address = cluster.management().ok_or_else(|| ours_failed("this build has no management API"))?;
        let declared = queues::declare(&cluster.target(), &queues::numbered("idle", plan.queues)).await;
        declared.map_err(|source| StorageError::Load { peer: UNDERSTUDY, source })?;
        let mut report = ManagementReport { queues: plan.queues, pages: Vec::new(), rounds: Vec::new() };
        for (name, path) in PAGES {
            let mut times = Vec::new();
            for _ in 0..REQUESTS_PER_PAGE {
                times.push(milliseconds(get(&address, path).await?));
            }
            let longest = times.iter().copied().fold(0.0, f64::max);
            report.pages.push((name, median(times).unwrap_or(longest), longest));
        }
        for round in 1..=plan.rounds {
            let mut rates = [0.0; 2];
            // The order changes, so that neither side always pays for the other's pending disk writes.
            for side in [round % 2, 1 - round % 2] {
                rates[side] = tokio::select! {
                    rate = rate(cluster, plan.duration) => rate?,
                    error = poll(&address), if side == 0 => return Err(error),
                };
            }
            progress(format!(
                "round {round} of {}: {:.0} msg/s polled, {:.0} not polled",
                plan.rounds, rates[0], rates[1]
            ));
            report.rounds.push(rates);
        }
        Ok(report)
    };
    on_cluster(cluster, measure).await
}

async fn rate(cluster: &DevCluster, duration: Duration) -> Result<f64, StorageError> {
    let report = run_load(&cluster.target(), &LoadPlan::new(QueuePlan::durable("load"), duration)).await;
    let report = report.map_err(|source| StorageError::Load { peer: UNDERSTUDY, source })?;
    match report.unconfirmed == 0 && report.reconnects == 0 && report.account.is_clean() {
        true => Ok(report.confirmed_rate.min(report.delivered_rate)),
        false => Err(ours_failed(format!("the load did not run cleanly:\n{report}"))),
    }
}

/// Runs until a request fails.
async fn poll(address: &str) -> StorageError {
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    loop {
        ticks.tick().await;
        for path in POLLED {
            if let Err(error) = get(address, path).await {
                return error;
            }
        }
    }
}

/// Returns the time until the whole answer has arrived.
async fn get(address: &str, path: &str) -> Result<Duration, StorageError> {
    let started = Instant::now();
    let answer = ready::ask_with(address, path, LOGIN, MAX_ANSWER_BYTES).await;
    match answer.map_err(|error| ours_failed(format!("GET {path}: {error}")))? {
        answer if answer.starts_with(b"HTTP/1.1 200 ") => Ok(started.elapsed()),
        answer => Err(ours_failed(format!("GET {path}: {}", String::from_utf8_lossy(&answer)))),
    }
}

impl ManagementReport {
    pub fn meets_goals(&self) -> bool {
        self.pages.iter().all(|(_, median, _)| *median < PAGE_GOAL_MS) && self.ratio() >= THROUGHPUT_GOAL
    }

    fn ratios(&self) -> impl Iterator<Item = f64> {
        self.rounds.iter().map(|[polled, alone]| polled / alone)
    }

    fn ratio(&self) -> f64 {
        median(self.ratios().collect()).unwrap_or(0.0)
    }
}

impl fmt::Display for ManagementReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = |is_met| if is_met { "met" } else { "MISSED" };
        for (name, median, longest) in &self.pages {
            let (queues, verdict) = (count(self.queues as u64), verdict(*median < PAGE_GOAL_MS));
            writeln!(
                f,
                "100 of {queues} queues, {name}: median {median:.0} ms, longest {longest:.0} ms; goal {PAGE_GOAL_MS} ms {verdict}"
            )?;
        }
        let (least, most) = (self.ratios().fold(f64::INFINITY, f64::min), self.ratios().fold(0.0, f64::max));
        let (ratio, verdict) = (self.ratio(), verdict(self.ratio() >= THROUGHPUT_GOAL));
        writeln!(
            f,
            "throughput, polled / not polled: {ratio:.2} ({least:.2} to {most:.2}); goal {THROUGHPUT_GOAL} {verdict}"
        )
    }
}
