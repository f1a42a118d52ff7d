//! Opens the log at startup. A damaged log is replaced by an empty store if other replicas hold every confirmed
//! message.

use std::sync::Arc;

use anyhow::{Context, bail};
use understudy_journal::{
    Bypasses, DirStorage, Journal, OpenError, Options, Progress, Quarantine, StandbyFilter, StandbyState,
};
use understudy_lease::LeaseStore;
use understudy_node::{NodeStatus, Rebuild, Recovered, RoleStatus, Shared, fork};
use understudy_record::{Epoch, Frame, Index, LogId, StoreId};

use crate::config::Config;

/// Writing this many zeros delays one sync by about a millisecond.
const PREALLOCATION_BYTES: u64 = 256 << 10;

pub(crate) struct OpenLog {
    pub(crate) journal: Journal,
    pub(crate) recovered: Recovered,
    pub(crate) had_torn_tail: bool,
}

pub(crate) async fn open(config: &Arc<Config>, shared: &Arc<Shared>, bypasses: Bypasses) -> anyhow::Result<OpenLog> {
    let (config, shared) = (config.clone(), shared.clone());
    tokio::task::spawn_blocking(move || open_journal(&config, &shared.recovery, bypasses)).await?
}

fn open_journal(config: &Config, progress: &Progress, bypasses: Bypasses) -> anyhow::Result<OpenLog> {
    let directory = &config.data_dir;
    let storage = Arc::new(DirStorage::open(directory)?);
    let mut rebuild = Rebuild::new(config.seed, config.accept_differences);
    let fresh = StoreId(rand::random());
    // Keep one segment before the checkpoint, so that a backup that was briefly away needs no snapshot.
    let retain_bytes = config.segment_bytes;
    let options = Options { segment_bytes: config.segment_bytes, retain_bytes, ..Options::default() };
    let opened = Journal::open_mended(storage, options, fresh, progress, bypasses, &mut |frame| rebuild.take(frame));
    let (mut journal, recovery) =
        opened.with_context(|| format!("the log in {} cannot be opened", directory.display()))?;
    journal.set_preallocation(PREALLOCATION_BYTES);
    if let Some(cut) = &recovery.cut {
        tracing::warn!(segment = %cut.segment, offset = cut.offset, bytes = cut.bytes, "truncated an incomplete write at the end of the log");
    }
    for frame in prepare_role(config, &mut journal)? {
        rebuild.take(frame).map_err(anyhow::Error::from_boxed)?;
    }
    let recovered = rebuild.finish(&journal).map_err(anyhow::Error::msg)?;
    Ok(OpenLog { journal, recovered, had_torn_tail: recovery.cut.is_some() })
}

/// Checks that the store and the flags agree on whether this broker is a standby. Forks a promoted standby or a
/// restored backup file into a new log (rule 10). Returns the frames that it appended.
fn prepare_role(config: &Config, journal: &mut Journal) -> anyhow::Result<Vec<Frame>> {
    let directory = config.data_dir.display();
    let filter = config.standby.filter();
    match (config.standby.is_standby(), journal.standby_state()) {
        (false, None) => {}
        (true, Some(StandbyState::Following)) if journal.standby_filter() == filter.as_ref() => {}
        (true, Some(StandbyState::Following)) if journal.last().index == Index(0) => {
            journal.persist_following(filter)?
        }
        (true, Some(StandbyState::Following)) => bail!(
            "{directory} holds a standby that was made {}. Start it in the same way. To copy other queues, use an empty \
             directory",
            describe(journal.standby_filter())
        ),
        (true, None) if journal.known_epoch() == Epoch(0) => journal.persist_following(filter)?,
        (true, None | Some(StandbyState::Promoted)) => bail!(
            "{directory} holds a cluster's own data, so it cannot be a standby. If it was promoted, start it without \
             --replica-of. To follow another cluster, use an empty directory"
        ),
        (false, Some(StandbyState::Following)) => bail!(
            "{directory} holds a standby that was not promoted. Start it with --replica-of; to serve from it, then run \
             `understudy promote`"
        ),
        (false, Some(StandbyState::Promoted)) => {
            tracing::info!(last = %journal.last(), "starting a new cluster from a promoted standby or a backup file");
            return Ok(fork(journal, &config.name, LogId(rand::random()))?);
        }
    }
    Ok(Vec::new())
}

fn describe(filter: Option<&StandbyFilter>) -> String {
    let Some(filter) = filter else { return "without --replica-queues and --replica-vhosts".into() };
    let given = [("queues", filter.queues()), ("vhosts", filter.vhosts())].into_iter().filter(|(_, it)| !it.is_empty());
    let flags: Vec<_> = given.map(|(flag, pattern)| format!("--replica-{flag} '{pattern}'")).collect();
    format!("with {}", flags.join(" "))
}

pub(crate) fn is_damage(error: &anyhow::Error) -> bool {
    error.downcast_ref::<OpenError>().is_some_and(OpenError::is_damage)
}

/// This replica's place in the in-sync set. A member's log may hold the only copy of a confirmed message (rule 3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Membership {
    Outside,
    /// It is one of several members, or the set is unknown.
    Possible,
    /// It is the only member, or a standby, whose log may be the last copy of a lost cluster.
    Alone,
}

pub(crate) async fn membership(config: &Config, lease: &dyn LeaseStore) -> Membership {
    if config.standby.is_standby() {
        return Membership::Alone;
    }
    let read = lease
        .read()
        .await
        .inspect_err(|error| tracing::warn!("cannot tell whether other replicas are in sync: {error}"));
    match read.as_ref().ok().and_then(|it| it.lease()).map(|lease| lease.in_sync()) {
        Some(set) if set.iter().all(|member| member.name != config.name) => Membership::Outside,
        Some(set) if set.iter().all(|member| member.name == config.name) => Membership::Alone,
        _ => Membership::Possible,
    }
}

/// Moves the damaged log into quarantine if this replica is outside the in-sync set, and otherwise returns `damage`.
pub(crate) async fn quarantine(config: &Config, lease: &dyn LeaseStore, damage: anyhow::Error) -> anyhow::Result<()> {
    if membership(config, lease).await != Membership::Outside {
        return Err(damage);
    }
    let quarantine = Quarantine::of(&config.data_dir);
    let path = quarantine.path().display();
    if let Err(error) = quarantine.move_log() {
        return Err(damage.context(format!("cannot move the damaged log to {path}: {error}")));
    }
    tracing::error!(
        cause = %damage.root_cause(),
        "moved the damaged log to {path}; this replica resyncs from the primary and deletes that directory once it is \
         in sync"
    );
    Ok(())
}

/// Deletes a quarantined log once this replica is an in-sync backup. If a forced election (rule 1) makes it the primary
/// first, the damaged log may be the better copy, and is kept for an administrator.
pub(crate) async fn clear_quarantine(config: Arc<Config>, shared: Arc<Shared>) {
    let quarantine = Quarantine::of(&config.data_dir);
    if !quarantine.is_removable() {
        return;
    }
    let mut statuses = shared.status.subscribe();
    let ready = statuses.wait_for(NodeStatus::is_ready).await;
    let Ok(is_backup) = ready.map(|status| matches!(status.role, RoleStatus::Backup { .. })) else { return };
    if !quarantine.is_removable() {
        return; // the resync needed its space
    }
    let path = quarantine.path().display().to_string();
    let done = tokio::task::spawn_blocking(move || if is_backup { quarantine.remove() } else { quarantine.keep() });
    match done.await.unwrap_or_else(|error| Err(error.into())) {
        Ok(()) if is_backup => tracing::info!("in sync again: deleted the damaged log in {path}"),
        Ok(()) => tracing::warn!("elected before the resync: the damaged log in {path} stays until you delete it"),
        Err(error) => {
            tracing::warn!("cannot update {path}: {error}; delete it when you no longer need the damaged log")
        }
    }
}
