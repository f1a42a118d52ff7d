//! Creates the default user and imports the definitions, before any client is admitted.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use understudy_proto::Definitions;
use understudy_text::escape;

use super::settings::Settings;
use super::sources;
use crate::commands::admin::local::{LocalAdmin, has_other_password};
use crate::output;

/// Names the defaults that were stored at the first start.
const INITIALIZED_FILE: &str = "initialized";
/// The file's contents while they are being stored, so that the next start completes an interrupted one.
const UNFINISHED: &str = "";

pub(super) async fn run(dir: &Path, settings: &Settings) -> anyhow::Result<()> {
    let admin = LocalAdmin::new(dir);
    create_defaults(&admin, &dir.join(INITIALIZED_FILE), settings).await?;
    for file in settings.definitions.iter().map(|path| definition_files(path)).collect::<Result<Vec<_>, _>>()?.concat()
    {
        output::print_line(format!("importing {}", escape(&file.to_string_lossy())))?;
        if admin.import_without_loss(&file).await? != ExitCode::SUCCESS {
            output::warn(&format!("starting without the entries of {} that were refused", file.display()));
        }
    }
    let stored: Definitions = admin.stored().await?;
    if stored.users.is_empty() {
        output::warn(
            "no user exists; set RABBITMQ_DEFAULT_USER and RABBITMQ_DEFAULT_PASS, or run `understudy user add`",
        );
    }
    if let Some((user, password)) = settings.default_login()
        && has_other_password(&stored, user, password)?
    {
        output::warn(&format!(
            "user '{user}' keeps its stored password, which is not the default password; change it with `understudy user password`"
        ));
    }
    Ok(())
}

async fn create_defaults(admin: &LocalAdmin, initialized: &Path, settings: &Settings) -> anyhow::Result<()> {
    let (summary, first): (String, Option<String>) =
        (settings.defaults_summary(), fs::read_to_string(initialized).ok());
    // Only a store that never had a user has the built-in guest. A restored store has its users, but not the file.
    if admin.stored().await?.open_guest || first.as_deref() == Some(UNFINISHED) {
        if settings.default_login().is_some() {
            write_if_changed(initialized, UNFINISHED)?;
        }
        admin.define(&settings.defaults()).await.context("cannot create the default user and virtual host")?;
        return write_if_changed(initialized, &summary);
    }
    if first != Some(summary) {
        output::warn(
            "the default user and virtual host are created only at the first start, and this volume started with other \
             settings or from a backup; use `understudy user`, or remove the volume",
        );
    }
    Ok(())
}

/// An unchanged file is left alone, because the volume may be full.
fn write_if_changed(path: &Path, text: &str) -> anyhow::Result<()> {
    if fs::read_to_string(path).is_ok_and(|known| known == text) {
        return Ok(());
    }
    let synced = [Some(path), path.parent()].into_iter().flatten();
    fs::write(path, text)
        .and_then(|()| synced.map(File::open).try_for_each(|file| file?.sync_all()))
        .with_context(|| format!("cannot write {}", path.display()))
}

fn definition_files(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let files: Vec<PathBuf> = sources::files_in(path, "json")?;
    ensure!(!files.is_empty(), "{} is a directory without .json files; {}", path.display(), sources::MISSING_MOUNT);
    Ok(files)
}
