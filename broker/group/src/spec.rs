//! The group spec: the body of `PUT /api/understudy/group`.

use std::collections::BTreeSet;

use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

/// The spec is stored in a record of at most 256 KiB, together with a few lists of names.
const MAX_SPEC_BYTES: usize = 128 << 10;

/// The first set polls every other set each second.
const MAX_SETS: usize = 256;
const MAX_RULES: usize = 256;

/// A cluster has at most nine replicas, and each may have an address in both IP families.
const MAX_ADDRESSES: usize = 18;

/// A set's name can be a DNS label.
const MAX_NAME_BYTES: usize = 63;
const MAX_ID_BYTES: usize = 255;

/// Memory for one compiled pattern.
const MAX_REGEX_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSpec {
    pub name: String,
    /// Distinguishes groups of the same name. It never changes.
    pub id: String,
    /// The first set holds the catalog. It never changes.
    pub sets: Vec<SetSpec>,
    /// The first match places a new virtual host.
    #[serde(default)]
    pub rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetSpec {
    pub name: String,
    /// The group ports of its brokers, as `HOST:PORT`. A host may resolve to several brokers.
    pub addresses: Vec<String>,
    #[serde(default)]
    pub draining: bool,
}

/// Has either `set` or `spread`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// An unanchored regular expression for the name of a virtual host.
    pub pattern: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spread: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    #[error("the name {0:?} must have 1 to {MAX_NAME_BYTES} letters, digits, '-', '_' or '.'")]
    Name(String),
    #[error("the group's id must have 1 to {MAX_ID_BYTES} bytes")]
    Id,
    #[error("a group needs 1 to {MAX_SETS} sets")]
    SetCount,
    #[error("set '{0}' is listed twice")]
    Duplicate(String),
    #[error("set '{0}' needs 1 to {MAX_ADDRESSES} addresses of the form HOST:PORT")]
    Addresses(String),
    #[error("every set is draining; at least one must remain to take their virtual hosts")]
    AllDraining,
    #[error("a group can have at most {MAX_RULES} rules")]
    RuleCount,
    #[error("the rule {pattern:?} is not a valid regular expression: {cause}")]
    Pattern { pattern: String, cause: String },
    #[error("the rule {0:?} needs either 'set' or 'spread'")]
    Target(String),
    #[error("the rule {pattern:?} names set '{set}', which is not in the group")]
    UnknownSet { pattern: String, set: String },
    #[error("the spec is larger than {MAX_SPEC_BYTES} bytes")]
    TooLarge,
}

impl GroupSpec {
    /// # Errors
    /// With the first mistake.
    pub fn validate(&self) -> Result<(), SpecError> {
        check_name(&self.name)?;
        if !(1..=MAX_ID_BYTES).contains(&self.id.len()) {
            return Err(SpecError::Id);
        }
        if !(1..=MAX_SETS).contains(&self.sets.len()) {
            return Err(SpecError::SetCount);
        }
        if self.rules.len() > MAX_RULES {
            return Err(SpecError::RuleCount);
        }
        if serde_json::to_vec(self).is_ok_and(|json| json.len() > MAX_SPEC_BYTES) {
            return Err(SpecError::TooLarge);
        }
        let mut names = BTreeSet::new();
        for set in &self.sets {
            set.validate()?;
            if !names.insert(&set.name) {
                return Err(SpecError::Duplicate(set.name.clone()));
            }
        }
        if self.sets.iter().all(|set| set.draining) {
            return Err(SpecError::AllDraining);
        }
        self.rules.iter().try_for_each(|rule| rule.validate(&names))
    }

    /// The name of the set that holds the catalog.
    pub fn first_set(&self) -> &str {
        self.sets.first().map_or("", |set| &set.name)
    }

    pub fn set(&self, name: &str) -> Option<&SetSpec> {
        self.sets.iter().find(|set| set.name == name)
    }
}

impl SetSpec {
    /// # Errors
    /// If no set can have this name.
    pub fn check_name(name: &str) -> Result<(), SpecError> {
        check_name(name)
    }

    fn validate(&self) -> Result<(), SpecError> {
        check_name(&self.name)?;
        let is_address = |address: &String| {
            address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        };
        match (1..=MAX_ADDRESSES).contains(&self.addresses.len()) && self.addresses.iter().all(is_address) {
            true => Ok(()),
            false => Err(SpecError::Addresses(self.name.clone())),
        }
    }
}

impl Rule {
    pub(crate) fn regex(&self) -> Result<Regex, regex::Error> {
        RegexBuilder::new(&self.pattern).size_limit(MAX_REGEX_BYTES).build()
    }

    fn validate(&self, sets: &BTreeSet<&String>) -> Result<(), SpecError> {
        let pattern = self.pattern.clone();
        match (self.regex(), &self.set, self.spread) {
            (Err(error), ..) => Err(SpecError::Pattern { pattern, cause: error.to_string() }),
            (_, Some(_), true) | (_, None, false) => Err(SpecError::Target(pattern)),
            (_, Some(set), _) if !sets.contains(set) => Err(SpecError::UnknownSet { pattern, set: set.clone() }),
            _ => Ok(()),
        }
    }
}

fn check_name(name: &str) -> Result<(), SpecError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    match (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_allowed) {
        true => Ok(()),
        false => Err(SpecError::Name(name.to_owned())),
    }
}
