//! Promotes a standby for `spec.replicaOf.promote`, and records that on the BrokerCluster. The broker decides whether it has
//! its source's seal.

use std::time::Duration;

use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::time::timeout;
use understudy_crds::BrokerCluster;
use understudy_crds::extended::Promote;
use understudy_lease::with_causes;
use understudy_proto::disaster_recovery_client::DisasterRecoveryClient;
use understudy_proto::{self as wire, PromoteStandbyRequest};

use super::context::Context;
use super::job::{API_TIMEOUT, RetryingJob, with_timeout};
use super::observe::Observer;
use super::observe::peer::{Address, endpoint};
use crate::model::stored::PROMOTED_ANNOTATION;

const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The standby answers after one sync of its disk.
const REPLY_WITHIN: Duration = Duration::from_secs(15);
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
        cx.directives.promote?;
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
        let (mode, name) = (cx.directives.promote?, cx.replicas().next()?);
        let status: Option<&wire::Status> = observer.state().replica(&name)?.live_status(cx.now());
        let request = if cx.cluster().orders.paused { Err("reconciliation is paused") } else { request(mode, status) };
        let request: Option<PromoteStandbyRequest> = request.map_err(|why| self.obstacle = Some(why.into())).ok()?;
        let (address, api, cluster) = (observer.address(cx, &name)?, cx.api::<BrokerCluster>(), cx.cluster());
        let mark = json!({"metadata": {"uid": cluster.uid, "annotations": {PROMOTED_ANNOTATION: cluster.uid}}});
        let name: String = cluster.name.to_string();
        self.job.try_start(cx.now()).then_some(async move {
            if let Some(request) = request {
                timeout(REPLY_WITHIN, Box::pin(promote(&address, request)))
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

async fn promote(address: &Address, request: PromoteStandbyRequest) -> Result<(), String> {
    let failed = |error: tonic::transport::Error| with_causes(&error);
    let mut client = DisasterRecoveryClient::new(endpoint(address).map_err(failed)?.connect().await.map_err(failed)?);
    let reply = client.promote_standby(wire::with_caller(request, "operator")).await;
    reply.map(drop).map_err(|status| match status.code() {
        tonic::Code::OutOfRange => "it has not received a seal. Run kubectl understudy seal on the source".into(),
        _ => status.message().into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
