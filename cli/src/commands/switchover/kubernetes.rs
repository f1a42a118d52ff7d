//! Switchover on Kubernetes: sets an annotation and waits for the operator's result in the status.

use std::time::Duration;

use anyhow::{Context, ensure};
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use understudy_crds::{FORCE_PRIMARY_ANNOTATION, SWITCHOVER_ANNOTATION};

use super::outcome::Outcome;
use crate::kubernetes::{Kubernetes, ObservedCluster, api_error};
use crate::progress::Progress;
use crate::prompt;

/// The operator usually responds within a second, but waits up to 30 s during a failover.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn switchover(
    kubernetes: &Kubernetes,
    name: Option<&str>,
    to: Option<&str>,
) -> anyhow::Result<Outcome> {
    let observed = kubernetes.cluster(name).await?;
    let to = match to {
        Some(to) => to.to_owned(),
        None => most_current_backup(&observed)
            .with_context(|| format!("cannot switch over: {} has no in-sync backup", observed.name()))?,
    };
    if observed.serves(&to) {
        return Ok(Outcome::already(&to, observed.epoch()));
    }
    request(kubernetes, SWITCHOVER_ANNOTATION, &to, observed).await
}

pub(super) async fn force(kubernetes: &Kubernetes, name: Option<&str>, to: &str, yes: bool) -> anyhow::Result<Outcome> {
    let observed = kubernetes.cluster(name).await?;
    if observed.serves(to) {
        return Ok(Outcome::already(to, observed.epoch()));
    }
    prompt::confirm_data_loss(&describe_loss(&observed, to), yes)?;
    request(kubernetes, FORCE_PRIMARY_ANNOTATION, to, observed).await
}

async fn request(
    kubernetes: &Kubernetes,
    annotation: &str,
    to: &str,
    before: ObservedCluster,
) -> anyhow::Result<Outcome> {
    let (api, name) = (kubernetes.clusters(), before.name());
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { annotation: to } } }));
    api.patch(name, &PatchParams::default(), &patch)
        .await
        .map_err(api_error)
        .with_context(|| format!("cannot annotate BrokerCluster {name}"))?;
    let _progress: Progress = Progress::on_terminal(&format!("waiting for the operator to promote {to}"));
    let answered = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let observed = kubernetes.cluster(Some(name)).await?;
            let is_gone = observed.annotation(annotation).is_none();
            let answer = observed.status("lastSwitchover");
            if is_gone && answer != before.status("lastSwitchover") && answer["to"] == to {
                return anyhow::Ok((answer.clone(), observed.epoch()));
            }
        }
    };
    let (answer, epoch) = tokio::time::timeout(RESPONSE_TIMEOUT, answered).await.with_context(|| {
        format!(
            "the operator did not respond within {} s; check that it is running. The request stays in place; cancel \
             it with `kubectl annotate brokercluster {name} {annotation}-`",
            RESPONSE_TIMEOUT.as_secs()
        )
    })??;
    let message = answer["message"].as_str().unwrap_or_default().to_owned();
    ensure!(answer["outcome"] == "Done", "the request for a new primary failed: {message}");
    let gap_ms = answer["gapMs"].as_u64();
    let message = message + &epoch.map(|epoch| format!("; epoch {epoch}")).unwrap_or_default();
    Ok(Outcome { primary: to.to_owned(), epoch, moved: true, gap_ms, message })
}

fn most_current_backup(observed: &ObservedCluster) -> Option<String> {
    let backups = observed.replicas().filter(|replica| replica["inSync"] == true && replica["role"] == "Backup");
    let furthest = backups.min_by_key(|replica| replica["lag"].as_u64().unwrap_or(u64::MAX))?;
    furthest["name"].as_str().map(str::to_owned)
}

/// Uses the status, which may be seconds old. The operator's Event gives the loss at the time of the election.
fn describe_loss(observed: &ObservedCluster, pod: &str) -> String {
    let position = |replica: &Value| {
        let (epoch, index) = replica["position"].as_str()?.split_once(':')?;
        Some((epoch.parse::<u64>().ok()?, index.parse::<u64>().ok()?))
    };
    let own = observed.replicas().find(|replica| replica["name"] == pod).and_then(position);
    let Some(own) = own else {
        return format!("the log position of {pod} is unknown; every confirmed message that it lacks will be lost");
    };
    let ahead: Vec<String> = observed
        .replicas()
        .filter_map(|replica| {
            let other = position(replica).filter(|other| *other > own)?;
            let more = other.1.saturating_sub(own.1);
            let at_least = if other.0 == own.0 { "" } else { "at least " };
            let name = replica["name"].as_str().unwrap_or_default();
            Some(format!("{name} has {at_least}{more} more records, up to {}:{}", other.0, other.1))
        })
        .collect();
    let unreachable = observed.replicas().filter(|replica| replica["name"] != pod && position(replica).is_none());
    let unreachable = unreachable.filter_map(|replica| replica["name"].as_str());
    let unreachable = unreachable.map(|name| format!("the position of {name} is unknown"));
    let texts: Vec<String> = ahead.into_iter().chain(unreachable).collect();
    let texts = if texts.is_empty() { "no other replica is known to be ahead".to_owned() } else { texts.join("; ") };
    format!("{pod} would continue from position {}:{}, and any later records will be lost: {texts}", own.0, own.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_api::FakeApi;

    fn observed() -> ObservedCluster {
        let object = json!({
            "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster", "metadata": {"name": "orders"},
            "status": {
                "primary": "orders-0", "epoch": 4,
                "conditions": [{"type": "Ready", "status": "False"}, {"type": "Available", "status": "True"}],
                "replicaStatuses": [
                    {"name": "orders-0", "role": "Primary", "inSync": true, "position": "4:130"},
                    {"name": "orders-1", "role": "Backup", "inSync": true, "position": "4:120", "lag": 10},
                    {"name": "orders-2", "role": "Backup", "inSync": true, "position": "4:128", "lag": 2},
                    {"name": "orders-3", "role": "Idle", "inSync": false, "position": "3:90"},
                    {"name": "orders-4", "role": "Absent", "inSync": false},
                ],
            },
        });
        ObservedCluster::new(serde_json::from_value(object).unwrap())
    }

    #[test]
    fn the_default_successor_is_the_backup_with_the_least_lag() {
        let observed = observed();
        assert_eq!(most_current_backup(&observed).as_deref(), Some("orders-2"));
        assert!(observed.serves("orders-0") && !observed.serves("orders-2"));
    }

    #[test]
    fn the_possible_loss_lists_replicas_that_are_ahead_or_unknown() {
        let text = describe_loss(&observed(), "orders-3");
        for part in [
            "from position 3:90",
            "orders-0 has at least 40 more records, up to 4:130",
            "the position of orders-4 is unknown",
        ] {
            assert!(text.contains(part), "{part:?} is not in {text:?}");
        }
        assert!(describe_loss(&observed(), "orders-0").contains("the position of orders-4 is unknown"));
        assert!(describe_loss(&observed(), "orders-4").contains("the log position of orders-4 is unknown"));
    }

    /// Simulates an operator that responds immediately with this outcome.
    fn answer(outcome: &'static str) -> impl FnMut(&str, &mut Value) + Send {
        move |_, cluster| {
            let annotations = cluster["metadata"]["annotations"].as_object_mut().unwrap();
            let Some(to) = annotations.remove(SWITCHOVER_ANNOTATION) else { return };
            if outcome == "Done" {
                cluster["status"]["primary"] = to.clone();
            }
            let answer = json!({"to": to, "outcome": outcome, "message": "as asked", "gapMs": 12, "at": "now"});
            cluster["status"]["lastSwitchover"] = answer;
        }
    }

    #[tokio::test]
    async fn a_repeated_switchover_changes_nothing() {
        let api = FakeApi::with_cluster("orders");
        api.react(answer("Done"));
        let outcome = switchover(&api.kubernetes(), None, None).await.unwrap();
        assert_eq!((outcome.primary.as_str(), outcome.moved, outcome.gap_ms), ("orders-2", true, Some(12)));
        assert_eq!(api.first_not_granted(), None);
        assert_eq!(api.take_writes().len(), 1);
        let again = switchover(&api.kubernetes(), Some("orders"), Some("orders-2")).await.unwrap();
        assert!(!again.moved && again.message.contains("already"), "{}", again.message);
        assert_eq!(api.take_writes(), Vec::<String>::new());
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_and_timeouts_are_reported() {
        let api = FakeApi::with_cluster("orders");
        let error = async |api: &FakeApi| {
            let outcome = switchover(&api.kubernetes(), None, Some("orders-1")).await;
            format!("{:#}", outcome.err().unwrap())
        };
        api.react(answer("Refused"));
        assert_eq!(error(&api).await, "the request for a new primary failed: as asked");
        api.react(|_, _| {});
        let text = error(&api).await;
        assert!(
            text.contains("the operator did not respond within 60 s") && text.contains("understudy.dev/switchover-"),
            "{text}"
        );
    }
}
