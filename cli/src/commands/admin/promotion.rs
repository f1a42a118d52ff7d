//! `understudy promote` and `understudy unseal`.

use std::fs::File;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use tokio::time::Instant;
use tonic::Code;
use tonic::transport::Channel;
use understudy_proto as proto;
use understudy_proto::disaster_recovery_client::DisasterRecoveryClient;
use understudy_text::escape;

use super::client::{Primary, Target, administrator};
use super::retry::{RequestError, with_primary};
use crate::arguments::{PromoteOptions, UnsealOptions};
use crate::control::{self, Tls};
use crate::local::cluster_file::ClusterFile;
use crate::local::query;
use crate::output::{mebibytes, print_line};
use crate::prompt;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The standby answers after one sync of its disk.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for the promoted cluster. It confirms once its backups have copied the data.
const SERVING_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn promote(options: PromoteOptions) -> anyhow::Result<ExitCode> {
    let mut standby = Standby::connect(&options.dir).await?;
    let began;
    let last = match options.source_dir {
        Some(source) => {
            began = Instant::now();
            let (source, timeout) = (Target::Local(source), Duration::from_secs(options.timeout.into()));
            let _lock = lock(&source)?;
            standby.take_over(&source, timeout, options.yes).await?
        }
        None => {
            prompt::confirm_data_loss(&possible_loss(&standby.status), options.yes)?;
            began = Instant::now();
            let promoted = standby.promote(None).await;
            promoted.map_err(|status| {
                anyhow!("{}; `understudy status` shows whether the standby is promoted", status.message())
            })?
        }
    };
    print_line(format_args!("promoted the standby at position {}:{} of its source", last.epoch, last.index))?;
    eprintln!("messages that are not replicated (x-understudy-replicate) are not on the standby");
    print_line(await_confirms(&options.dir, began).await)?;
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
    seal(&target, false, "").await.map_err(|failure| failure.error)?;
    print_line("the cluster is unsealed and serves clients")?;
    Ok(ExitCode::SUCCESS)
}

/// Keeps other commands from sealing or unsealing a local cluster, which could undo the seal that a promotion relies on.
fn lock(cluster: &Target) -> anyhow::Result<Option<File>> {
    let Target::Local(dir) = cluster else { return Ok(None) };
    ClusterFile::read(dir)?;
    let path = dir.join("seal.lock");
    let file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
    file.try_lock().context("another `understudy promote` or `unseal` is using this cluster; wait for it to end")?;
    Ok(Some(file))
}

struct Standby {
    client: DisasterRecoveryClient<Channel>,
    log_id: String,
    status: proto::Standby,
}

impl Standby {
    /// Fails unless the cluster is a standby with a complete copy.
    async fn connect(dir: &Path) -> anyhow::Result<Self> {
        let file = ClusterFile::read(dir)?;
        let tls = Tls::read(&file.tls_dir)?;
        let (broker, reply) =
            file.brokers.iter().zip(query::statuses(&file, &tls).await).next().context("the cluster has no broker")?;
        let proto::Status { standby, log_id, .. } = reply.map_err(|reason| {
            anyhow!("cannot reach the standby ({reason}); start it with `understudy dev --replica-of`, even if the source is down")
        })?;
        let status = standby.with_context(|| {
            format!("the cluster in {} is not a standby; it may be promoted already", dir.display())
        })?;
        ensure!(
            status.complete.is_some(),
            "the standby has no complete copy of its source yet; watch it with `understudy status`"
        );
        Ok(Self { client: DisasterRecoveryClient::new(control::connected(broker.grpc, &tls).await?), log_id, status })
    }

    /// Seals the source, and promotes the standby as soon as it has the seal.
    async fn take_over(&mut self, source: &Target, timeout: Duration, yes: bool) -> anyhow::Result<proto::Position> {
        ensure!(!self.status.promoted, "the standby is promoted already, so its source must stay sealed");
        let problem = &self.status.problem;
        ensure!(
            problem.is_empty(),
            "nothing was changed, because the standby does not follow its source ({problem}); fix that, or use --emergency. If an \
 earlier attempt has sealed the source, it is still sealed"
        );
        ensure!(!self.log_id.is_empty(), "nothing was changed, because the standby is restarting; try again");
        let reply = seal(source, true, &self.log_id).await.map_err(|failure| match failure.may_be_applied {
            true => failure
                .error
                .context("the source may be sealed; run this command again, or `understudy unseal` on the source"),
            false => failure.error.context("cannot seal the source, so nothing was changed"),
        })?;
        let sealed_at = reply.position.context("the source is sealed, but its reply has no position")?;
        if reply.was_sealed && !yes {
            const RISK: &str =
                "the source was sealed already; if another standby was promoted, both will deliver the same messages";
            prompt::confirm(
                &format!("Note that {RISK}. Promote this one?"),
                &format!("{RISK}. Pass --yes to promote this one"),
            )?;
        }
        print_line(format_args!("sealed the source at position {}:{}", sealed_at.epoch, sealed_at.index))?;
        let deadline = Instant::now() + timeout;
        let refusal = loop {
            match self.promote(Some(sealed_at)).await {
                Ok(last) => return Ok(last),
                Err(status) if status.code() != Code::OutOfRange => bail!(
                    "the source is sealed, and the standby may be promoted ({}); check it with `understudy status`, then run \
                     this command again, or `understudy unseal` on the source",
                    status.message()
                ),
                Err(status) if Instant::now() >= deadline => break status,
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        };
        let refusal = refusal.message();
        ensure!(!reply.was_sealed, "{refusal}; the source stays sealed, as it was before");
        match seal(source, false, &self.log_id).await {
            Ok(_) => bail!("the promotion was cancelled and the source serves again, because {refusal}"),
            Err(failure) => Err(failure
                .error
                .context(format!("{refusal}, and the source is still sealed; run `understudy unseal` on it"))),
        }
    }

    async fn promote(&mut self, required: Option<proto::Position>) -> Result<proto::Position, tonic::Status> {
        let request = proto::PromoteStandbyRequest { log_id: self.log_id.clone(), required };
        let reply = tokio::time::timeout(
            RESPONSE_TIMEOUT,
            self.client.promote_standby(proto::with_caller(request, &administrator())),
        );
        let reply = reply.await.map_err(|_| tonic::Status::deadline_exceeded("no response from the standby"))??;
        Ok(reply.into_inner().last.unwrap_or_default())
    }
}

async fn seal(source: &Target, sealed: bool, log_id: &str) -> Result<proto::SealReply, RequestError> {
    let call = async |primary: Primary| {
        let request = proto::with_caller(proto::SealRequest { sealed, log_id: log_id.into() }, &administrator());
        match DisasterRecoveryClient::new(primary.channel.clone()).seal(request).await {
            Ok(reply) => Ok(Ok(reply.into_inner())),
            Err(status) if status.code() == Code::InvalidArgument => {
                Ok(Err(RequestError::not_sent(anyhow!("{}", status.message()))))
            }
            Err(status) => Err(status),
        }
    };
    with_primary(|| source.primary(), call).await?
}

fn possible_loss(standby: &proto::Standby) -> String {
    let proto::Position { epoch, index } = standby.complete.unwrap_or_default();
    let loss = match standby.lag {
        Some(lag) => format!(
            "Its source last reported {:.1} s ago, when the standby lacked {} records ({}). Messages confirmed in at least the last {:.1} s \
             may be lost, and messages consumed in that time are delivered again.",
            standby.reported_ms_ago as f64 / 1000.0,
            lag.records,
            mebibytes(lag.bytes),
            lag.age_ms.max(standby.reported_ms_ago) as f64 / 1000.0,
        ),
        None => "It has had no report of its lag since it started, so the number of later records is unknown. Their messages are lost.".into(),
    };
    format!(
        "The standby has the source's log up to position {epoch}:{index}. {loss} The source is not stopped: keep clients away from it."
    )
}

/// Describes the promoted cluster once it confirms messages, or after a timeout.
async fn await_confirms(dir: &Path, began: Instant) -> String {
    let deadline = Instant::now() + SERVING_TIMEOUT;
    let mut state = "has no primary yet".to_owned();
    while Instant::now() < deadline {
        if let Ok(file) = ClusterFile::read(dir)
            && let Ok(tls) = Tls::read(&file.tls_dir)
            && let Some((broker, status)) = query::primary(&file, &query::statuses(&file, &tls).await)
        {
            if status.confirms_held.is_empty() && status.in_sync.len() >= file.min_in_sync.into() {
                return format!(
                    "the new cluster confirms messages at {}, after {:.1} s",
                    broker.amqp,
                    began.elapsed().as_secs_f64()
                );
            }
            state = format!("delivers at {}, and confirms once its backups have copied the data", broker.amqp);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    format!(
        "the new cluster {state}; watch it with `understudy status --dir {} --watch`",
        escape(&dir.display().to_string())
    )
}
