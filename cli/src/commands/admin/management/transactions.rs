//! `understudy transaction`, and the warnings of other commands about XA branches.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use http::Method;
use serde_json::{Value, json};
use understudy_text::escape;

use super::api::{Api, Refusal, Request, encode};
use super::format::{age, branch_count, cell, count, items};
use super::grpc::Grpc;
use super::listing::Kind;
use crate::arguments::{OneBranch, TargetOptions, TransactionCommand, TransactionOptions};
use crate::prompt;

const PATH: &str = "/api/understudy/transactions";

/// A deletion does not wait longer for its warning, for example while a set of the group is down.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);

struct Action {
    verb: &'static str,
    participle: &'static str,
    risk: &'static str,
}

const COMMIT: Action = Action {
    verb: "commit",
    participle: "committed",
    risk: "A commit by hand publishes its messages and permanently removes those that it acknowledged. If the transaction \
           manager rolls back the other resources, they will disagree with the broker. Check the manager's log first",
};

const ROLLBACK: Action = Action {
    verb: "rollback",
    participle: "rolled back",
    risk: "A rollback by hand permanently discards its messages and requeues those that it received. If the transaction \
           manager commits the other resources, they will disagree with the broker. Check the manager's log first",
};

const FORGET: Action = Action {
    verb: "forget",
    participle: "forgotten",
    risk: "Once the decision is forgotten, the transaction manager cannot detect that it differs from its own",
};

pub(crate) async fn run(options: TransactionOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        TransactionCommand::List(list) => super::print_list(Kind::Transactions, list, None).await,
        TransactionCommand::Commit(branch) => resolve(branch, &COMMIT).await,
        TransactionCommand::Rollback(branch) => resolve(branch, &ROLLBACK).await,
        TransactionCommand::Forget(branch) => resolve(branch, &FORGET).await,
    }
}

pub(crate) async fn warn_of_vhost_deletion(target: TargetOptions, vhost: &str) -> anyhow::Result<()> {
    if let Some(branches) = count_branches(target, &format!("{PATH}/{}", encode(vhost)), None).await? {
        eprintln!(
            "warning: deleting the virtual host also discards {branches}; the other resources of such a transaction may \
             still commit"
        );
    }
    Ok(())
}

pub(crate) async fn warn_of_deleted_user(target: TargetOptions, user: &str) -> anyhow::Result<()> {
    if let Some(branches) = count_branches(target, PATH, Some(user)).await? {
        eprintln!(
            "warning: the user leaves {branches}, which its transaction manager can no longer finish; create the user \
             again, or see `understudy transaction list`"
        );
    }
    Ok(())
}

/// `None` if there are none, or their number is unknown. Brokers without XA answer 404.
async fn count_branches(target: TargetOptions, path: &str, user: Option<&str>) -> anyhow::Result<Option<String>> {
    let api: Api<Grpc> = Api(Grpc::new(target.try_into()?));
    let number: usize = match tokio::time::timeout(COUNT_TIMEOUT, api.read(&format!("{path}?columns=user"))).await {
        Ok(Ok(list)) => items(&list).iter().filter(|branch| user.is_none_or(|user| branch["user"] == user)).count(),
        Ok(Err(error)) if Refusal::is_not_found(&error) => 0,
        _ => {
            eprintln!("warning: cannot check whether this affects XA branches");
            0
        }
    };
    Ok((number > 0).then(|| branch_count(number as u64)))
}

async fn resolve(branch: OneBranch, action: &Action) -> anyhow::Result<ExitCode> {
    let (OneBranch { xid, vhost, yes, json, target }, Action { verb, participle, risk }) = (branch, action);
    let api: Api<Grpc> = Api(Grpc::new(target.try_into()?));
    let path: String = format!("{PATH}/{}/{xid}", encode(&vhost));
    let name: String = format!("branch {xid} in virtual host '{vhost}'");
    let explain = |error: anyhow::Error| match Refusal::is_not_found(&error) {
        true => anyhow!("there is no {name}; it may have ended. Check --vhost, or run `understudy transaction list`"),
        false => error,
    };
    if !yes {
        let state: String = describe(&api.read(&path).await.map_err(explain)?);
        let warning: String = escape(&format!("The {name} {state}. {risk}")).into_owned();
        let without_terminal: String = format!("{warning}. Nothing was changed; pass --yes to confirm");
        prompt::confirm(&format!("{warning}. Continue?"), &without_terminal)?;
    }
    let request: Request = Request { method: Method::POST, path: format!("{path}/{verb}"), body: None };
    api.send_once(&request).await.map_err(|failure| match failure.may_be_applied {
        true => failure.error.context(format!("it is unknown whether {name} was {participle}; repeating is safe")),
        false => explain(failure.error),
    })?;
    let result: Value = json!({"vhost": vhost, "xid": xid.to_string(), "result": participle});
    super::print(json, &result, || format!("{} was {participle}\n", escape(&name)))
}

fn describe(branch: &Value) -> String {
    let number = |field: &str| count(branch[field].as_u64().unwrap_or(0), "message");
    let state: String = match branch["state"].as_str() {
        Some("heuristic-commit") => "was committed by hand".to_owned(),
        Some("heuristic-rollback") => "was rolled back by hand".to_owned(),
        _ => format!("publishes {} and settles {}", number("publishes"), number("settlements")),
    };
    format!("was prepared by '{}' {} ago. It {state}", cell(&branch["user"]), age(&branch["age_seconds"]))
}
