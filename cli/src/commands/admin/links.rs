//! `understudy parameter` and `understudy link`.

use std::io::Read;
use std::process::ExitCode;

use anyhow::{Context, bail};
use serde_json::Value;
use understudy_proto::admin_change::Change;
use understudy_proto::admin_outcome::Kind;
use understudy_proto::{AdminChange, Parameter};
use understudy_record::Quota;

use super::client::Target;
use super::{apply, lists, management};
use crate::arguments::{LinkCommand, LinkOptions, OneParameter, ParameterCommand, ParameterOptions, TargetOptions};
use crate::output;

/// Far more than the broker accepts.
const MAX_VALUE_BYTES: u64 = 1 << 20;

pub(crate) async fn parameter(options: ParameterOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        ParameterCommand::Set { parameter, value } => {
            let text = value.map_or_else(read_value, Ok)?;
            let value: Value = serde_json::from_str(&text).context("the value is not JSON")?;
            change(parameter, value.to_string(), "set").await
        }
        ParameterCommand::Clear { parameter } => change(parameter, String::new(), "deleted").await,
        ParameterCommand::List(options) => {
            let definitions = Target::try_from(options.target)?.definitions(false).await?;
            lists::require(&definitions, options.vhost.as_deref(), None)?;
            lists::print(options.json, &lists::parameters(&definitions, options.vhost.as_deref()).named(options.filter))
        }
    }
}

pub(crate) async fn link(options: LinkOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        LinkCommand::List(options) => management::print_list(management::Kind::Links, options, None).await,
        LinkCommand::Restart { name, vhost, yes, target } => {
            management::clients::restart_link(name, vhost, yes, target).await
        }
        LinkCommand::Resume { vhost, target } => resume(vhost, target).await,
    }
}

async fn change(parameter: OneParameter, value: String, verb: &str) -> anyhow::Result<ExitCode> {
    let OneParameter { component, name, vhost, target } = parameter;
    let what = format!("{component} '{name}' in virtual host '{vhost}'");
    let change = Change::SetParameter(Parameter { vhost, component, name, value, resume: false });
    apply(target, change, &format!("{verb} {what}"), &format!("{what} is unchanged")).await
}

async fn resume(vhost: Option<String>, target: TargetOptions) -> anyhow::Result<ExitCode> {
    let target = Target::try_from(target)?;
    let mut parameters = target.definitions(false).await?.parameters;
    parameters.retain(|parameter| vhost.as_ref().is_none_or(|vhost| *vhost == parameter.vhost));
    let changes: Vec<_> = parameters
        .into_iter()
        .filter(|it| it.component != Quota::COMPONENT)
        .map(|it| AdminChange { change: Some(Change::SetParameter(Parameter { resume: true, ..it })) })
        .collect();
    let result = target.administer(&changes).await;
    result.failure.map_or(Ok(()), Err)?;
    if let Some(refused) = result.outcomes.iter().find(|it| !matches!(it.kind(), Kind::Changed | Kind::Unchanged)) {
        bail!("{}", refused.why);
    }
    let resumed = result.outcomes.iter().filter(|outcome| outcome.kind() == Kind::Changed).count();
    output::print_line(format!("resumed the links of {resumed} of {} parameters", changes.len()))?;
    Ok(ExitCode::SUCCESS)
}

fn read_value() -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    std::io::stdin().take(MAX_VALUE_BYTES).read_to_end(&mut bytes).context("cannot read standard input")?;
    understudy_text::decode(&bytes).context("cannot read the value from standard input")
}
