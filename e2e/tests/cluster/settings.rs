//! Node ports and disruption budgets.

use anyhow::{Context, ensure};
use serde_json::json;
use understudy_e2e::with_temp_ns;

use crate::gateway::with_gateways;
use crate::kubectl::kubectl;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn node_ports_and_budgets_follow_the_spec_without_a_restart() {
    with_temp_ns("settings", |space| async move {
        let cluster = space.ready_cluster(with_gateways(1)).await?;
        let before = cluster.lives().await?;
        let refusal = cluster.patch(json!({ "service": { "amqpNodePort": 30001 } })).await.err().context("accepted")?;
        ensure!(refusal.to_string().contains("only to NodePort"), "{refusal}");
        let service = |port| json!({ "type": "NodePort", "amqpNodePort": port });
        let gateway = json!({ "service": service(30003), "disruptionBudget": { "maxUnavailable": 5 } });
        cluster.patch(json!({ "service": service(30001), "anyService": service(30002), "gateway": gateway })).await?;
        for (budget, expected) in [
            (json!({ "maxUnavailable": 0 }), "0 5"),
            (json!({ "maxUnavailable": 3 }), "1 5"),
            (json!({ "enabled": false }), "5"),
        ] {
            cluster.patch(json!({ "disruptionBudget": budget })).await?;
            cluster.ready().await?;
            let found = kubectl(&cluster, "get pdb -o jsonpath={.items[*].spec.maxUnavailable}").await?;
            ensure!(found == expected, "{budget}: {found}");
        }
        let ports = kubectl(&cluster, "get services -o jsonpath={.items[*].spec.ports[0].nodePort}").await?;
        ensure!(ports == "30001 30002 30003" && cluster.lives().await? == before, "{ports}, or a pod restarted");
        Ok(())
    })
    .await;
}
