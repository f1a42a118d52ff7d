//! `understudy promote`, `seal` and `unseal`.

mod direct;
mod kubernetes;
mod local;
mod seal;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use tokio::time::Instant;
use tonic::Code;
use tonic::transport::Channel;
use understudy_proto as proto;
use understudy_proto::disaster_recovery_client::DisasterRecoveryClient;
use understudy_record::{SealClaim, StoreId};

use self::kubernetes::StandbyCluster;
use self::seal::{lock, set_sealed};
pub(crate) use self::seal::{seal, unseal};
use super::client::{Target, administrator};
use crate::arguments::{KubeOptions, PromoteOptions};
use crate::output::{LINKS_PAUSED, mebibytes, print_line};
use crate::progress::Progress;
use crate::prompt;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The standby answers after one sync of its disk.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for the promoted cluster. It confirms once its backups have copied the data.
const SERVING_TIMEOUT: Duration = Duration::from_secs(30);

const SEAL_THE_SOURCE: &str = "if the source runs again, its shovels and federation links take messages that this cluster then never \
                               receives; run `understudy seal` on the source before it starts";

pub(crate) async fn promote(options: PromoteOptions) -> anyhow::Result<ExitCode> {
    let (source, timeout) = (source_of(&options), Duration::from_secs(options.timeout.into()));
    let outcome = match Target::try_from(options.standby)? {
        Target::Kubernetes { kube_options, name } => {
            let cluster = StandbyCluster::find(kube_options, name).await?;
            let (mut standby, _forward) = cluster.connect().await?;
            let began = standby.switch_or_resume(source, timeout, options.yes).await?;
            cluster.remove_replica_of().await?;
            cluster.await_confirms(began).await
        }
        Target::Local(dir) => {
            let began = local::connect(&dir).await?.switch(source, timeout, options.yes).await?;
            local::await_confirms(&dir, began).await
        }
        Target::Direct { brokers, tls_dir } => {
            direct::connect(&brokers, &tls_dir).await?.switch_or_resume(source, timeout, options.yes).await?;
            direct::NEXT_STEP.into()
        }
    };
    print_line(outcome)?;
    print_line(LINKS_PAUSED)?;
    if options.emergency {
        print_line(SEAL_THE_SOURCE)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// `None` for an emergency promotion.
fn source_of(options: &PromoteOptions) -> Option<Target> {
    if let Some(tls_dir) = options.source_brokers_tls_dir.clone() {
        return Some(Target::Direct { brokers: options.source_brokers.clone(), tls_dir });
    }
    let Some(name) = options.source_cluster.clone() else { return options.source_dir.clone().map(Target::Local) };
    let standby = options.standby.kube_options.clone();
    let kube_options = KubeOptions {
        namespace: options.source_namespace.clone().or(standby.namespace),
        // The standby's context means nothing in another file.
        context: options.source_context.clone().or(standby.context.filter(|_| options.source_kubeconfig.is_none())),
        kubeconfig: options.source_kubeconfig.clone().or(standby.kubeconfig),
    };
    Some(Target::Kubernetes { kube_options, name })
}

struct Standby {
    client: DisasterRecoveryClient<Channel>,
    log_id: String,
    store: StoreId,
    status: proto::Standby,
}

impl Standby {
    /// Fails unless the cluster is a standby with a complete copy.
    fn new(channel: Channel, reply: proto::Status, cluster: &str) -> anyhow::Result<Self> {
        let status =
            reply.standby.with_context(|| format!("{cluster} is not a standby; it may be promoted already"))?;
        ensure!(
            status.complete.is_some(),
            "the standby has no complete copy of its source yet; watch it with `understudy status`"
        );
        let store: Option<StoreId> = reply.identity.and_then(|identity| identity.store.parse().ok());
        let store: StoreId = store.context("the standby did not name its store; try again")?;
        Ok(Self { client: DisasterRecoveryClient::new(channel), log_id: reply.log_id, store, status })
    }

    /// Like [`Self::switch`], but accepts a standby that an interrupted attempt has promoted.
    async fn switch_or_resume(
        &mut self,
        source: Option<Target>,
        timeout: Duration,
        yes: bool,
    ) -> anyhow::Result<Instant> {
        if !self.status.promoted {
            return self.switch(source, timeout, yes).await;
        }
        if let Some(source) = &source {
            check_still_sealed(source.status().await, &self.log_id)?;
        }
        Ok(Instant::now())
    }

    /// Performs a planned promotion or, without a source, an emergency promotion. Returns when it began.
    async fn switch(&mut self, source: Option<Target>, timeout: Duration, yes: bool) -> anyhow::Result<Instant> {
        if self.status.partial {
            let loss = "this standby copies only chosen queues. All other queues will be empty, and their messages stay only in the source";
            prompt::confirm_data_loss(loss, yes)?;
        }
        if source.is_none() {
            prompt::confirm_data_loss(&possible_loss(&self.status), yes)?;
        }
        let began = Instant::now();
        let last = match source {
            Some(source) => {
                let _lock = lock(&source)?;
                self.take_over(&source, timeout, yes).await?
            }
            None => self.promote(None).await.map_err(|status| {
                anyhow!("{}; `understudy status` shows whether the standby is promoted", status.message())
            })?,
        };
        print_line(format_args!("promoted the standby at position {}:{} of its source", last.epoch, last.index))?;
        eprintln!("messages that are not replicated (x-understudy-replicate) are not on the standby");
        Ok(began)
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
        let reply =
            set_sealed(source, true, None, &self.log_id).await.map_err(|failure| match failure.may_be_applied {
                true => failure
                    .error
                    .context("the source may be sealed; run this command again, or `understudy unseal` on the source"),
                false => failure.error.context("cannot seal the source, so nothing was changed"),
            })?;
        if reply.was_sealed && !yes {
            const RISK: &str =
                "the source was sealed already; if another standby was promoted, both will deliver the same messages";
            prompt::confirm(
                &format!("Note that {RISK}. Promote this one?"),
                &format!("{RISK}. Pass --yes to promote this one"),
            )?;
        }
        // The claim follows the question, so that declining leaves none.
        let claimed = set_sealed(source, true, Some(SealClaim::Take(self.store)), &self.log_id).await;
        let claimed = claimed
            .map_err(|failure| failure.error.context("the source is sealed, and this standby was not promoted"))?;
        let sealed_at = claimed.position.context("the source is sealed, but its reply has no position")?;
        print_line(format_args!("sealed the source at position {}:{}", sealed_at.epoch, sealed_at.index))?;
        let deadline = Instant::now() + timeout;
        let _progress: Progress = Progress::on_terminal("waiting for the standby to catch up");
        let refusal = loop {
            match self.promote(Some(sealed_at)).await {
                Ok(last) => return Ok(last),
                Err(status) if status.code() != Code::OutOfRange => bail!(
                    "the source is sealed, and the standby may be promoted ({}); check it with `understudy status`, then run \
                     this command again or, if it is not promoted, `understudy unseal --force` on the source",
                    status.message()
                ),
                Err(status) if Instant::now() >= deadline => break status,
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        };
        let refusal = refusal.message();
        match set_sealed(source, reply.was_sealed, Some(SealClaim::Release(self.store)), &self.log_id).await {
            Ok(_) if reply.was_sealed => bail!("{refusal}; the source stays sealed, as it was before"),
            Ok(_) => bail!("the promotion was cancelled and the source serves again, because {refusal}"),
            Err(failure) => Err(failure
                .error
                .context(format!("{refusal}, and the source is still sealed; run `understudy unseal --force` on it"))),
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

/// A planned promotion may be resumed only while the standby's own source serves no clients.
fn check_still_sealed(source: anyhow::Result<proto::Status>, log_id: &str) -> anyhow::Result<()> {
    let problem = match source {
        Err(error) => format!("the source cannot be checked ({error:#})"),
        Ok(source) if log_id.is_empty() || source.log_id != log_id => "the source does not have its log ID".into(),
        Ok(source) if !source.sealed => "the source is not sealed and may have newer messages".into(),
        Ok(_) => return Ok(()),
    };
    bail!(
        "nothing was changed: the standby is promoted already, but {problem}. To start it anyway, keep clients away \
         from the source and use --emergency; messages that the source confirmed after the promotion are lost"
    )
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
        "The standby has the source's log up to position {epoch}:{index}. {loss} The source is not stopped: seal it with `understudy seal`."
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::{Arguments, Command};

    fn source(line: &str) -> Result<String, clap::Error> {
        let Command::Promote(options) = Arguments::try_parse_from(line.split(' '))?.command else { unreachable!() };
        let Some(Target::Kubernetes { kube_options, name }) = source_of(&options) else { return Ok("none".into()) };
        let KubeOptions { namespace, context, kubeconfig } = kube_options;
        let parts = [kubeconfig.map(|path| path.display().to_string()), context, namespace, Some(name)];
        Ok(parts.map(Option::unwrap_or_default).join("/"))
    }

    #[test]
    fn a_planned_promotion_resumes_only_while_its_source_is_sealed() {
        let status = |sealed, log_id: &str| Ok(proto::Status { sealed, log_id: log_id.into(), ..Default::default() });
        check_still_sealed(status(true, "a"), "a").unwrap();
        for (source, log_id, expected) in [
            (status(false, "a"), "a", "not sealed"),
            (status(true, "b"), "a", "log ID"),
            (status(true, ""), "", "log ID"),
            (Err(anyhow!("no primary")), "a", "cannot be checked (no primary)"),
        ] {
            let error = check_still_sealed(source, log_id).unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains("--emergency"), "{error}");
        }
    }

    #[test]
    fn the_source_defaults_to_the_place_of_the_standby() {
        for (flags, expected) in [
            ("--source-cluster a", "file/west/shop/a"),
            ("--source-cluster a --source-context east --source-namespace old", "file/east/old/a"),
            ("--source-cluster a --source-kubeconfig other", "other//shop/a"),
            ("--emergency", "none"),
        ] {
            let line = format!("understudy promote -c b -n shop --context west --kubeconfig file {flags}");
            assert_eq!(source(&line).unwrap(), expected);
        }
        for flags in ["", " --emergency --source-cluster a", " --emergency --source-context east"] {
            assert!(source(&format!("understudy promote -c b{flags}")).is_err(), "{flags}");
        }
    }
}
