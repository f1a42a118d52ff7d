//! Rejects a policy change if a set would take too long to match it against its queue and exchange names.
//!
//! A set must apply every policy in the catalog, because one policy can shield a queue from another that drops
//! messages. The first set therefore asks the others beforehand, one change at a time.

use std::collections::BTreeSet;
use std::mem::take;

use futures::future::join_all;
use tonic::Status;
use understudy_core::PolicyChangeCost;
use understudy_group::{Role, SetState};
use understudy_proto::admin_change::Change;
use understudy_proto::admin_outcome::Kind;
use understudy_proto::catalog_client::CatalogClient;
use understudy_proto::{self as wire, AdminChange, AdminOutcome, PolicyDefinition};

use super::Group;
use super::board::SETTLE_TIMEOUT;
use crate::admin::Caller;

impl Group {
    /// On the first set: applies the changes, except for policy changes to which a set objects.
    pub(super) async fn administer_checked(
        &self,
        caller: &Caller,
        changes: &[AdminChange],
    ) -> Result<Vec<AdminOutcome>, Status> {
        if changes.iter().all(|change| policy_of(change).is_none()) {
            return self.node.administer(caller, changes.to_vec()).await;
        }
        let _turn = self.policy_changes.lock().await;
        let (mut outcomes, mut batch, mut batched_policies) = (Vec::new(), Vec::new(), BTreeSet::new());
        for change in changes {
            let Some(policy) = policy_of(change) else {
                batch.push(change.clone());
                continue;
            };
            let key = (&policy.vhost, policy.operator, &policy.name);
            let mut cost = self.node.policy_change_cost(&caller.user, change).await?;
            if !batch.is_empty() && (cost != PolicyChangeCost::Independent || batched_policies.contains(&key)) {
                outcomes.extend(self.node.administer(caller, take(&mut batch)).await?);
                batched_policies.clear();
                cost = self.node.policy_change_cost(&caller.user, change).await?;
            }
            if cost != PolicyChangeCost::DependsOnNames {
                batch.push(change.clone());
                batched_policies.insert(key);
                continue;
            }
            // The sets must have all earlier changes when they are asked, and must receive this one separately.
            self.settle().await;
            match self.objection(caller, &policy.vhost, change).await? {
                Some(why) => outcomes.push(AdminOutcome { kind: Kind::Refused.into(), why }),
                None => outcomes.extend(self.node.administer(caller, vec![change.clone()]).await?),
            }
            self.settle().await;
        }
        if !batch.is_empty() {
            outcomes.extend(self.node.administer(caller, batch).await?);
        }
        Ok(outcomes)
    }

    /// Asks the sets that may have the virtual host's queues.
    async fn objection(&self, caller: &Caller, vhost: &str, change: &AdminChange) -> Result<Option<String>, Status> {
        let Some(state) = self.state().await? else { return Ok(None) };
        let role = self.roles(&[vhost]).await?.pop().flatten();
        let may_have_queues = |(set, condition): &(&str, SetState)| match &role {
            Some(Role::Owned) => false,
            Some(Role::Elsewhere(owner)) => owner == set,
            _ => *set != state.own_set() && matches!(condition, SetState::Active | SetState::Draining),
        };
        let others: Vec<_> =
            state.sets().filter(may_have_queues).map(|(set, _)| self.ask_set(set, caller, change)).collect();
        let (own, others) =
            tokio::join!(self.node.check_policies(&caller.user, vec![change.clone()]), join_all(others));
        Ok(own?.into_iter().chain(others.into_iter().flatten()).find(|why| !why.is_empty()))
    }

    async fn ask_set(&self, set: &str, caller: &Caller, change: &AdminChange) -> Vec<String> {
        let (user, changes) = (caller.user.clone(), vec![change.clone()]);
        let ask = |mut client: CatalogClient<_>, to| async move {
            client.check_policies(wire::SetChanges { to, user, changes, for_catalog: false }).await
        };
        match tokio::time::timeout(SETTLE_TIMEOUT, self.call_catalog(set, ask)).await {
            Ok(Ok(answer)) => answer.refusals,
            _ => vec![format!(
                "set '{set}' has to check the cost of this change, and does not answer; repeat the request later"
            )],
        }
    }
}

pub(super) fn policy_of(change: &AdminChange) -> Option<&PolicyDefinition> {
    if let Some(Change::SetPolicy(policy) | Change::ClearPolicy(policy)) = &change.change { Some(policy) } else { None }
}
