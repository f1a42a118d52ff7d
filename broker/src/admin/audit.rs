//! Writes the audit log of administrative changes, without password hashes, patterns or values.

use std::net::SocketAddr;

use understudy_core::{AdminCommand, LimitOf};
use understudy_net::listen::canonical;
use understudy_node::AdminOutcomes;
use understudy_record::branch::Decision;

/// The documented target by which log pipelines select audit entries. It differs from the module's path.
const LOG_TARGET: &str = "understudy_broker::peers::audit";

pub(super) struct Audit {
    /// The name that the caller gave. A gRPC caller's certificate proves only that it may administer the cluster.
    user: String,
    client: String,
    /// A description of each command. `None` for exchanges, queues and bindings, which are only counted.
    changes: Vec<Option<String>>,
}

impl Audit {
    pub(super) fn new(user: String, client: Option<SocketAddr>, commands: &[AdminCommand]) -> Self {
        let client = client.map_or_else(|| "gRPC".to_owned(), |address| canonical(address).to_string());
        Self { user, client, changes: commands.iter().map(describe).collect() }
    }

    /// Logs the commands that changed something. Without `outcomes`, logs all of them with an unknown outcome.
    pub(super) fn log(self, outcomes: Option<&AdminOutcomes>) {
        let Self { user, client, changes } = self;
        let outcome = if outcomes.is_some() { "applied" } else { "unknown" };
        let mut declarations = 0;
        for (at, change) in changes.iter().enumerate() {
            match change {
                _ if outcomes.is_some_and(|outcomes| outcomes.get(at) != Some(&Ok(true))) => {}
                Some(change) => {
                    tracing::info!(target: LOG_TARGET, ?user, %client, ?change, outcome, "administrative change")
                }
                None => declarations += 1,
            }
        }
        if declarations > 0 {
            let change = format!("declare {declarations} exchanges, queues or bindings");
            tracing::info!(target: LOG_TARGET, ?user, %client, ?change, outcome, "administrative change");
        }
    }
}

fn describe(command: &AdminCommand) -> Option<String> {
    use AdminCommand::*;
    let policy_kind = |operator: &bool| if *operator { "operator policy" } else { "policy" };
    Some(match command {
        AddVhost(vhost) => format!("add vhost '{}'", vhost.name),
        DescribeVhost(vhost) => format!("describe vhost '{}'", vhost.name),
        DeleteVhost { name } => format!("delete vhost '{name}'"),
        AddUser(user) => format!("add user '{}'", user.name),
        PutUser(user) => format!("set user '{}'", user.name),
        SetPassword { user, .. } => format!("set the password of user '{user}'"),
        SetTags { user, .. } => format!("set the tags of user '{user}'"),
        DeleteUser { name } => format!("delete user '{name}'"),
        SetPermission { user, vhost, .. } => format!("set the permissions of '{user}' in '{vhost}'"),
        ClearPermission { user, vhost } => format!("clear the permissions of '{user}' in '{vhost}'"),
        SetTopicPermission { user, vhost, .. } => format!("set topic permissions of '{user}' in '{vhost}'"),
        ClearTopicPermission { user, vhost, .. } => format!("clear topic permissions of '{user}' in '{vhost}'"),
        SetLimit { of: LimitOf::Vhost(name), .. } => format!("change a limit of vhost '{name}'"),
        SetLimit { of: LimitOf::User(name), .. } => format!("change a limit of user '{name}'"),
        SetPolicy { vhost, operator, policy } => {
            format!("set {} '{}' in '{vhost}'", policy_kind(operator), policy.name)
        }
        ClearPolicy { vhost, operator, name } => format!("clear {} '{name}' in '{vhost}'", policy_kind(operator)),
        SetDefaultQueueType { vhost, .. } => format!("set the default queue type of '{vhost}'"),
        SetGlobalParameter { name, .. } => format!("change global parameter '{name}'"),
        SetParameter { vhost, parameter } if parameter.is_quota() && !parameter.value.is_empty() => {
            format!("set {} of vhost '{vhost}' to {}", parameter.name, parameter.value)
        }
        SetParameter { vhost, parameter } => {
            let verb = if parameter.value.is_empty() { "clear" } else { "set" };
            format!("{verb} {} '{}' in '{vhost}'", parameter.component, parameter.name)
        }
        CloseConnection { .. } => "close a connection".to_owned(),
        MoveVhost { vhost, to } => format!("move vhost '{vhost}' to set '{to}'"),
        CancelMove { vhost } => format!("cancel the move of vhost '{vhost}'"),
        SpreadVhost { vhost } => format!("spread vhost '{vhost}'"),
        PauseQueue { vhost, queue, pauses } => {
            format!("{} queue '{queue}' in '{vhost}'", if *pauses { "pause" } else { "resume" })
        }
        ResolveBranch { vhost, user, xid, decision } => {
            let verb = match decision {
                Some(Decision::Commit) => "commit",
                Some(Decision::Rollback) => "rollback",
                None => "forget",
            };
            format!("XA branch of '{user}' in '{vhost}': {verb} {xid}")
        }
        PurgeWaiting { vhost, name, is_exchange, .. } => {
            let what: &str = if *is_exchange { "delayed messages of exchange" } else { "dead letters of queue" };
            format!("purge {what} '{name}' in '{vhost}'")
        }
        RetryNow { vhost, queue, messages } => {
            format!("retry {} messages of queue '{queue}' in '{vhost}' now", messages.len())
        }
        GiveUp { records } => {
            format!("give up the messages of the damaged records {:?}", Vec::from_iter(records.iter().map(|it| it.0)))
        }
        DisconnectUser { .. } | RepairGroup(_) | RemoveSpreadObject(_) | PurgeFragment(_) | LimitCatalog(_) => {
            "an internal change".to_owned()
        }
        DeclareExchange { .. } | DeclareQueue { .. } | Bind(_) | SetGroup { .. } | Assign { .. } => return None,
    })
}
