//! `understudy seal` and `understudy unseal`. A running cluster is sealed through its primary. The stores of a stopped one are
//! marked, and its next primary writes the seal before it admits a client or starts a link.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use tonic::Code;
use understudy_journal::FileLock;
use understudy_journal::inspect::ReadOnlyDir;
use understudy_journal::{DirStorage, Mark, StandbyState};
use understudy_proto as proto;
use understudy_proto::disaster_recovery_client::DisasterRecoveryClient;
use understudy_record::SealClaim;

use crate::arguments::{SealOptions, UnsealOptions};
use crate::commands::admin::client::{Primary, Target, administrator};
use crate::commands::admin::retry::{RequestError, with_primary};
use crate::local::Directory;
use crate::local::cluster_file::ClusterFile;
use crate::output::print_line;
use crate::prompt;

const EFFECT: &str = "it serves no clients and runs no links until `understudy unseal`";

pub(crate) async fn seal(options: SealOptions) -> anyhow::Result<ExitCode> {
    if !options.data_dir.is_empty() {
        mark(&options.data_dir)?;
        print_line(format_args!("once every broker's directory is marked, the cluster starts sealed: {EFFECT}"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let target = options.target.try_into()?;
    let _lock = lock(&target)?;
    if let Target::Local(dir) = &target
        && let Some(_stopped) = Directory::if_unused(dir)?
    {
        mark(&stores(dir)?)?;
        print_line(format_args!("the cluster starts sealed: {EFFECT}"))?;
        return Ok(ExitCode::SUCCESS);
    }
    if !options.yes {
        prompt::confirm(
            "The cluster will close its clients and refuse new ones. Seal it?",
            "nothing was changed: pass --yes to seal the running cluster, which closes its clients",
        )?;
    }
    set_sealed(&target, true, None, "").await.map_err(|failure| failure.error)?;
    print_line(format_args!("the cluster is sealed: {EFFECT}"))?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn unseal(options: UnsealOptions) -> anyhow::Result<ExitCode> {
    let target = options.target.try_into()?;
    if !options.yes {
        prompt::confirm(
            "If the standby was promoted, both clusters will deliver the same messages. Unseal?",
            "nothing was changed: pass --yes to unseal; if the standby was promoted, both clusters will then deliver the same messages",
        )?;
    }
    let _lock = lock(&target)?;
    set_sealed(&target, false, options.force.then_some(SealClaim::Override), "")
        .await
        .map_err(|failure| failure.error)?;
    print_line("the cluster is unsealed and serves clients")?;
    Ok(ExitCode::SUCCESS)
}

/// Keeps other commands from sealing or unsealing a local cluster, which could undo the seal that a promotion relies on.
pub(super) fn lock(cluster: &Target) -> anyhow::Result<Option<FileLock>> {
    let Target::Local(dir) = cluster else { return Ok(None) };
    ClusterFile::read(dir)?;
    let path = dir.join("seal.lock");
    let file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
    let lock = FileLock::try_acquire(&file)
        .context("another `understudy promote`, `seal` or `unseal` is using this cluster; wait for it to end")?;
    Ok(Some(lock))
}

/// An empty `log_id` matches any cluster.
pub(super) async fn set_sealed(
    cluster: &Target,
    sealed: bool,
    claim: Option<SealClaim>,
    log_id: &str,
) -> Result<proto::SealReply, RequestError> {
    let call = async |primary: Primary| {
        let request = proto::with_caller(proto::SealRequest { sealed, log_id: log_id.into() }, &administrator());
        match DisasterRecoveryClient::new(primary.channel.clone()).seal(proto::with_seal_claim(request, claim)).await {
            Ok(reply) => Ok(Ok(reply.into_inner())),
            Err(status) if status.code() == Code::InvalidArgument => {
                Ok(Err(RequestError::not_sent(anyhow!("{}", status.message()))))
            }
            Err(status) => Err(status),
        }
    };
    with_primary(|| cluster.primary(), call).await?
}

/// The data directories of a local cluster. The paths in its cluster file are absolute, and would be wrong in a copy.
fn stores(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let brokers = ClusterFile::read(dir)?.brokers;
    let stores = brokers.iter().map(|broker| dir.join(&broker.name));
    let stores: Vec<_> = stores.filter(|store| store.join("store").exists()).collect();
    ensure!(!stores.is_empty(), "{} holds no broker's data", dir.display());
    Ok(stores)
}

/// Marks none unless all are stores of stopped brokers.
fn mark(stores: &[PathBuf]) -> anyhow::Result<()> {
    let mut locks = Vec::new();
    for store in stores {
        let shown = store.display();
        ensure!(store.join("store").exists(), "nothing was changed, because {shown} is not a broker's data directory");
        ensure!(
            !matches!(StandbyState::read(&ReadOnlyDir::new(store)), Ok(Some(StandbyState::Following))),
            "nothing was changed, because {shown} holds a standby; seal its source instead"
        );
        locks.push(DirStorage::open(store).context("nothing was changed; to seal a running cluster, use --brokers")?);
    }
    for store in stores {
        Mark::Seal.set(store, true).with_context(|| format!("cannot write {}", store.display()))?;
    }
    Ok(())
}
