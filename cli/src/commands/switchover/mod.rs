//! `understudy switchover` and `understudy force`: request a change of primary. The brokers, the operator or the
//! election crate decide whether it is allowed.

mod kubernetes;
mod local;
mod outcome;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{bail, ensure};

use crate::arguments::{ForceOptions, KubeOptions, SwitchoverOptions};
use crate::kubernetes::Kubernetes;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Local(PathBuf),
    Kubernetes { kube_options: KubeOptions, name: Option<String> },
}

pub(crate) async fn switchover(options: SwitchoverOptions) -> anyhow::Result<ExitCode> {
    let (target, to) = parse_target(options.dir, options.kube_options, options.words, options.to)?;
    let outcome = match (&target, &to, options.force) {
        (_, None, true) => bail!("a forced election requires the name of the replica to promote"),
        (Target::Local(dir), to, false) => local::switchover(dir, to.as_deref()).await?,
        (Target::Local(dir), Some(to), true) => local::force(dir, to, options.yes).await?,
        (Target::Kubernetes { kube_options, name }, to, false) => {
            kubernetes::switchover(&Kubernetes::connect(kube_options).await?, name.as_deref(), to.as_deref()).await?
        }
        (Target::Kubernetes { kube_options, name }, Some(to), true) => {
            kubernetes::force(&Kubernetes::connect(kube_options).await?, name.as_deref(), to, options.yes).await?
        }
    };
    outcome.print(options.json)
}

pub(crate) async fn force(options: ForceOptions) -> anyhow::Result<ExitCode> {
    let ForceOptions { words, kube_options, dir, yes, json } = options;
    switchover(SwitchoverOptions { words, to: None, kube_options, dir, force: true, yes, json }).await
}

/// Returns the cluster and the replica to promote. The first word names the BrokerCluster or, with `--dir`, the
/// replica.
fn parse_target(
    dir: Option<PathBuf>,
    kube_options: KubeOptions,
    words: Vec<String>,
    to: Option<String>,
) -> anyhow::Result<(Target, Option<String>)> {
    let mut words = words.into_iter();
    let target = match dir {
        Some(dir) => Target::Local(dir),
        None => Target::Kubernetes { kube_options, name: words.next() },
    };
    let word = words.next();
    ensure!(words.next().is_none(), "with --dir, give only the name of the replica");
    ensure!(word.is_none() || to.is_none(), "the replica is given both as an argument and with --to; remove one");
    Ok((target, word.or(to)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_word_is_a_cluster_or_with_a_directory_the_replica() {
        let target = |dir: Option<&str>, to: Option<&str>, words: &[&str]| {
            let words = words.iter().map(|word| (*word).to_owned()).collect();
            parse_target(dir.map(Into::into), KubeOptions::default(), words, to.map(str::to_owned))
        };
        let named = |name: Option<&str>| Target::Kubernetes {
            kube_options: KubeOptions::default(),
            name: name.map(str::to_owned),
        };
        let (orders, successor) = (|| named(Some("orders")), || Some("orders-1".to_owned()));
        let dir = || Target::Local("d".into());
        assert_eq!(target(None, None, &["orders"]).unwrap(), (orders(), None));
        assert_eq!(target(None, None, &["orders", "orders-1"]).unwrap(), (orders(), successor()));
        assert_eq!(target(None, Some("orders-1"), &["orders"]).unwrap(), (orders(), successor()));
        assert_eq!(target(None, Some("orders-1"), &[]).unwrap(), (named(None), successor()));
        assert_eq!(target(None, None, &[]).unwrap(), (named(None), None));
        assert_eq!(target(Some("d"), None, &[]).unwrap(), (dir(), None));
        assert_eq!(target(Some("d"), None, &["dev-1"]).unwrap(), (dir(), Some("dev-1".into())));
        assert!(target(Some("d"), None, &["dev", "dev-1"]).is_err());
        assert!(target(None, Some("orders-1"), &["orders", "orders-1"]).is_err());
    }
}
