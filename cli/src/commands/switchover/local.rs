//! Switchover in a local cluster: calls the primary directly. A forced election updates the Lease instead.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use tokio::time::timeout;
use understudy_election::{
    Contact, Decision, Elector, Force, LeaseTracker, Loss, ReplicaView, Spec, Timings, View, decide,
};
use understudy_lease::{LeaseStore, LocalLease, SwapError};
use understudy_proto::{self as proto, Said, read, wire_identity};
use understudy_record::{Identity, ReplicaName};

use super::outcome::Outcome;
use crate::control::{self, Tls};
use crate::local::cluster_file::{BrokerEntry, ClusterFile};
use crate::local::query::{self, Reply};
use crate::progress::Progress;
use crate::prompt;

/// Longer than the broker's own limit, so that its result arrives first.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Until the new primary sends confirms. Its predecessor replays its log meanwhile.
const SERVING_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a backup that has stalled may take to return to the in-sync set.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Between attempts within that time, each of which pauses publishers.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The longest interval between status reports from the new primary.
const INTERVAL_MS: u32 = 20;
/// A concurrent change of primary causes another attempt.
const MAX_ATTEMPTS: u32 = 5;

struct Local {
    file: ClusterFile,
    tls: Tls,
}

pub(super) async fn switchover(dir: &Path, to: Option<&str>) -> anyhow::Result<Outcome> {
    let local = Local::read(dir)?;
    let Some(backup) = to else { return attempt(&local, None).await };
    local.entry(backup)?;
    let (deadline, mut has_left): (Instant, bool) = (Instant::now() + REJOIN_TIMEOUT, false);
    loop {
        // After the deadline, the primary gives the refusal.
        while Instant::now() < deadline && local.is_outside(backup).await {
            has_left = true;
            tokio::time::sleep(Duration::from_millis(INTERVAL_MS.into())).await;
        }
        match attempt(&local, to).await {
            // A backup that has stalled can do so again during the attempt.
            Err(_) if Instant::now() < deadline && (has_left || local.is_outside(backup).await) => has_left = true,
            outcome => return outcome,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn attempt(local: &Local, to: Option<&str>) -> anyhow::Result<Outcome> {
    let mut first = None;
    let mut refusal = String::new();
    for _ in 0..MAX_ATTEMPTS {
        let replies = query::statuses(&local.file, &local.tls).await;
        let (primary, status) =
            query::primary(&local.file, &replies).context("cannot switch over: the cluster has no primary")?;
        let (name, epoch) = (primary.name.as_str(), status.epoch);
        let was = first.get_or_insert_with(|| (name.to_owned(), epoch)).clone();
        if to == Some(name) || (to.is_none() && was.0 != name) {
            return Ok(Outcome::already(name, Some(epoch)));
        }
        if was.1 == epoch && !refusal.is_empty() {
            break; // the primary is unchanged, so the refusal is final
        }
        let asked_at = Instant::now();
        match local.hand_over(name, epoch, to).await {
            Ok(reply) => {
                local.await_serving(&reply.primary, reply.epoch).await?;
                return Ok(Outcome::moved(&reply.primary, reply.epoch, name, asked_at.elapsed()));
            }
            Err(reason) => refusal = reason,
        }
        first = Some((was.0, epoch));
    }
    bail!("the switchover failed: {refusal}")
}

pub(super) async fn force(dir: &Path, to: &str, yes: bool) -> anyhow::Result<Outcome> {
    let local = Local::read(dir)?;
    local.entry(to)?;
    let store = LocalLease::new(&local.file.lease_dir);
    let mut confirmed = false;
    for _ in 0..MAX_ATTEMPTS {
        let replies = query::statuses(&local.file, &local.tls).await;
        if let Some((primary, status)) = query::primary(&local.file, &replies) {
            if primary.name == to {
                return Ok(Outcome::already(to, Some(status.epoch)));
            }
            if query::in_sync(status).contains(&to.to_owned()) {
                return switchover(dir, Some(to)).await; // loses nothing
            }
        }
        let decision = local.decide(&replies, &store, to).await?;
        let (reason, candidate) = match &decision {
            Decision::Elect { reason, candidate, .. } | Decision::Create { reason, candidate } => {
                (reason.to_string(), candidate)
            }
            Decision::Wait { reason, .. } => bail!("{reason}"),
            Decision::Blocked { reason } => bail!("{reason}"),
        };
        if candidate.name.as_str() != to {
            bail!(
                "cannot force {to}: it is not responding or its build is too old, and {} can be elected without data loss",
                candidate.name
            );
        }
        if !confirmed {
            prompt::confirm_data_loss(&reason, yes)?;
            confirmed = true;
            continue; // the prompt took time, so decide again
        }
        let written = match &decision {
            Decision::Elect { expected, lease, .. } => store.swap(expected, lease).await.map(|_| Some(lease.epoch().0)),
            Decision::Create { .. } => store.create().await.map(|_| None),
            Decision::Wait { .. } | Decision::Blocked { .. } => continue,
        };
        match written {
            Ok(Some(epoch)) => {
                local.promote(candidate, epoch).await;
                local.await_serving(to, epoch).await?;
                return Ok(Outcome::forced(to, epoch));
            }
            Ok(None) => {} // a blank Lease, which the next attempt fills in
            Err(SwapError::Conflict) => {}
            Err(error) => return Err(error).context("cannot update the Lease"),
        }
    }
    bail!("cannot force {to}: the Lease changed during every attempt; try again")
}

impl Local {
    /// Whether the backup follows the primary from outside the in-sync set.
    async fn is_outside(&self, backup: &str) -> bool {
        let replies = query::statuses(&self.file, &self.tls).await;
        let Some((_, status)) = query::primary(&self.file, &replies) else { return false };
        let outside = status.followers.iter().filter(|it| !it.in_sync && it.catch_up.is_none());
        outside.filter_map(|it| it.identity.as_ref()).any(|it| it.name == backup)
    }

    fn read(dir: &Path) -> anyhow::Result<Self> {
        let file = ClusterFile::read(dir)?;
        let tls = Tls::read(&file.tls_dir)?;
        Ok(Self { file, tls })
    }

    fn entry(&self, name: &str) -> anyhow::Result<&BrokerEntry> {
        let found = self.file.brokers.iter().find(|broker| broker.name == name);
        found.with_context(|| {
            let names: Vec<_> = self.file.brokers.iter().map(|broker| broker.name.as_str()).collect();
            format!("there is no broker {name:?}; the brokers are {}", names.join(", "))
        })
    }

    async fn hand_over(&self, primary: &str, epoch: u64, to: Option<&str>) -> Result<proto::HandOverReply, String> {
        let entry = self.entry(primary).map_err(|error| error.to_string())?;
        let mut client = control::client(entry.grpc, &self.tls).map_err(|error| error.to_string())?;
        let request = proto::HandOverRequest { epoch, to: to.unwrap_or_default().to_owned(), goes_away: false };
        let _progress: Progress = Progress::on_terminal("switching over");
        match timeout(SWITCHOVER_TIMEOUT, client.hand_over(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err(format!("{primary} did not respond within {} s", SWITCHOVER_TIMEOUT.as_secs())),
        }
    }

    /// Waits until the new primary has committed the first record of its epoch, after which it sends confirms.
    async fn await_serving(&self, name: &str, epoch: u64) -> anyhow::Result<()> {
        let entry = self.entry(name)?;
        let mut client = control::client(entry.grpc, &self.tls)?;
        let serving = async {
            let mut stream = client.watch(proto::WatchRequest { interval_ms: INTERVAL_MS }).await?.into_inner();
            let mut begun_at = None;
            while let Some(status) = stream.message().await? {
                if status.role() != proto::Role::Primary || status.epoch < epoch {
                    continue;
                }
                // The epoch began at or before this index.
                let begun_at = *begun_at.get_or_insert(status.last.map_or(0, |last| last.index));
                if status.epoch > epoch || status.committed >= begun_at {
                    return Ok(());
                }
            }
            Err(tonic::Status::unavailable("the broker closed the status stream"))
        };
        let within = SERVING_TIMEOUT.as_secs();
        let _progress: Progress = Progress::on_terminal(&format!("waiting for {name} to serve clients"));
        let served = timeout(SERVING_TIMEOUT, serving).await;
        served
            .with_context(|| {
                format!("{name} was elected but is not sending confirms after {within} s; check `understudy status`")
            })?
            .with_context(|| format!("{name} was elected, but its status cannot be read"))
    }

    /// Notifies the winner, which would otherwise see the Lease a moment later.
    async fn promote(&self, winner: &Identity, epoch: u64) {
        let Ok(entry) = self.entry(winner.name.as_str()) else { return };
        let Ok(mut client) = control::client(entry.grpc, &self.tls) else { return };
        let request = proto::PromoteRequest { epoch, primary: Some(wire_identity(winner)) };
        if let Ok(Err(error)) = timeout(SWITCHOVER_TIMEOUT, client.promote(request)).await {
            tracing::debug!(%error, "cannot notify the new primary; it will read the Lease itself");
        }
    }

    async fn decide(&self, replies: &[Reply], store: &LocalLease, to: &str) -> anyhow::Result<Decision> {
        let now = Duration::ZERO; // this decision has no earlier observations
        let mut tracker = LeaseTracker::default();
        tracker.observe(now, store.read().await.context("cannot read the Lease")?);
        let replicas: BTreeMap<ReplicaName, ReplicaView> = self
            .file
            .brokers
            .iter()
            .zip(replies)
            .map(|(broker, reply)| {
                let name = ReplicaName::new(&broker.name);
                let said = reply.as_ref().ok().map(|status| read(status, &self.file.cluster, &name, now));
                let view = match said {
                    Some(Ok(Said::Report(report))) => ReplicaView { contact: Contact::Reachable, report: Some(report) },
                    _ => ReplicaView { contact: Contact::Lost { since: now, how: Loss::Silent }, report: None },
                };
                (name, view)
            })
            .collect();
        let view = View {
            elector: Elector::Operator,
            register: tracker.register().clone(),
            spec: Spec {
                replicas: replicas.keys().cloned().collect(),
                processes_in_set: self.file.durability == "replicated",
                preferred: None,
                forced: Force::Named(ReplicaName::new(to)),
                ..Spec::default()
            },
            replicas,
            timings: Timings::default(),
        };
        Ok(decide(now, &view))
    }
}
