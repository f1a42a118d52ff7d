//! `understudy definitions import --dry-run` and `policy set --dry-run`. The primary computes the preview.

use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use http::Method;
use serde_json::Value;
use understudy_proto::{Definitions, PolicyDefinition};
use understudy_text::escape;

use super::api::{Api, Refusal, Request, encode};
use super::format::items;
use super::grpc::Grpc;
use crate::arguments::TargetOptions;
use crate::commands::admin::client::Target;
use crate::commands::admin::wording;

/// The management API's limit on a body.
const MAX_BYTES: usize = 10 << 20;

/// The outcomes with which an import fails, and the others.
const FAILURES: [&str; 3] = ["invalid", "refused", "differs"];
const OTHERS: [&str; 6] = ["discards", "deleted", "changed", "created", "ignored", "unchanged"];

/// The exit code is the one that the import would have.
pub(crate) async fn definitions(
    file: &[u8],
    vhost: &str,
    json: bool,
    target: TargetOptions,
) -> anyhow::Result<ExitCode> {
    let text = understudy_text::decode(file).map_err(|error| anyhow!("cannot read the file: {error}"))?;
    ensure!(text.len() <= MAX_BYTES, "--dry-run takes a file of at most 10 MiB; split it");
    let body: Value = serde_json::from_str(&text).context("the file is not a valid definitions file")?;
    preview(body, vhost, json, "imported", target).await
}

pub(crate) async fn policy(policy: PolicyDefinition, target: TargetOptions) -> anyhow::Result<ExitCode> {
    let file: Value = understudy_definitions::export(Definitions { policies: vec![policy], ..Definitions::default() });
    preview(file, "/", false, "changed", target).await
}

/// The queues that would lose messages to these definitions.
pub(crate) async fn discards(definitions: Value, target: Target) -> anyhow::Result<Vec<String>> {
    let preview: Value = request(definitions, "/", target).await?;
    Ok(items(&preview["entries"]).iter().filter(|entry| entry["outcome"] == "discards").map(describe).collect())
}

async fn request(body: Value, vhost: &str, target: Target) -> anyhow::Result<Value> {
    let path: String = format!("/api/understudy/definitions/preview?default_vhost={}", encode(vhost));
    let request: Request = Request { method: Method::POST, path, body: Some(body) };
    let explain = |error: anyhow::Error| match Refusal::is_not_found(&error) {
        true => anyhow!("the primary cannot preview an import, and nothing was changed; upgrade the brokers"),
        false => error,
    };
    Api(Grpc::new(target)).send_repeatable(&request, || {}).await.map_err(explain)
}

fn describe(entry: &Value) -> String {
    let parts = ["outcome", "subject", "detail"].into_iter().filter_map(|field| entry[field].as_str());
    parts.filter(|part| !part.is_empty()).collect::<Vec<&str>>().join(": ")
}

/// `participle` says what the real command would have done.
async fn preview(
    body: Value,
    vhost: &str,
    json: bool,
    participle: &str,
    target: TargetOptions,
) -> anyhow::Result<ExitCode> {
    let preview: Value = request(body, vhost, target.try_into()?).await?;
    super::print(json, &preview, || to_text(&preview, participle))?;
    Ok(if FAILURES.iter().all(|it| preview["counts"][it].is_null()) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn to_text(preview: &Value, participle: &str) -> String {
    let (mut lines, mut totals): (Vec<String>, Vec<String>) = Default::default();
    for outcome in FAILURES.into_iter().chain(OTHERS) {
        let Some(count) = preview["counts"][outcome].as_u64() else { continue };
        totals.push(if outcome == "discards" {
            format!("{count} would lose messages")
        } else {
            format!("{count} {outcome}")
        });
        if outcome == "unchanged" {
            continue;
        }
        let mut omitted: u64 = count;
        for entry in items(&preview["entries"]).iter().filter(|entry| entry["outcome"] == outcome) {
            lines.push(describe(entry));
            omitted = omitted.saturating_sub(1);
        }
        lines.extend((omitted > 0).then(|| format!("{outcome}: {omitted} more, which are not listed")));
    }
    let totals: String = if totals.is_empty() { "the file has no entries".to_owned() } else { totals.join(", ") };
    lines.push(format!("dry run, nothing was {participle}: {totals}"));
    lines.iter().map(|line| format!("{}\n", escape(&wording::plain(line)))).collect()
}
