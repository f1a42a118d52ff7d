//! Access to the core thread for the rest of the process: requests to it, and the status that it publishes.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use understudy_core::{AdminCommand, Core};
use understudy_node::{
    AdminOutcomes, AdminReply, ClientRoute, ControlEvent, Event, Flow, Inspection, SEAL_CLAIMED, Shared,
};
use understudy_record::{Index, Position, QueueType, SealClaim, ShortStr};

#[derive(Clone)]
pub(crate) struct CoreHandle {
    shared: Arc<Shared>,
    events: mpsc::Sender<Event>,
    /// Of new virtual hosts.
    default_queue_type: QueueType,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("the broker is shutting down")]
    ShuttingDown,
    #[error("the primary changed during the request; it may or may not have been applied")]
    PrimaryChanged,
    /// Nothing was changed. Usually this replica is not the primary.
    #[error("{0}")]
    Refused(String),
}

impl CoreHandle {
    pub(crate) fn new(shared: Arc<Shared>, events: mpsc::Sender<Event>, default_queue_type: QueueType) -> Self {
        Self { shared, events, default_queue_type }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(crate) fn events(&self) -> &mpsc::Sender<Event> {
        &self.events
    }

    /// Whether this replica is the primary and accepts clients.
    pub(crate) fn is_serving(&self) -> bool {
        *self.shared.door.borrow() == ClientRoute::Here
    }

    pub(crate) fn blocks_publishers(&self) -> bool {
        matches!(*self.shared.flow.borrow(), Flow::Blocked(_))
    }

    pub(crate) async fn send(&self, event: Event) -> Result<(), RequestError> {
        self.events.send(event).await.map_err(|_| RequestError::ShuttingDown)
    }

    /// Sends a request and waits for its reply.
    pub(crate) async fn ask<T>(&self, event: impl FnOnce(AdminReply<T>) -> ControlEvent) -> Result<T, RequestError> {
        let (reply, answer) = oneshot::channel();
        self.send(Event::Control(event(reply))).await?;
        answer.await.map_err(|_| RequestError::PrimaryChanged)?.map_err(RequestError::Refused)
    }

    /// Seals or unseals the cluster. Returns the position beyond which a sealed cluster confirms nothing.
    pub(crate) async fn seal(&self, sealed: bool, claim: Option<SealClaim>) -> Result<Position, Status> {
        match self.ask(|reply| ControlEvent::Seal(sealed, claim, reply)).await {
            // Callers repeat a request after any other refusal.
            Err(RequestError::Refused(why)) if why.starts_with(SEAL_CLAIMED) => Err(Status::invalid_argument(why)),
            outcome => Ok(outcome?),
        }
    }

    /// Runs `read` on the core thread, where it may see uncommitted changes. `None` unless this replica is the primary.
    pub(crate) async fn inspect<T: Send + 'static>(&self, read: impl FnOnce(&Core) -> T + Send + 'static) -> Option<T> {
        let (inspection, answer) = Inspection::new(read);
        self.send(Event::Control(ControlEvent::Inspect(inspection))).await.ok()?;
        answer.await.ok()
    }

    /// The sum of all slices of [`Core::distinct_bytes`].
    pub(crate) async fn distinct_bytes(&self, vhost: &ShortStr) -> Option<u64> {
        let (mut total, mut next): (u64, Option<Index>) = (0, Some(Index(0)));
        while let Some(from) = next {
            let vhost: ShortStr = vhost.clone();
            let (bytes, rest) = self.inspect(move |core| core.distinct_bytes(&vhost, from)).await?;
            (total, next) = (total + bytes, rest);
        }
        Some(total)
    }

    /// Succeeds only if no later primary had changed anything when it was called (rule 5).
    pub(crate) async fn commit_barrier(&self) -> Result<(), RequestError> {
        self.ask(ControlEvent::Barrier).await.map(drop)
    }

    /// Applies the commands without validation or an audit entry, and waits for their commit.
    pub(crate) async fn administer(&self, commands: Vec<AdminCommand>) -> Result<AdminOutcomes, RequestError> {
        let (commands, is_given): (Vec<AdminCommand>, Vec<bool>) =
            self.with_default_queue_type(commands).await.into_iter().unzip();
        let outcomes: AdminOutcomes = self.ask(|reply| ControlEvent::Administer(commands, reply)).await?;
        Ok(outcomes.into_iter().zip(is_given).filter_map(|(outcome, is_given)| is_given.then_some(outcome)).collect())
    }

    /// Adds a command after each that creates a virtual host, so that no queue is declared between them. Returns with
    /// each command whether it was given.
    async fn with_default_queue_type(&self, commands: Vec<AdminCommand>) -> Vec<(AdminCommand, bool)> {
        let (mut all, queue_type) = (Vec::with_capacity(commands.len()), self.default_queue_type);
        for command in commands {
            let added: Option<ShortStr> = match &command {
                _ if queue_type == QueueType::Classic => None,
                AdminCommand::AddVhost(spec) => Some(spec.name.clone()),
                _ => None,
            };
            all.push((command, true));
            if let Some(vhost) = added
                && let Some(Some(vhost)) = self.inspect(move |core| (!core.has_vhost(&vhost)).then_some(vhost)).await
            {
                all.push((AdminCommand::SetDefaultQueueType { vhost, queue_type }, false));
            }
        }
        all
    }
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Refused(reason) => Self::failed_precondition(reason),
            error => Self::unavailable(error.to_string()),
        }
    }
}
