//! Forwards the API's requests to the other sets of a group.

use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use tokio::time::{Instant, timeout_at};
use understudy_management::{CallFailure, Caller, Members, Response, Sets};
use understudy_proto::management_client::ManagementClient;

use super::forward::{self, Failure};
use crate::group::Group;

pub(super) struct OtherSets {
    group: Arc<Group>,
    /// This broker's name.
    name: String,
}

impl OtherSets {
    pub(super) fn new(group: Arc<Group>, name: String) -> Self {
        Self { group, name }
    }
}

#[tonic::async_trait]
impl Sets for OtherSets {
    async fn members(&self) -> Option<Members> {
        let group = &self.group;
        group.await_view().await;
        let view = group.view().borrow().clone()?;
        Some(Members {
            group: view.name.clone(),
            own: group.own_set()?.to_owned(),
            first: view.sets.first()?.name.clone(),
            sets: view.sets.iter().map(|set| (set.name.clone(), set.state)).collect(),
        })
    }

    async fn call(
        &self,
        set: &str,
        caller: &Caller,
        request: Request<Bytes>,
        deadline: Instant,
    ) -> Result<Response, CallFailure> {
        let (group, sent) = (&self.group, forward::to_wire(caller, &self.name, &request));
        // Connect first, to distinguish a request that was never sent from one that was not answered.
        let connected = timeout_at(deadline, group.connect(set)).await;
        let late = |_| Err(format!("cannot reach the primary of set '{set}' in time"));
        connected.unwrap_or_else(late).map_err(CallFailure::NotSent)?;
        let answer = group.call(set, async |channel| Ok(forward::call(ManagementClient::new(channel), sent).await));
        let outcome = match request.method().is_safe() {
            true => timeout_at(deadline, answer).await.map_err(|_| CallFailure::Unanswered)?,
            false => answer.await,
        };
        let failure = match outcome {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(Failure::Final(error))) => return Ok(error.into_response()),
            Ok(Err(Failure::NotSent(cause))) => CallFailure::NotSent(format!("set '{set}': {cause}")),
            Ok(Err(Failure::Unanswered)) | Err(_) => CallFailure::Unanswered,
        };
        group.forget(set);
        Err(failure)
    }

    async fn settle(&self) {
        self.group.settle().await;
    }

    async fn request_catalog(&self) {
        self.group.request_catalog().await;
    }
}
