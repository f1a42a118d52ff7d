//! Measures a group of sets: moving a virtual host under load, and the throughput of three sets against one.

mod moving;
mod quota;
mod scale;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use tokio::process::Command;
use understudy_loadgen::Target;

pub use moving::MoveReport;
pub use scale::ScaleReport;

use super::{StorageError, ours, ours_failed};
use crate::peers::{DevCluster, DevPlan, output_of};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// Move a virtual host with a backlog while clients publish and consume
    Move,
    /// Compare three sets with one, with every broker under the same CPU quota
    Scale,
}

#[derive(Clone, Debug)]
pub struct GroupPlan {
    pub parts: Vec<Part>,
    pub dev: DevPlan,
    /// The size of the bodies in the backlog that is moved.
    pub backlog_bytes: u64,
    /// Messages per second during the move.
    pub rate: u64,
    /// Each broker's quota, in hundredths of a CPU.
    pub cpu_percent: u32,
    /// The cgroup in which the brokers' cgroups are created. `None` selects the root of the CPU controller.
    pub cgroup: Option<PathBuf>,
    pub rounds: usize,
    /// Of each load in the part `scale`, and of the load before and after the move.
    pub duration: Duration,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct GroupReport {
    #[serde(rename = "move")]
    pub moving: Option<MoveReport>,
    pub scale: Option<ScaleReport>,
}

impl GroupReport {
    pub fn meets_goals(&self) -> bool {
        self.moving.iter().all(MoveReport::meets_goals) && self.scale.iter().all(ScaleReport::meets_goals)
    }
}

/// `progress` gets a line for each step. The groups and cgroups are removed in any case.
///
/// # Errors
/// If a group does not start, a command or a load fails, or no CPU quota can be set.
pub async fn group(plan: &GroupPlan, mut progress: impl FnMut(String)) -> Result<GroupReport, StorageError> {
    let mut report = GroupReport::default();
    for part in &plan.parts {
        match part {
            Part::Move => report.moving = Some(moving::measure(plan, &mut progress).await?),
            Part::Scale => report.scale = Some(scale::measure(plan, &mut progress).await?),
        }
    }
    Ok(report)
}

/// Starts a group with a gateway. The virtual host of [`vhost`] `n` will be placed in [`set`] `n`.
async fn start(dev: &DevPlan, sets: usize) -> Result<DevCluster, StorageError> {
    let mut arguments = vec![format!("--sets={sets}"), "--gateway-port=0".into(), "--management-port=0".into()];
    arguments.extend((0..sets).map(|number| format!("--place=^{}$={}", vhost(number), set(number))));
    DevCluster::start_with(dev, &arguments).await.map_err(ours)
}

fn set(number: usize) -> String {
    format!("set-{number}")
}

fn vhost(number: usize) -> String {
    format!("bench-{number}")
}

/// Runs an `understudy` command on the group.
async fn command(dev: &DevPlan, group: &DevCluster, words: &[&str], limit: Duration) -> Result<(), StorageError> {
    let mut command = Command::new(&dev.binary);
    output_of(command.args(words).arg("--dir").arg(group.cluster_dir()), limit).await.map(drop).map_err(ours)
}

/// The gateway holds a handshake while the virtual host is paused, so the clients wait for it.
fn through_gateway(group: &DevCluster, number: usize) -> Result<Target, StorageError> {
    let address = group.gateway().ok_or_else(|| ours_failed("the group has no gateway"))?;
    Ok(Target { virtual_host: vhost(number), attempt_limit: super::SILENCE_LIMIT, ..Target::local([address]) })
}

impl fmt::Display for GroupReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.moving.iter().try_for_each(|report| write!(f, "{report}"))?;
        self.scale.iter().try_for_each(|report| write!(f, "{report}"))?;
        writeln!(f, "goals: {}", if self.meets_goals() { "met" } else { "MISSED" })
    }
}
