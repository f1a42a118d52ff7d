//! What `backup create` reads: one cluster, or every set of a group.

use std::io::Write;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use understudy_group::SetSpec;

use super::download::{Failure, current_series, download};
use super::group;
use crate::backup_file::Verified;
use crate::commands::admin::client::Target;
use crate::kubernetes::Kubernetes;
use crate::local;
use crate::object_storage::Series;

pub(super) enum Subject {
    Cluster(Target),
    /// The sets by name. The first set comes first.
    Group(Vec<(String, Target)>),
}

impl Subject {
    /// With `only`, selects that set of a group as a cluster.
    pub(super) async fn find(target: Target, only: Option<&str>) -> anyhow::Result<Self> {
        match (sets_of(&target).await?, only) {
            (None, None) => Ok(Self::Cluster(target)),
            (None, Some(_)) => bail!("--set needs a group, but a single cluster or set was selected; omit --set"),
            (Some(sets), None) => Ok(Self::Group(sets)),
            (Some(sets), Some(only)) => match sets.iter().find(|(set, _)| set == only) {
                Some((_, target)) => Ok(Self::Cluster(target.clone())),
                None => {
                    let names = Vec::from_iter(sets.into_iter().map(|(set, _)| set));
                    bail!("the group has no set {only}; choose one of {}", names.join(", "))
                }
            },
        }
    }

    /// The series that a backup would belong to now.
    pub(super) async fn current_series(&self) -> anyhow::Result<Series> {
        match self {
            Self::Cluster(target) => current_series(target).await,
            Self::Group(sets) => group::series_of_sets(sets).await.map(Series::of_group),
        }
    }

    /// Copies one backup to `destination`, and verifies it on the way. With `series`, the backup must belong to it.
    pub(super) async fn download(
        &self,
        series: Option<Series>,
        destination: impl Write + Send + 'static,
    ) -> Result<Verified, Failure> {
        match self {
            Self::Cluster(target) => download(target, series, destination).await.map(Verified::Cluster),
            Self::Group(sets) => group::download_sets(sets, series, destination).await.map(Verified::Group),
        }
    }
}

/// `None` unless the target stands for a whole group.
async fn sets_of(target: &Target) -> anyhow::Result<Option<Vec<(String, Target)>>> {
    Ok(match target {
        Target::Local(dir) => {
            local::set_dirs(dir)?.map(|sets| sets.into_iter().map(|(set, dir)| (set, Target::Local(dir))).collect())
        }
        Target::Kubernetes { kube_options, name } => {
            let set = |name: String| (name.clone(), Target::Kubernetes { kube_options: kube_options.clone(), name });
            let sets = Kubernetes::connect(kube_options).await?.joined_sets(name).await?;
            sets.map(|sets| sets.into_iter().map(set).collect())
        }
        Target::Direct { brokers, .. } if !brokers.iter().any(|entry| entry.contains('=')) => None,
        Target::Direct { brokers, tls_dir } => Some(direct_sets(brokers, tls_dir)?),
    })
}

/// Parses `SET=HOST:PORT` entries. Each set's certificates are in a directory of its name.
fn direct_sets(entries: &[String], tls_dir: &Path) -> anyhow::Result<Vec<(String, Target)>> {
    let mut sets = Vec::<(&str, Vec<String>)>::new();
    for entry in entries {
        let form = || format!("--brokers has the entry {entry:?}; for a group, write every entry as SET=HOST:PORT");
        let (set, address) = entry.split_once('=').with_context(form)?;
        ensure!(SetSpec::check_name(set).is_ok(), form());
        match sets.iter_mut().find(|(known, _)| *known == set) {
            Some((_, addresses)) => addresses.push(address.to_owned()),
            None => sets.push((set, vec![address.to_owned()])),
        }
    }
    let set = |(set, brokers): (&str, _)| (set.to_owned(), Target::Direct { brokers, tls_dir: tls_dir.join(set) });
    Ok(sets.into_iter().map(set).collect())
}
