//! Promotes a standby for `spec.replicaOf.promote`, and records that on the BrokerCluster. A planned promotion first
//! claims the source's seal, through the standby. The broker decides whether it has received that seal.

use std::time::Duration;

use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};
use understudy_crds::{BrokerCluster, Promote};
use understudy_lease::with_causes;
use understudy_proto::disaster_recovery_client::DisasterRecoveryClient;
use understudy_proto::{self as wire, ClaimSealRequest, PromoteStandbyRequest};

use super::context::Context;
use super::job::{API_TIMEOUT, RetryingJob, with_timeout};
use super::observe::Observer;
use super::observe::peer::{Address, endpoint};
use crate::model::stored::PROMOTED_ANNOTATION;

const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The standby answers after one sync of its disk.
const REPLY_WITHIN: Duration = Duration::from_secs(15);
/// Interval at which the standby is asked whether the claim has reached it.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A source that has been silent for longer may have been unsealed.
const MAX_SILENCE_MS: u64 = 3_000;

#[derive(Default)]
pub(crate) struct StandbyPromotion {
    obstacle: Option<String>,
    is_done: bool,
    job: RetryingJob,
}

impl StandbyPromotion {
    /// Reason and message for the `Ready` condition.
    pub(crate) fn text(&self, cx: &Context) -> Option<(&'static str, String)> {
        cx.assignment.promote?;
        Some(match &self.obstacle {
            Some(obstacle) => ("PromotionPending", format!("the standby is not promoted yet: {obstacle}")),
            None => ("Promoting", "promoting the standby".into()),
        })
    }

    pub(crate) fn step(
        &mut self,
        cx: &Context,
        observer: &Observer,
    ) -> Option<impl Future<Output = Result<(), String>> + use<>> {
        let (mode, name) = (cx.assignment.promote?, cx.replicas().next()?);
        let status: Option<&wire::Status> = observer.state().replica(&name)?.live_status(cx.now());
        let request = if cx.cluster().orders.paused { Err("reconciliation is paused") } else { request(mode, status) };
        let request: Option<PromoteStandbyRequest> = request.map_err(|why| self.obstacle = Some(why.into())).ok()?;
        let store: String = status?.identity.as_ref()?.store.clone();
        let (address, api, cluster) = (observer.address(cx, &name)?, cx.api::<BrokerCluster>(), cx.cluster());
        let mark = json!({"metadata": {"uid": cluster.uid, "annotations": {PROMOTED_ANNOTATION: cluster.uid}}});
        let name: String = cluster.name.to_string();
        self.job.try_start(cx.now()).then_some(async move {
            if let Some(request) = request {
                timeout(REPLY_WITHIN, Box::pin(promote(&address, request, store)))
                    .await
                    .map_err(|_| "it did not answer")??;
            }
            with_timeout(API_TIMEOUT, api.patch(&name, &PatchParams::default(), &Patch::Merge(mark))).await.map(drop)
        })
    }

    pub(crate) fn handle_result(&mut self, cx: &Context, result: Result<(), String>) {
        self.job.finish();
        self.job.set_retry_at(cx.now() + RETRY_AFTER);
        self.obstacle = result.err();
        if self.obstacle.is_none() && !std::mem::replace(&mut self.is_done, true) {
            cx.events.normal("Promoted", "Promote", "promoted the standby for spec.replicaOf.promote".into());
        }
    }
}

/// `None` if the standby is promoted already.
fn request(mode: Promote, status: Option<&wire::Status>) -> Result<Option<PromoteStandbyRequest>, &'static str> {
    let (status, standby) = status
        .and_then(|it| Some((it, it.standby.as_ref()?)))
        .ok_or("the operator cannot reach it. If its log says that it was promoted, remove spec.replicaOf")?;
    let follows: bool = standby.problem.is_empty() && standby.lag.is_some() && standby.reported_ms_ago < MAX_SILENCE_MS;
    let required: Option<wire::Position> = match mode {
        _ if standby.promoted => return Ok(None),
        _ if standby.complete.is_none() => return Err("it has no complete copy of its source"),
        Promote::Emergency => None,
        _ if follows => standby.complete,
        _ => {
            return Err(
                "it does not follow its source. Restore the connection, or accept a loss with promote: Emergency",
            );
        }
    };
    Ok(Some(PromoteStandbyRequest { log_id: status.log_id.clone(), required }))
}

async fn promote(address: &Address, request: PromoteStandbyRequest, store: String) -> Result<(), String> {
    let failed = |error: tonic::transport::Error| with_causes(&error);
    let client = DisasterRecoveryClient::new(endpoint(address).map_err(failed)?.connect().await.map_err(failed)?);
    let claim = |request| {
        let mut client = client.clone();
        async move { Ok(client.claim_source_seal(request).await?.into_inner()) }
    };
    let promote = |request| {
        let mut client = client.clone();
        async move { client.promote_standby(wire::with_caller(request, "operator")).await.map(drop) }
    };
    claim_and_promote(request, store, claim, promote).await.map_err(|status| match status.code() {
        Code::OutOfRange => "it has not received a seal. Run kubectl understudy seal on the source".into(),
        _ => status.message().into(),
    })
}

/// The caller limits the time.
async fn claim_and_promote<C, P>(
    mut request: PromoteStandbyRequest,
    store: String,
    claim: impl FnOnce(ClaimSealRequest) -> C,
    promote: impl Fn(PromoteStandbyRequest) -> P,
) -> Result<(), Status>
where
    C: Future<Output = Result<wire::SealReply, Status>>,
    P: Future<Output = Result<(), Status>>,
{
    if request.required.is_none() {
        return promote(request).await;
    }
    match claim(ClaimSealRequest { log_id: request.log_id.clone(), store }).await {
        Ok(reply) => request.required = reply.position.or(request.required),
        // The standby or its source runs release 0.3.0.
        Err(status) if status.code() == Code::Unimplemented => return promote(request).await,
        Err(status) => return Err(status),
    }
    // Each claim is a new record, so a standby that lags would never have the latest if this began again.
    loop {
        match promote(request.clone()).await {
            Err(status) if status.code() == Code::OutOfRange => sleep(POLL_INTERVAL).await,
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_planned_promotion_claims_the_seal_and_waits_for_the_claim() {
        let at = |index| Some(wire::Position { epoch: 2, index });
        for (required, refusal, expected) in [
            (at(9), None, vec![at(12), at(12)]),
            (at(9), Some(Code::OutOfRange), vec![]),
            (at(9), Some(Code::InvalidArgument), vec![]),
            (at(9), Some(Code::Unavailable), vec![]),
            (at(9), Some(Code::Unimplemented), vec![at(9)]),
            (None, Some(Code::Unavailable), vec![None]),
        ] {
            let asked = std::cell::RefCell::new(Vec::new());
            let claim = |request: ClaimSealRequest| async move {
                assert_eq!([request.log_id, request.store], ["log", "store"]);
                refusal
                    .map_or(Ok(wire::SealReply { position: at(12), was_sealed: true }), |it| Err(Status::new(it, "")))
            };
            let promote = |request: PromoteStandbyRequest| {
                asked.borrow_mut().push(request.required);
                std::future::ready(if *asked.borrow() == [at(12)] { Err(Status::out_of_range("")) } else { Ok(()) })
            };
            let request = PromoteStandbyRequest { log_id: "log".into(), required };
            let outcome = claim_and_promote(request, "store".into(), claim, promote).await;
            assert_eq!((outcome.is_ok(), asked.take()), (!expected.is_empty(), expected), "{refusal:?}");
        }
    }

    #[test]
    fn a_planned_promotion_needs_a_source_that_reports() {
        let complete = Some(wire::Position { epoch: 2, index: 9 });
        let following = wire::Standby { complete, lag: Some(wire::Lag::default()), ..wire::Standby::default() };
        let required = |mode, standby: &wire::Standby| {
            let status = wire::Status { standby: Some(standby.clone()), ..wire::Status::default() };
            request(mode, Some(&status)).ok().map(|request| request.unwrap().required)
        };
        assert_eq!(required(Promote::Planned, &following), Some(complete));
        for cut_off in [
            wire::Standby { reported_ms_ago: 60_000, ..following.clone() },
            wire::Standby { lag: None, ..following.clone() },
            wire::Standby { problem: "refused".into(), ..following.clone() },
        ] {
            assert_eq!(required(Promote::Planned, &cut_off), None);
            assert_eq!(required(Promote::Emergency, &cut_off), Some(None));
        }
        assert_eq!(required(Promote::Emergency, &wire::Standby { complete: None, ..following }), None);
    }
}
