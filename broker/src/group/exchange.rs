//! The coordinator's task for one set: it sends the catalog, collects reports, and starts the moves of a drain. The
//! task for the first set itself makes no calls.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tonic::Status;
use understudy_group::{Configuration, Peer, Report, next_move};
use understudy_proto as wire;
use understudy_proto::catalog_client::CatalogClient;
use understudy_proto::placement_change::Action;

use super::Group;
use super::coordinator::{Publication, Round};
use super::member::Applied;
use super::wire::read_configuration;

/// The time between reports: normally, during a move, and after a failure.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MOVE_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

const IS_AHEAD: &str = "it has applied a newer catalog than the first set has, so it ignores this one; the first set seems \
                        to have lost data, or to have been restored from an older backup";

/// The configuration and report of a joining set that has definitions which the catalog lacks.
pub(super) struct Description {
    pub(super) configuration: Configuration,
    pub(super) report: Arc<Report>,
}

pub(super) struct Exchange {
    group: Arc<Group>,
    set: String,
    rounds: watch::Receiver<Option<Round>>,
    description: watch::Sender<Option<Arc<Description>>>,
}

impl Exchange {
    pub(super) fn new(
        group: Arc<Group>,
        set: &str,
        rounds: watch::Receiver<Option<Round>>,
    ) -> (Self, watch::Receiver<Option<Arc<Description>>>) {
        let (description, described) = watch::channel(None);
        (Self { group, set: set.to_owned(), rounds, description }, described)
    }

    pub(super) async fn run(mut self) {
        loop {
            let Some(round) = self.rounds.borrow_and_update().clone() else { return };
            let interval = match self.step(&round).await {
                Ok(true) => continue,
                Ok(false) if round.moving.contains(&self.set) => MOVE_INTERVAL,
                Ok(false) => POLL_INTERVAL,
                Err(status) => {
                    let error = Some(status.message().to_owned());
                    self.group.board.update(&self.set, round.ticket, |peer| peer.error = error);
                    RETRY_INTERVAL
                }
            };
            if let Ok(Err(_)) = tokio::time::timeout(interval, self.rounds.changed()).await {
                return;
            }
        }
    }

    /// Gets one report, and sends the catalog if the set needs it. Returns whether another step is due at once.
    async fn step(&self, round: &Round) -> Result<bool, Status> {
        let (board, catalog) = (&self.group.board, &round.publication.catalog);
        let known = board.peer(&self.set).unwrap_or_default();
        // A set with problems gets the catalog again, because applying it shows whether they are resolved.
        let sends = !known.has_applied(catalog.stamp) || !known.report.problems.is_empty();
        let (mut report, configuration) = match catalog.state.own_set() == self.set {
            true => (self.own_report(&round.publication).await?, None),
            false => self.sync(sends.then(|| round.publication.message.clone())).await?,
        };
        let is_applied = report.applied == Some(catalog.stamp);
        if sends && !is_applied && !report.is_ready && configuration.is_none() && report.problems.is_empty() {
            report.problems.push(IS_AHEAD.to_owned());
        }
        let (report, is_joining) = (Arc::new(report), configuration.is_some());
        let is_news = is_joining || allows_decisions(&known, &report);
        // The set has a new primary or has requested the catalog, so it must be sent again.
        let needs_catalog = !sends && !is_applied;
        board.update(&self.set, if needs_catalog { 0 } else { round.ticket }, |peer| {
            (peer.report, peer.error) = (report.clone(), None);
        });
        self.description
            .send_replace(configuration.map(|configuration| Arc::new(Description { configuration, report })));
        if is_news {
            board.announce();
        }
        Ok(needs_catalog || (!is_joining && self.drain(round).await?))
    }

    async fn own_report(&self, Publication { catalog, .. }: &Publication) -> Result<Report, Status> {
        let (stamp, hints) = (catalog.stamp, catalog.hints.clone());
        self.group.report(&Applied { epoch: stamp.epoch, stamp: Some(stamp), hints, ..Applied::default() }).await
    }

    async fn sync(&self, catalog: Option<wire::GroupCatalog>) -> Result<(Report, Option<Configuration>), Status> {
        let call = |mut set: CatalogClient<_>, to| async move { set.sync(wire::CatalogSync { to, catalog }).await };
        let reply = self.group.call_catalog(&self.set, call).await?;
        let unreadable =
            |why: String| Status::internal(format!("the report of set '{}' cannot be read: {why}", self.set));
        let report = serde_json::from_str(&reply.report).map_err(|error| unreadable(error.to_string()))?;
        Ok((report, reply.configuration.map(read_configuration).transpose().map_err(unreadable)?))
    }

    /// Starts the next move out of a draining set. Returns whether it started one.
    async fn drain(&self, round: &Round) -> Result<bool, Status> {
        let board = &self.group.board;
        let (mut has_begun, mut refusal) = (false, None);
        if let Some((vhost, to)) = next_move(&round.publication.catalog, &self.set, &board.peers()) {
            let refused = self.group.place_at(&self.set, &vhost, Action::MoveTo(to.clone())).await?;
            refusal = refused.map(|why| format!("it cannot move vhost '{vhost}' to set '{to}': {why}"));
            has_begun = refusal.is_none();
            if has_begun {
                tracing::info!(set = self.set, ?vhost, to, "moving a virtual host out of a draining set");
            }
        }
        board.update(&self.set, 0, |peer| peer.refusal = refusal);
        Ok(has_begun)
    }
}

/// Whether the set was unreachable, or its report has changed in more than its statistics.
fn allows_decisions(known: &Peer, report: &Report) -> bool {
    let placements = |report: &Report| {
        report.vhosts.iter().map(|held| (held.name.clone(), held.generation, held.role.clone())).collect::<Vec<_>>()
    };
    known.error.is_some()
        || known.report.is_ready != report.is_ready
        || (known.report.applied, known.report.holds_nothing()) != (report.applied, report.holds_nothing())
        || placements(&known.report) != placements(report)
}
