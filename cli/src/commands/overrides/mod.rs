//! `understudy fence`, `unfence`, `hibernate`, `wake`, `maintenance`, `pause` and `resume`.
//!
//! Each command sets an annotation on the BrokerCluster and is safe to repeat. The operator carries out the change and
//! reports it in the status.

mod change;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::arguments::{
    ClusterOverrideOptions, FenceOptions, HibernateOptions, MaintenanceCommand, MaintenanceOptions, OverrideOptions,
    UnfenceOptions,
};
use crate::kubernetes::{Kubernetes, ObservedCluster, api_error};
use crate::progress::Progress;
use crate::prompt;
use change::Override;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The operator also writes the object. After a conflict it is read again.
const MAX_CONFLICTS: u32 = 10;

#[derive(Clone, Copy, Debug)]
struct Settings {
    wait: Option<Duration>,
    dry_run: bool,
    /// Skip the confirmation prompt.
    yes: bool,
}

impl Settings {
    fn new(options: &OverrideOptions, yes: bool) -> Self {
        let wait = options.wait.then(|| Duration::from_secs(options.timeout));
        Self { wait, dry_run: options.dry_run, yes }
    }
}

pub(crate) async fn fence(options: FenceOptions) -> anyhow::Result<ExitCode> {
    let FenceOptions { pods, yes, flags } = options;
    let cluster = cluster_of(&pods)?;
    let pods = pods.into_iter().collect();
    run(flags, yes, Some(cluster), Override::Fence(pods)).await
}

pub(crate) async fn unfence(options: UnfenceOptions) -> anyhow::Result<ExitCode> {
    let cluster = cluster_of(&options.pods)?;
    let pods = options.pods.into_iter().collect();
    run(options.flags, true, Some(cluster), Override::Unfence(pods)).await
}

pub(crate) async fn hibernate(options: HibernateOptions) -> anyhow::Result<ExitCode> {
    run(options.flags, options.yes, options.name, Override::Hibernate).await
}

pub(crate) async fn wake(options: ClusterOverrideOptions) -> anyhow::Result<ExitCode> {
    run(options.flags, true, options.name, Override::Wake).await
}

pub(crate) async fn maintenance(options: MaintenanceOptions) -> anyhow::Result<ExitCode> {
    let (options, change) = match options.command {
        MaintenanceCommand::On(options) => (options, Override::MaintenanceOn),
        MaintenanceCommand::Off(options) => (options, Override::MaintenanceOff),
    };
    run(options.flags, true, options.name, change).await
}

pub(crate) async fn pause(options: ClusterOverrideOptions) -> anyhow::Result<ExitCode> {
    run(options.flags, true, options.name, Override::Pause).await
}

pub(crate) async fn resume(options: ClusterOverrideOptions) -> anyhow::Result<ExitCode> {
    run(options.flags, true, options.name, Override::Resume).await
}

async fn run(options: OverrideOptions, yes: bool, name: Option<String>, change: Override) -> anyhow::Result<ExitCode> {
    let kubernetes = Kubernetes::connect(&options.kube_options).await?;
    let message = apply(&kubernetes, name.as_deref(), &change, Settings::new(&options, yes)).await?;
    crate::output::print_line(understudy_text::escape(&message))?;
    Ok(ExitCode::SUCCESS)
}

/// Derives the cluster's name from pod names of the form NAME-ORDINAL.
fn cluster_of(pods: &[String]) -> anyhow::Result<String> {
    let mut clusters = BTreeSet::new();
    for pod in pods {
        let name = pod.rsplit_once('-').filter(|(name, ordinal)| !name.is_empty() && ordinal.parse::<u8>().is_ok());
        let (name, _) =
            name.with_context(|| format!("{pod:?} is not a broker pod; expected a name such as orders-1"))?;
        clusters.insert(name.to_owned());
    }
    let mut names = clusters.into_iter();
    let first = names.next().context("specify at least one pod")?;
    if let Some(other) = names.next() {
        bail!("the pods belong to different clusters, {first} and {other}; run the command once for each cluster");
    }
    Ok(first)
}

/// Returns the message to print.
async fn apply(
    kubernetes: &Kubernetes,
    name: Option<&str>,
    change: &Override,
    settings: Settings,
) -> anyhow::Result<String> {
    let mut observed = kubernetes.cluster(name).await?;
    let name = observed.name().to_owned();
    change.check(&observed)?;
    let is_new = !change.is_set(&observed);
    if is_new && let Some(warning) = change.warning(&observed).filter(|_| !settings.dry_run && !settings.yes) {
        let without_terminal = format!("{warning}. Nothing was changed; pass --yes to confirm");
        prompt::confirm(&format!("{warning}. Continue?"), &without_terminal)?;
    }
    let mut conflicts = 0;
    while !change.is_set(&observed) {
        match annotate(kubernetes, &observed, change, settings.dry_run).await {
            Ok(()) if settings.dry_run => {
                return Ok(format!("{} (dry run: nothing was changed)", change.dry_run_text(&observed)));
            }
            Ok(()) => {}
            Err(kube::Error::Api(refusal)) if refusal.code == 409 && conflicts < MAX_CONFLICTS => conflicts += 1,
            Err(error) => {
                return Err(api_error(error)).with_context(|| format!("cannot annotate BrokerCluster {name}"));
            }
        }
        observed = kubernetes.cluster(Some(&name)).await?;
        change.check(&observed)?; // the cluster may have changed
    }
    if settings.dry_run {
        return Ok(format!("{} (dry run: nothing to change)", change.done(&name)));
    }
    let Some(limit) = settings.wait else {
        return Ok(format!("{}; not waiting for the result", change.requested(&name)));
    };
    let progress: Progress = Progress::new();
    let awaited = async {
        while let Some(pending) = change.pending(&observed) {
            progress.describe(&format!("waiting: {pending}"));
            tokio::time::sleep(POLL_INTERVAL).await;
            observed = kubernetes.cluster(Some(&name)).await?;
        }
        anyhow::Ok(())
    };
    let outcome = tokio::time::timeout(limit, awaited).await;
    match outcome {
        Ok(result) => result?,
        Err(_) => {
            let pending = change.pending(&observed).unwrap_or_default();
            bail!(
                "{}, but it has not taken effect after {} s: {pending}. The request stays in place. Follow it with \
                 {}, and check that the operator is running: `kubectl get pods -A -l \
                 app.kubernetes.io/name=understudy-operator`",
                change.requested(&name),
                limit.as_secs(),
                format_args!("`{} status {name} --watch`", crate::arguments::bin_name()),
            );
        }
    }
    let unchanged = if is_new { "" } else { " (nothing to change)" };
    Ok(format!("{}{unchanged}", change.done(&name)))
}

async fn annotate(
    kubernetes: &Kubernetes,
    observed: &ObservedCluster,
    change: &Override,
    dry_run: bool,
) -> Result<(), kube::Error> {
    let (annotation, value) = change.annotation(observed);
    // Do not overwrite a concurrent change to the list of fenced pods.
    let version = change.is_read_modify_write().then(|| observed.resource_version()).flatten();
    let mut patch = json!({ "metadata": { "annotations": { annotation: value } } });
    if let Some(version) = version {
        patch["metadata"]["resourceVersion"] = version.into();
    }
    let parameters = PatchParams { dry_run, ..PatchParams::default() };
    kubernetes.clusters().patch(observed.name(), &parameters, &Patch::Merge(patch)).await.map(drop)
}

#[cfg(test)]
mod tests;
