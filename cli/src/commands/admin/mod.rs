//! `understudy vhost`, `user`, `permission`, `limit`, `policy` and `definitions`. The primary applies every change.
//!
//! [`management`], [`backup`] and [`promotion`] have further commands that reach the primary in the same way.

pub(crate) mod backup;
mod changes;
mod client;
mod direct;
mod imports;
pub(crate) mod links;
mod lists;
pub(crate) mod local;
pub(crate) mod management;
mod port_forward;
pub(crate) mod promotion;
mod retry;
mod wording;

use std::collections::HashMap;
use std::io::{IsTerminal, Read};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use understudy_definitions::{Plan, Reading};
use understudy_proto::{AdminChange, AdminOutcome, Definitions, admin_change::Change, admin_outcome::Kind};
use understudy_text::escape;

use crate::arguments::{
    DefinitionsCommand, DefinitionsOptions, LimitCommand, LimitOptions, PermissionCommand, PermissionOptions,
    PolicyCommand, PolicyConsent, PolicyOptions, TargetOptions, UserCommand, UserOptions, VhostCommand, VhostOptions,
};
use crate::progress::Progress;
use crate::{output, private_file, prompt};
use client::{BatchResult, Target};
use management::preview::Preview;

/// The definitions of ten thousand queues take a few MiB.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// A few seconds' worth.
const PASSWORDS_PER_REPORT: usize = 200;

pub(crate) async fn vhost(options: VhostOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        VhostCommand::Add { name, description, tags, target } => {
            let what = format!("virtual host '{name}'");
            let change = changes::add_vhost(name, description.unwrap_or_default(), tags);
            apply(target, change, &format!("created {what}"), &format!("{what} already exists")).await
        }
        VhostCommand::DefaultQueueType { name, queue_type, target } => {
            let done = format!("set the default queue type of virtual host '{name}' to {queue_type}");
            let change = understudy_proto::DefaultQueueType { vhost: name, queue_type };
            apply(target, Change::SetDefaultQueueType(change), &done, &done).await
        }
        VhostCommand::Delete { name, yes, target } => {
            management::transactions::warn_of_vhost_deletion(target.clone(), &name).await?;
            // Scripts that were written before this question have no terminal, and keep working.
            if !yes && prompt::is_interactive() {
                let messages: Option<String> = management::contents::of_vhost(target.clone(), &name).await;
                let messages: &str = messages.as_deref().unwrap_or("messages");
                let question = format!("Delete virtual host '{}' with all its queues and {messages}?", escape(&name));
                prompt::confirm(&question, "nothing was changed; pass --yes to confirm")?;
            }
            let done = format!("deleted virtual host '{name}' with its queues, messages, exchanges and bindings");
            apply(target, Change::DeleteVhost(name), &done, &done).await
        }
        VhostCommand::Update(update) => management::topology::update_vhost(update).await,
        VhostCommand::Move(options) => management::group::move_vhost(options).await,
        VhostCommand::Spread { name, target } => management::group::spread(&name, target).await,
        VhostCommand::List { name, json, target } => {
            let definitions = Target::try_from(target)?.definitions(false).await?;
            lists::print(json, &lists::vhosts(&definitions).named(name))
        }
    }
}

pub(crate) async fn user(options: UserOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        UserCommand::Add { name, password, no_password, tags, target } => {
            let done = format!("created user '{name}'; it has no access until you run `understudy permission set`");
            wording::warn_of_mistyped_tags(&tags);
            let user = match no_password {
                true => changes::user_without_password(name, tags),
                false => changes::user(name, &read_password(password)?, tags)?,
            };
            apply(target, Change::AddUser(user), &done, &done).await
        }
        UserCommand::Delete { name, yes, target } => {
            let done = format!("deleted user '{name}' and closed its connections");
            let code: ExitCode = apply_to_user(target.clone(), Change::DeleteUser(name.clone()), yes, &done).await?;
            management::transactions::warn_of_deleted_user(target, &name).await?;
            Ok(code)
        }
        UserCommand::LockOut { person, exact, yes, target } => {
            management::lock_out::run(person, exact, yes, target).await
        }
        UserCommand::Password { name, password, target } => {
            let done = format!("changed the password of user '{name}'; existing connections stay open");
            let user = changes::user(name, &read_password(password)?, Vec::new())?;
            apply(target, Change::SetPassword(user), &done, &done).await
        }
        UserCommand::Tags { name, tags, yes, target } => {
            let done = format!("set the tags of user '{name}' to [{}]", tags.join(", "));
            wording::warn_of_mistyped_tags(&tags);
            apply_to_user(target, changes::set_tags(name, tags), yes, &done).await
        }
        UserCommand::List { name, json, target } => {
            let definitions = Target::try_from(target)?.definitions(false).await?;
            lists::print(json, &lists::users(&definitions).named(name))
        }
    }
}

pub(crate) async fn permission(options: PermissionOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        PermissionCommand::Set { user, patterns, vhost, topic, target } => {
            let done = format!("set the permissions of user '{user}' in virtual host '{vhost}'");
            let change = changes::set_permission(user, vhost, topic, patterns)?;
            apply(target, change, &done, "the permissions are unchanged").await
        }
        PermissionCommand::Clear { user, vhost, topic, all_topics, target } => {
            let done = format!("cleared the permissions of user '{user}' in virtual host '{vhost}'");
            let topic = if all_topics { Some(String::new()) } else { topic };
            apply(
                target,
                changes::clear_permission(user, vhost, topic),
                &done,
                "there are no such permissions to clear",
            )
            .await
        }
        PermissionCommand::List { user, vhost, topics, json, target } => {
            let definitions = Target::try_from(target)?.definitions(false).await?;
            lists::require(&definitions, vhost.as_deref(), user.as_deref())?;
            lists::print(json, &lists::permissions(&definitions, user.as_deref(), vhost.as_deref(), topics))
        }
    }
}

pub(crate) async fn limit(options: LimitOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        LimitCommand::Set { name, value, scope, target } => {
            let done = format!("set {name} of {} to {value}", scope.describe());
            apply(target, changes::set_limit(&scope, name, Some(value))?, &done, &done).await
        }
        LimitCommand::Clear { name, scope, target } => {
            let done = format!("cleared {name} of {}", scope.describe());
            apply(target, changes::set_limit(&scope, name, None)?, &done, "there is no such limit to clear").await
        }
        LimitCommand::List { json, target } => {
            let definitions = Target::try_from(target)?.definitions(false).await?;
            lists::print(json, &lists::limits(&definitions))
        }
    }
}

pub(crate) async fn policy(options: PolicyOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        PolicyCommand::Set { name, pattern, definition, priority, apply_to, scope, consent, target } => {
            let what = scope.describe(&name);
            let change = changes::set_policy(scope, name, pattern, &definition, priority, apply_to)?;
            apply_to_policy(target, change, consent, &format!("set {what}"), &format!("{what} is unchanged")).await
        }
        PolicyCommand::Clear { name, scope, consent, target } => {
            let done = format!("cleared {}", scope.describe(&name));
            apply_to_policy(target, changes::clear_policy(scope, name), consent, &done, &done).await
        }
        PolicyCommand::List { name, vhost, operator, json, target } => {
            let definitions = Target::try_from(target)?.definitions(false).await?;
            lists::require(&definitions, vhost.as_deref(), None)?;
            lists::print(json, &lists::policies(&definitions, vhost.as_deref(), operator).named(name))
        }
    }
}

pub(crate) async fn definitions(options: DefinitionsOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        DefinitionsCommand::Export { file, for_rabbitmq, target } => {
            let definitions = Target::try_from(target)?.definitions(true).await?;
            let (exported, notes) = match for_rabbitmq {
                true => understudy_definitions::export_for_rabbitmq(definitions),
                false => (understudy_definitions::export(definitions), Vec::new()),
            };
            notes.iter().for_each(|note| eprintln!("warning: {}", escape(note)));
            let text = serde_json::to_string_pretty(&exported)?;
            match file {
                Some(file) => {
                    let written = private_file::write(&file, &(text + "\n"));
                    written.with_context(|| format!("cannot write {}", file.display()))?;
                }
                None => output::print_line(text)?,
            }
            Ok(ExitCode::SUCCESS)
        }
        DefinitionsCommand::Import { file, vhost, dry_run, stop_links, yes, json, target } => {
            let text = read_file(&file)?;
            let vhost: String = vhost.map_or(Ok("/".into()), |vhost| imports::check_vhost(&text, vhost))?;
            if dry_run {
                return Preview::of_file(&text, &vhost)?.dry_run(target.try_into()?, json, "imported").await;
            }
            let target: Target = target.try_into()?;
            let (mut plan, current): (Plan, Definitions) = read_plan(&target, &text, &file, &vhost).await?;
            let has_stopped_links: bool = stop_links && plan.stop_remote_links();
            if !yes && let Some(preview) = Preview::of_import(&plan.changes(), &current) {
                preview.obtain_consent(target.clone()).await?;
            }
            let code: ExitCode = import(&target, plan, json).await?;
            if has_stopped_links {
                eprintln!("new links to other brokers are stopped; start them with `understudy link resume`");
            }
            Ok(code)
        }
    }
}

/// `text` is the content of `file`. Also returns the cluster's definitions, without its topology.
async fn read_plan(target: &Target, text: &[u8], file: &Path, vhost: &str) -> anyhow::Result<(Plan, Definitions)> {
    let current = target.definitions(false).await?;
    let progress: Progress = Progress::on_terminal("checking the file");
    let plan = understudy_definitions::plan_unhashed(text, Reading::new(vhost, current.open_guest));
    progress.finish();
    let mut plan = plan.with_context(|| format!("{} is not a valid definitions file", file.display()))?;
    hash_passwords(&mut plan, &current)?;
    Ok((plan, current))
}

async fn import(target: &Target, plan: Plan, json: bool) -> anyhow::Result<ExitCode> {
    let changes = plan.changes();
    let BatchResult { outcomes, sent, failure } = target.administer(&changes).await;
    let notice: Option<&str> = imports::notice(&changes, &outcomes);
    let mut report = plan.report_of(outcomes, sent);
    if json {
        notice.into_iter().for_each(output::warn);
        output::print_line(serde_json::to_string_pretty(&report)?)?;
    } else {
        notice.into_iter().try_for_each(output::print_line)?;
        report.refused.iter_mut().for_each(|reason| *reason = wording::plain(reason));
        output::print(&report.to_string())?;
    }
    if let Some(failure) = failure {
        return Err(failure.context("the import is incomplete; it is safe to run it again"));
    }
    Ok(if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// A password that a user has already keeps its hash, so that the import changes nothing.
fn hash_passwords(plan: &mut Plan, current: &Definitions) -> anyhow::Result<()> {
    let stored: HashMap<_, _> = current.users.iter().map(|it| (it.name.as_str(), it.password_hash.as_str())).collect();
    let passwords = plan.take_passwords();
    let mut progress: Progress = Progress::new();
    for (done, password) in passwords.iter().enumerate() {
        let text: String = format!("hashed {done} of {} passwords", passwords.len());
        if done > 0 && done % PASSWORDS_PER_REPORT == 0 {
            progress.report(&text);
        } else {
            progress.describe(&text);
        }
        plan.set_password(password.hash(stored.get(password.user()).copied())?);
    }
    Ok(())
}

fn read_file(file: &Path) -> anyhow::Result<Vec<u8>> {
    let unreadable = || format!("cannot read {}", file.display());
    let mut text = Vec::new();
    let opened = std::fs::File::open(file).with_context(unreadable)?;
    opened.take(MAX_FILE_BYTES + 1).read_to_end(&mut text).with_context(unreadable)?;
    ensure!(text.len() as u64 <= MAX_FILE_BYTES, "{} is larger than 1 GiB", file.display());
    Ok(text)
}

async fn apply_to_policy(
    target: TargetOptions,
    change: Change,
    PolicyConsent { dry_run, yes }: PolicyConsent,
    done: &str,
    unchanged: &str,
) -> anyhow::Result<ExitCode> {
    match Preview::of_change(&change) {
        Some(preview) if dry_run => return preview.dry_run(target.try_into()?, false, "changed").await,
        Some(preview) if !yes => preview.obtain_consent(target.clone().try_into()?).await?,
        _ => {}
    }
    apply(target, change, done, unchanged).await
}

/// No message is at risk, so a script's revocation does not wait for a preview.
async fn apply_to_user(target: TargetOptions, change: Change, yes: bool, done: &str) -> anyhow::Result<ExitCode> {
    if let Some(preview) = Preview::of_change(&change).filter(|_| !yes && prompt::is_interactive()) {
        preview.obtain_consent(target.clone().try_into()?).await?;
    }
    apply(target, change, done, done).await
}

/// Applies one change and prints `done`, or `unchanged` if it had no effect.
async fn apply(target: TargetOptions, change: Change, done: &str, unchanged: &str) -> anyhow::Result<ExitCode> {
    let BatchResult { outcomes, failure, .. } =
        Target::try_from(target)?.administer(&[AdminChange { change: Some(change) }]).await;
    if let Some(failure) = failure {
        return Err(failure);
    }
    let AdminOutcome { kind, why } =
        outcomes.into_iter().next().context("the broker returned no result; the change may have been applied")?;
    match Kind::try_from(kind) {
        Ok(Kind::Changed) => output::print_line(escape(done))?,
        Ok(Kind::Unchanged) => output::print_line(escape(unchanged))?,
        _ => bail!("{}", wording::plain(&why)),
    }
    if !why.is_empty() {
        eprintln!("warning: {}", escape(&why));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the argument, or else one line of standard input.
fn read_password(argument: Option<String>) -> anyhow::Result<String> {
    let password = match argument {
        Some(password) => password,
        None => {
            if std::io::stdin().is_terminal() {
                eprintln!("Password (visible as you type):");
            }
            let line = understudy_text::read_line(std::io::stdin().lock());
            line.context("cannot read the password from standard input")?
        }
    };
    ensure!(!password.is_empty(), "the password is empty; pass it as an argument or on standard input");
    Ok(password)
}
