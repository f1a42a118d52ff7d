//! Parses a [`BrokerGroup`], and derives the spec of each set from its template.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;

use super::{BrokerGroup, BrokerGroupSpec, PlacementRule};
use crate::spec::{Backup, BrokerCluster, BrokerClusterSpec, GroupMembership, Restore};
use crate::validated::backup::{check_restore, parse_backup};
use crate::validated::{ClusterName, InvalidCluster, MAX_NAME_BYTES, RECONCILE_ANNOTATION, ValidatedCluster};

/// Every set keeps a connection to every other one, and the status lists them all.
const MAX_SETS: usize = 64;
/// Leaves room for a hyphen and the number of a set.
const MAX_GROUP_NAME_BYTES: usize = MAX_NAME_BYTES - 4;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidGroup {
    #[error("metadata.name is used in the names of sets: use at most {MAX_GROUP_NAME_BYTES} characters")]
    Name,
    #[error("spec.sets and spec.join add up to {0} sets: choose 1 to {MAX_SETS}")]
    Count(i64),
    #[error("spec.template.{field} cannot be used in a group: {remedy}")]
    Refused { field: &'static str, remedy: &'static str },
    #[error("spec.join: {name:?} cannot join: {why}")]
    Join { name: String, why: &'static str },
    #[error("spec.drain names every set, so the virtual hosts cannot move: add a set or remove a name")]
    AllDrained,
    #[error("spec.placement[{0}] needs either set or spread: true")]
    Rule(usize),
    #[error("spec.placement[{index}] names {set:?}, which is not in spec.sets or spec.join: change or remove the rule")]
    RuleSet { index: usize, set: String },
    /// An error in the template, the gateways, the backups or the restore.
    #[error("{0}")]
    Cluster(String),
}

#[derive(Clone, Debug, PartialEq)]
pub struct ValidatedGroup {
    /// The template, the gateways and the sidecars as one cluster with the group's name and UID. The objects that the sets
    /// share are built from it.
    pub shared: ValidatedCluster,
    /// The sets that the group creates.
    pub owned: Vec<ClusterName>,
    pub joined: Vec<ClusterName>,
    pub drain: BTreeSet<String>,
    pub placement: Vec<PlacementRule>,
    pub spread_primaries: bool,
    template: BrokerClusterSpec,
    backup: Option<Backup>,
    /// With the sets that it names.
    restore: Option<(Restore, Vec<String>)>,
}

impl ValidatedGroup {
    /// # Errors
    /// Returns the first problem in the spec.
    pub fn parse(group: &BrokerGroup) -> Result<Self, InvalidGroup> {
        let (spec, name) = (&group.spec, group.name_any());
        if name.len() > MAX_GROUP_NAME_BYTES {
            return Err(InvalidGroup::Name);
        }
        let count = i64::from(spec.sets).saturating_add(i64::try_from(spec.join.len()).unwrap_or(i64::MAX));
        if spec.sets < 0 || !usize::try_from(count).is_ok_and(|count| (1..=MAX_SETS).contains(&count)) {
            return Err(InvalidGroup::Count(count));
        }
        check_template(&spec.template)?;
        let owned = (0..spec.sets).map(|number| ClusterName::parse(&format!("{name}-{number}")));
        let valid = Self {
            shared: parse_shared(group).map_err(|error| under_template(&error))?,
            owned: owned.collect::<Result<_, _>>().map_err(|error| under_template(&error))?,
            joined: parse_join(&name, spec)?,
            drain: spec.drain.iter().cloned().collect(),
            placement: spec.placement.clone(),
            spread_primaries: spec.spread_primaries,
            template: spec.template.clone(),
            backup: spec.backup.as_ref().map(parse_backup).transpose().map_err(|error| own_field(&error))?,
            restore: parse_restore(&name, spec)?,
        };
        if valid.sets().all(|set| valid.drain.contains(set.as_str())) {
            return Err(InvalidGroup::AllDrained);
        }
        valid.check_rules()?;
        Ok(valid)
    }

    /// Completes `shared` with the first set, which the spec does not determine.
    #[must_use]
    pub fn with_first_set(mut self, catalog: ClusterName) -> Self {
        self.shared.first_set = Some(catalog);
        self
    }

    /// The sets that the spec asks for. In a new group, the first of them becomes the first set.
    pub fn sets(&self) -> impl Iterator<Item = &ClusterName> {
        self.joined.iter().chain(&self.owned)
    }

    pub fn has_set(&self, name: &str) -> bool {
        self.sets().any(|set| set.as_str() == name)
    }

    /// Whether `name` has the form of the sets that `group` creates, whatever `spec.sets` is now.
    pub fn creates(group: &str, name: &str) -> bool {
        let number = name.strip_prefix(group).and_then(|rest| rest.strip_prefix('-'));
        number.is_some_and(|number| number.parse::<u8>().is_ok_and(|parsed| parsed.to_string() == number))
    }

    pub fn template(&self) -> &BrokerClusterSpec {
        &self.template
    }

    /// The backups of the whole group. The destination ends with a slash.
    pub fn backup(&self) -> Option<&Backup> {
        self.backup.as_ref()
    }

    /// The backup that a set starts from. `is_initial` says whether the set is one of a new group's.
    pub fn restore_of(&self, set: &ClusterName, is_initial: bool) -> Option<&Restore> {
        let (restore, sets) = self.restore.as_ref()?;
        (if sets.is_empty() { is_initial } else { sets.iter().any(|name| name == set.as_str()) }).then_some(restore)
    }

    /// The spec of a set that the group creates. `users_secret` holds the first set's initial user, and `tls_secret`
    /// the certificate that the gateways and all sets present to clients.
    pub fn set_spec(
        &self,
        set: &ClusterName,
        catalog: &ClusterName,
        users_secret: String,
        tls_secret: Option<String>,
    ) -> BrokerClusterSpec {
        let mut spec = self.template.clone();
        spec.group = Some(GroupMembership { name: self.shared.name.to_string(), catalog: catalog.to_string() });
        if set != catalog {
            (spec.users.secret_name, spec.definitions) = (Some(users_secret), None);
        }
        if let Some(backup) = &mut spec.backup {
            backup.destination = format!("{}/{set}/", backup.destination.trim_end_matches('/'));
        }
        if let Some(tls) = &mut spec.clients.tls {
            (tls.secret_name, tls.issuer, tls.cluster_domain) = (tls_secret, None, None);
            (tls.dns_names, tls.only_dns_names) = (Vec::new(), false);
        }
        // The default audience names the cluster, but a client's token must be valid at every set.
        if let Some(accounts) = spec.clients.tokens.as_mut().and_then(|tokens| tokens.service_accounts.as_mut()) {
            accounts.audience.clone_from(&self.shared.tokens.service_account_audience);
        }
        spec
    }

    fn check_rules(&self) -> Result<(), InvalidGroup> {
        for (index, rule) in self.placement.iter().enumerate() {
            match &rule.set {
                set if set.is_some() == rule.spread => return Err(InvalidGroup::Rule(index)),
                Some(set) if !self.has_set(set) => return Err(InvalidGroup::RuleSet { index, set: set.clone() }),
                _ => {}
            }
        }
        Ok(())
    }
}

fn check_template(template: &BrokerClusterSpec) -> Result<(), InvalidGroup> {
    let refusals = [
        (template.gateway.is_some(), "gateway", "move it to spec.gateway"),
        (template.group.is_some(), "group", "remove it"),
        (template.primary.preferred.is_some(), "primary.preferred", "set it on one set's BrokerCluster"),
        (template.replica_of.is_some(), "replicaOf", "create that cluster separately and add it to spec.join"),
        (template.restore.is_some(), "restore", "move it to spec.restore"),
    ];
    match refusals.into_iter().find(|(is_set, ..)| *is_set) {
        Some((_, field, remedy)) => Err(InvalidGroup::Refused { field, remedy }),
        None => Ok(()),
    }
}

/// Of the annotations that control a cluster, only the one that pauses reconciliation applies to a group.
fn parse_shared(group: &BrokerGroup) -> Result<ValidatedCluster, InvalidCluster> {
    let mut annotations = group.annotations().clone();
    annotations.retain(|key, _| key == RECONCILE_ANNOTATION || key == crate::DEFAULTS_ANNOTATION);
    ValidatedCluster::parse(&BrokerCluster {
        metadata: ObjectMeta { annotations: Some(annotations), ..group.metadata.clone() },
        spec: BrokerClusterSpec {
            gateway: Some(group.spec.gateway.clone()),
            sidecars: group.spec.sidecars.clone(),
            ..group.spec.template.clone()
        },
        status: None,
    })
}

fn parse_restore(group: &str, spec: &BrokerGroupSpec) -> Result<Option<(Restore, Vec<String>)>, InvalidGroup> {
    let Some(given) = &spec.restore else { return Ok(None) };
    let restore = Restore { source: given.source.clone(), access: given.access.clone() };
    check_restore(&restore).map_err(|error| own_field(&error))?;
    let is_prefix = given.source.ends_with('/') || given.source.matches('/').count() == 2;
    let problem = match given.sets.iter().find(|set| !ValidatedGroup::creates(group, set)) {
        Some(set) => format!(
            "spec.restore.sets names {set:?}, which the group does not create: restore a joined cluster with its own \
             spec.restore"
        ),
        None if given.sets.is_empty() && !spec.join.is_empty() => {
            "spec.restore.sets is required with spec.join: list the sets that the group creates".to_owned()
        }
        None if is_prefix && given.sets.len() != 1 => {
            "spec.restore.source is a prefix, under which the sets could find different backups: name one backup. \
             `understudy backup verify PREFIX` prints the URL of the newest"
                .to_owned()
        }
        None => return Ok(Some((restore, given.sets.clone()))),
    };
    Err(InvalidGroup::Cluster(problem))
}

/// For fields that have the same path in a group and in a cluster.
fn own_field(error: &InvalidCluster) -> InvalidGroup {
    InvalidGroup::Cluster(error.to_string())
}

/// Rewrites an error about a cluster, so that it names the group's fields.
fn under_template(error: &InvalidCluster) -> InvalidGroup {
    let text = format!(" {error}").replace(" spec.", " spec.template.").replace("(spec.", "(spec.template.");
    // A group always has gateways.
    let text = text.replace("spec.template.gateway", "spec.gateway").replace(" or remove spec.gateway", "");
    InvalidGroup::Cluster(text.trim_start().to_owned())
}

fn parse_join(group: &str, spec: &BrokerGroupSpec) -> Result<Vec<ClusterName>, InvalidGroup> {
    let parse = |(index, name): (usize, &String)| {
        let refused = |why| InvalidGroup::Join { name: name.chars().take(MAX_NAME_BYTES).collect(), why };
        match ClusterName::parse(name) {
            Err(_) => Err(refused("it is not the name of a BrokerCluster")),
            Ok(_) if name == group => Err(refused("it has the group's name; rename the group")),
            Ok(_) if ValidatedGroup::creates(group, name) => {
                Err(refused("the group uses such names itself; rename the group"))
            }
            Ok(_) if spec.join[..index].contains(name) => Err(refused("it is listed twice")),
            Ok(name) => Ok(name),
        }
    };
    spec.join.iter().enumerate().map(parse).collect()
}
