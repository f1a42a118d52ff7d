//! `understudy group`, `vhost move` and `vhost spread`. The brokers do the work; these commands request it and follow the
//! group's status, so interrupting one stops nothing.

mod table;
mod wait;

use std::process::ExitCode;

use anyhow::{Context, anyhow};
use http::Method;
use serde_json::{Value, json};
use understudy_group::GroupStatus;
use understudy_text::escape;

use super::api::{Api, Refusal, Request, Transport, encode};
use super::grpc::Grpc;
use crate::arguments::{GroupCommand, GroupOptions, MoveVhostOptions, TargetOptions};
use crate::progress::Progress;
use crate::{output, prompt};

const PATH: &str = "/api/understudy/group";

enum Subject<'a> {
    Vhost(&'a str),
    Set(&'a str),
}

pub(crate) async fn run(options: GroupOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        GroupCommand::Status { json, target } => {
            let value = read(&connect(target)?).await?;
            let status = parse(value.clone())?;
            super::print(json, &value, || table::status(&status))
        }
        GroupCommand::Drain { set, no_wait, cancel, target } => drain(&connect(target)?, &set, no_wait, cancel).await,
        GroupCommand::Recover { yes, target } => {
            let api = connect(target)?;
            read(&api).await?;
            confirm(yes, "Continue without the unreachable sets, and lose the changes that only they have?")?;
            api.send_repeatable(&Request { method: Method::POST, path: format!("{PATH}/recover"), body: None }, || {})
                .await?;
            done("any recovery now continues without the unreachable sets; `understudy group status` shows the result")
        }
        GroupCommand::Resolve { vhost, keep, discard, yes, target } => {
            let api = connect(target)?;
            // The arguments have either `--keep` or `--discard`.
            let (action, set, question, result) = match (keep, discard.unwrap_or_default()) {
                (Some(set), _) => ("keep", set, "Serve", "serves its copy of"),
                (None, set) => ("discard", set, "Delete", "has no unused copy of"),
            };
            confirm(yes, &format!("{question} the copy of virtual host '{vhost}' in {set}?"))?;
            change(&api, Method::POST, Subject::Vhost(&vhost), "resolve", Some(json!({action: set}))).await?;
            done(&format!("{set} {result} virtual host '{vhost}'"))
        }
        GroupCommand::Leave { target } => {
            let request = Request { method: Method::DELETE, path: PATH.into(), body: None };
            // A repeated request finds no group.
            if let Err(error) = connect(target)?.send_repeatable(&request, || {}).await
                && !Refusal::is_not_found(&error)
            {
                return Err(error);
            }
            done("the cluster is in no group, and serves all its virtual hosts")
        }
    }
}

pub(crate) async fn move_vhost(options: MoveVhostOptions) -> anyhow::Result<ExitCode> {
    let MoveVhostOptions { name, to, no_wait, target, .. } = options;
    let api = connect(target)?;
    // The arguments have either `--to` or `--cancel`.
    let Some(to) = to else {
        change(&api, Method::DELETE, Subject::Vhost(&name), "move", None).await?;
        return done(&format!("virtual host '{name}' is not being moved any more"));
    };
    change(&api, Method::POST, Subject::Vhost(&name), "move", Some(json!({"to": to}))).await?;
    if no_wait {
        return done(&format!("moving virtual host '{name}' to {to}; `understudy group status` shows the progress"));
    }
    let mut progress = Progress::new();
    let outcome = wait::until_moved(&api, &name, &to, |text| progress.show(text)).await;
    progress.finish();
    outcome?;
    done(&format!("virtual host '{name}' is served by {to}"))
}

pub(crate) async fn spread(name: &str, target: TargetOptions) -> anyhow::Result<ExitCode> {
    change(&connect(target)?, Method::POST, Subject::Vhost(name), "spread", None).await?;
    done(&format!("virtual host '{name}' is spread over all sets"))
}

async fn drain(api: &Api<Grpc>, set: &str, no_wait: bool, cancel: bool) -> anyhow::Result<ExitCode> {
    if cancel {
        change(api, Method::DELETE, Subject::Set(set), "drain", None).await?;
        return done(&format!("withdrew the request to drain {set}; a drain that the group's spec asks for continues"));
    }
    change(api, Method::POST, Subject::Set(set), "drain", None).await?;
    if no_wait {
        return done(&format!("draining {set}; `understudy group status` shows the progress"));
    }
    let mut progress = Progress::new();
    let outcome = wait::until_drained(api, set, |text| progress.show(text)).await;
    progress.finish();
    outcome?;
    done(&format!("{set} is drained"))
}

fn confirm(yes: bool, question: &str) -> anyhow::Result<()> {
    if yes { Ok(()) } else { prompt::confirm(&escape(question), "nothing was changed; pass --yes to confirm") }
}

fn connect(target: TargetOptions) -> anyhow::Result<Api<Grpc>> {
    Ok(Api(Grpc::new(target.try_into()?)))
}

/// Each of these requests may be repeated.
async fn change(
    api: &Api<Grpc>,
    method: Method,
    subject: Subject<'_>,
    action: &str,
    body: Option<Value>,
) -> anyhow::Result<()> {
    let (collection, noun, name) = match subject {
        Subject::Vhost(name) => ("vhosts", "virtual host", name),
        Subject::Set(name) => ("sets", "set", name),
    };
    let path = format!("{PATH}/{collection}/{}/{action}", encode(name));
    match api.send_repeatable(&Request { method, path, body }, || {}).await {
        Ok(_) => Ok(()),
        // The group itself may be what is missing.
        Err(error) if Refusal::is_not_found(&error) => {
            read(api).await?;
            Err(anyhow!("the group has no {noun} '{name}'; see `understudy group status`"))
        }
        Err(error) => Err(error),
    }
}

async fn read(api: &Api<impl Transport>) -> anyhow::Result<Value> {
    api.read(PATH).await.map_err(|error| match Refusal::is_not_found(&error) {
        true => anyhow!("the cluster is not in a group; create a BrokerGroup, or run `understudy dev --sets N`"),
        false => error,
    })
}

fn parse(status: Value) -> anyhow::Result<GroupStatus> {
    serde_json::from_value(status)
        .context("cannot parse the group's status; the brokers may be newer than this command")
}

fn done(text: &str) -> anyhow::Result<ExitCode> {
    output::print_line(escape(text))?;
    Ok(ExitCode::SUCCESS)
}
