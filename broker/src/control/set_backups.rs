//! The `SetBackups` service: this set's file in the backup of a group. See "Backups of a group" in `docs/replication.md`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};
use understudy_core::Core;
use understudy_proto::set_backups_server::SetBackups;
use understudy_proto::{self as wire, CutStep};

use super::DisasterRecoveryService;
use crate::handle::{CoreHandle, RequestError};
use crate::link_gate::{Paused, Reason};
use crate::links::Links;
use crate::peers::FileEnd;

/// The longest pause of links. Other sets keep the messages in transit for twice as long.
const PAUSE_LIMIT: Duration = Duration::from_secs(5);

/// How long the last step waits for its commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

type Replies = mpsc::Sender<Result<wire::CutReply, Status>>;

pub(crate) struct SetBackupService {
    recovery: DisasterRecoveryService,
    files: Arc<OpenFiles>,
}

/// The files that are being sent, by the callers' IDs.
#[derive(Default)]
struct OpenFiles(Mutex<BTreeMap<u64, Weak<FileEnd>>>);

impl SetBackupService {
    pub(crate) fn new(recovery: DisasterRecoveryService) -> Self {
        Self { recovery, files: Arc::default() }
    }
}

impl OpenFiles {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Weak<FileEnd>>> {
        let mut files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        files.retain(|_, end| end.strong_count() > 0);
        files
    }
}

#[tonic::async_trait]
impl SetBackups for SetBackupService {
    type CreateStream = BoxStream<'static, Result<wire::SetBackupPart, Status>>;
    type CutStream = ReceiverStream<Result<wire::CutReply, Status>>;

    async fn create(&self, request: Request<wire::SetBackupRequest>) -> Result<Response<Self::CreateStream>, Status> {
        let end = Arc::new(FileEnd::default());
        self.files.lock().insert(request.get_ref().id, Arc::downgrade(&end));
        let parts = self.recovery.start_file(&request, Some(end.clone()))?;
        let wrap = move |part| wire::SetBackupPart { part: Some(part), can_end: end.is_possible() };
        Ok(Response::new(parts.map_ok(wrap).boxed()))
    }

    async fn cut(&self, request: Request<Streaming<wire::CutRequest>>) -> Result<Response<Self::CutStream>, Status> {
        let (replies, stream) = mpsc::channel(4); // room for every reply, so that sending never waits
        let (core, links) = (self.recovery.core.clone(), self.recovery.links.clone());
        let mut cut = Cut { core, links, files: self.files.clone(), steps: request.into_inner(), replies };
        tokio::spawn(async move {
            if let Some(status) = cut.run().await.err().filter(|status| status.code() != Code::Cancelled) {
                tracing::warn!("the backup of the group was not completed: {}", status.message());
                _ = cut.replies.try_send(Err(status));
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

struct Cut {
    core: CoreHandle,
    links: Arc<Links>,
    files: Arc<OpenFiles>,
    steps: Streaming<wire::CutRequest>,
    replies: Replies,
}

impl Cut {
    async fn run(&mut self) -> Result<(), Status> {
        let epoch = self.core.shared().status.borrow().epoch;
        let late = |_| Status::deadline_exceeded(format!("the sets did not end their files within {PAUSE_LIMIT:?}"));
        let id = tokio::time::timeout(PAUSE_LIMIT, self.expect(CutStep::Pause)).await.map_err(late)??;
        let end = self.files.lock().get(&id).and_then(Weak::upgrade).filter(|end| end.is_possible());
        let end = end.ok_or_else(|| Status::not_found("this broker has no such file with a complete snapshot"))?;
        let pause: Paused = self.links.pause(Reason::Backup).await;
        // Another backup may have begun the pause.
        tokio::time::timeout_at(pause.began() + PAUSE_LIMIT, self.end_file(&end)).await.map_err(late)??;
        drop(pause);
        let uncommitted = |_| Status::unavailable(format!("no record was committed within {COMMIT_TIMEOUT:?}"));
        tokio::time::timeout(COMMIT_TIMEOUT, self.core.commit_barrier()).await.map_err(uncommitted)??;
        if self.core.shared().status.borrow().epoch != epoch {
            return Err(RequestError::PrimaryChanged.into());
        }
        self.reply(wire::CutReply::default());
        Ok(())
    }

    /// Answers the first step, and takes the others. Links must be paused.
    async fn end_file(&mut self, end: &FileEnd) -> Result<(), Status> {
        let has_unfinished_pulls =
            self.core.inspect(Core::has_pull_receipts).await.ok_or(RequestError::PrimaryChanged)?;
        self.reply(wire::CutReply { has_unfinished_pulls });
        self.expect(CutStep::End).await?;
        end.fix(self.core.inspect(Core::last_index).await.ok_or(RequestError::PrimaryChanged)?);
        self.reply(wire::CutReply::default());
        self.expect(CutStep::Resume).await.map(drop)
    }

    /// Returns the backup's ID.
    async fn expect(&mut self, step: CutStep) -> Result<u64, Status> {
        match self.steps.message().await? {
            Some(request) if request.step() == step => Ok(request.id),
            Some(_) => Err(Status::invalid_argument(format!("expected the step {}", step.as_str_name()))),
            None => Err(Status::cancelled("the caller has given up")),
        }
    }

    fn reply(&self, reply: wire::CutReply) {
        _ = self.replies.try_send(Ok(reply)); // the next step reports a caller that has gone
    }
}
