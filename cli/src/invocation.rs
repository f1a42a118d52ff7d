//! Parses the command line, and selects a local cluster for a command that names no cluster.
//!
//! A command that was meant for Kubernetes must never reach a local cluster, nor the reverse. So a running `understudy dev` is
//! used only where no Kubernetes cluster is configured.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{ArgMatches, Command, CommandFactory, FromArgMatches};
use kube::config::Kubeconfig;
use understudy_text::escape;

use crate::arguments::{self, Arguments, DIRECTORY_VARIABLE};
use crate::local::registry;

pub(crate) fn parse(words: Vec<OsString>) -> Result<Arguments, clap::Error> {
    let version: &str = option_env!("UNDERSTUDY_BUILD_VERSION").unwrap_or(env!("CARGO_PKG_VERSION"));
    let (mut syntax, words) = (Arguments::command().version(version), arguments::with_connection_flags_last(words));
    let matches: ArgMatches = match arguments::bin_name() == "understudy" && names_no_cluster(&mut syntax, &words) {
        true => parse_with_local_cluster(&mut syntax, &words)?,
        false => syntax.try_get_matches_from_mut(words)?,
    };
    Arguments::from_arg_matches(&matches)
}

fn parse_with_local_cluster(syntax: &mut Command, words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    if let Some(dir) = std::env::var_os(DIRECTORY_VARIABLE).filter(|dir| !dir.is_empty()) {
        if is_kubernetes_configured() {
            eprintln!("using the local cluster in {}, from {DIRECTORY_VARIABLE}", escape(&dir.to_string_lossy()));
        }
        return syntax.try_get_matches_from_mut(with_dir(words, dir.as_ref()));
    }
    let (running, as_given): (Vec<PathBuf>, _) = (registry::running(), syntax.try_get_matches_from_mut(words));
    let problem: &str = match (&running[..], !running.is_empty() && is_kubernetes_configured()) {
        ([], _) => return as_given,
        (_, true) if as_given.is_ok() => return as_given,
        (_, true) => {
            "both Kubernetes and `understudy dev` could be meant. Pass --cluster NAME for Kubernetes. For a local cluster"
        }
        ([only], false) => {
            eprintln!("using the local cluster in {}", escape(&only.to_string_lossy()));
            return syntax.try_get_matches_from_mut(with_dir(words, only));
        }
        (_, false) => "several local clusters are running. To choose",
    };
    let flags: String = running.iter().map(|dir| format!("  --dir {}\n", escape(&dir.to_string_lossy()))).collect();
    let message: String = format!("{problem}, set {DIRECTORY_VARIABLE} or pass:\n{flags}");
    Err(clap::Error::raw(ErrorKind::MissingRequiredArgument, message))
}

/// Whether the command acts on a cluster, and `--dir` conflicts with nothing that it was given.
fn names_no_cluster(syntax: &mut Command, words: &[OsString]) -> bool {
    let Ok(matches) = syntax.try_get_matches_from_mut(with_dir(words, Path::new("."))) else { return false };
    let (mut command, mut matches): (&Command, &ArgMatches) = (syntax, &matches);
    while let Some((inner, of_inner)) =
        matches.subcommand().and_then(|(name, it)| Some((command.find_subcommand(name)?, it)))
    {
        (command, matches) = (inner, of_inner);
    }
    ["dir", "namespace"].iter().all(|id| command.get_arguments().any(|argument| argument.get_id() == id))
}

fn with_dir(words: &[OsString], dir: &Path) -> Vec<OsString> {
    let (before, after) = words.split_at(words.iter().position(|word| word == "--").unwrap_or(words.len()));
    [before, &[OsString::from_iter(["--dir=".as_ref(), dir.as_os_str()])], after].concat()
}

/// A kubeconfig that cannot be read counts as configured.
fn is_kubernetes_configured() -> bool {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let has_no_context = |read: Kubeconfig| read.current_context.is_none_or(|name| name.is_empty());
    let default: Option<PathBuf> = std::env::home_dir().map(|home| home.join(".kube/config")).filter(|it| it.exists());
    ["KUBECONFIG", "KUBERNETES_SERVICE_HOST"].iter().any(is_set)
        || default.is_some_and(|path| !Kubeconfig::read_from(path).is_ok_and(has_no_context))
}
