//! The sets of a local group, from the options and from what its directory holds.
//!
//! `group.json` has the group's ID and the wanted number of sets. A directory in `sets` with a higher number is a surplus
//! set, which runs until it is drained.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use understudy_group::{GroupSpec, Rule, SetSpec};

use super::GROUP_NAME;
use crate::arguments::DevGroupOptions;
use crate::local::set_config::Member;

const FILE: &str = "group.json";
const SETS_DIR: &str = "sets";
/// As many as a `BrokerGroup` can have.
const MAX_SETS: u8 = 64;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LayoutError {
    #[error("--sets is {0}; it must be between 1 and {MAX_SETS}")]
    Sets(u8),
    #[error("--place and --spread need a group; add --sets")]
    NoGroup,
    #[error("--place is {rule:?}; it must be PATTERN=SET with a set from set-0 to set-{last}")]
    Place { rule: String, last: u8 },
    #[error("the pattern {pattern:?} is not a regular expression: {reason}")]
    Pattern { pattern: String, reason: String },
    #[error("{} holds one set of a group; start the whole group with --dir {}", dir.display(), group.display())]
    InsideGroup { dir: PathBuf, group: PathBuf },
    #[error("cannot {verb} {}: {reason}", path.display())]
    File { verb: &'static str, path: PathBuf, reason: io::Error },
}

#[derive(Debug)]
pub(crate) struct Layout {
    stored: Stored,
    /// The wanted sets and the surplus ones.
    numbers: BTreeSet<u8>,
    rules: Vec<Rule>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    id: String,
    sets: u8,
}

pub(crate) fn set_dir(root: &Path, set: &str) -> PathBuf {
    root.join(SETS_DIR).join(set)
}

/// The name and directory of each set, starting with the first set. `None` unless `root` is a group's directory.
pub(crate) fn set_dirs(root: &Path) -> Result<Option<Vec<(String, PathBuf)>>, LayoutError> {
    let others = (1..MAX_SETS).map(|number| (name(number), set_dir(root, &name(number))));
    let sets = [(name(0), root.to_path_buf())].into_iter().chain(others.filter(|(_, dir)| dir.is_dir()));
    Ok(read(&root.join(FILE))?.map(|_| sets.collect()))
}

/// The lowest `--sets` that includes all of these. `None` unless they have the names of a local group's sets.
pub(crate) fn count_sets(sets: &[String]) -> Option<u8> {
    let numbers = sets.iter().map(|set| (0..MAX_SETS).find(|number| name(*number) == *set));
    let numbers = numbers.collect::<Option<Vec<_>>>().filter(|numbers| numbers.first() == Some(&0))?;
    numbers.into_iter().max().map(|last| last + 1)
}

/// Renames the directory first, so that an interruption leaves no partial set.
pub(super) fn delete_set(root: &Path, set: &str) -> Result<(), LayoutError> {
    let (path, removed) = (set_dir(root, set), set_dir(root, ".removed"));
    // Left by an interrupted deletion, if it exists.
    _ = fs::remove_dir_all(&removed);
    fs::rename(&path, &removed).and_then(|()| fs::remove_dir_all(&removed)).map_err(failed("delete", &path))
}

impl Layout {
    /// Returns `None` for a standalone cluster. Nothing is written.
    pub(crate) fn plan(root: &Path, options: &DevGroupOptions) -> Result<Option<Self>, LayoutError> {
        let outer = root.parent().filter(|parent| parent.ends_with(SETS_DIR)).and_then(Path::parent);
        if let Some(group) = outer.filter(|outer| outer.join(FILE).exists()) {
            return Err(LayoutError::InsideGroup { dir: root.into(), group: group.into() });
        }
        let stored = read(&root.join(FILE))?;
        let Some(sets) = options.sets.or(stored.as_ref().map(|stored| stored.sets)) else {
            let has_rules = !options.place.is_empty() || !options.spread.is_empty();
            return if has_rules { Err(LayoutError::NoGroup) } else { Ok(None) };
        };
        if !(1..=MAX_SETS).contains(&sets) {
            return Err(LayoutError::Sets(sets));
        }
        let id = stored.map_or_else(|| format!("{:032x}", rand::random::<u128>()), |stored| stored.id);
        let numbers = (0..MAX_SETS).filter(|number| *number < sets || set_dir(root, &name(*number)).is_dir()).collect();
        Ok(Some(Self { stored: Stored { id, sets }, numbers, rules: rules(options, sets)? }))
    }

    /// The names of the sets to start, the first set first.
    pub(crate) fn sets(&self) -> impl Iterator<Item = String> {
        self.numbers.iter().copied().map(name)
    }

    pub(super) fn is_surplus(&self, set: &str) -> bool {
        !(0..self.stored.sets).any(|number| name(number) == set)
    }

    pub(super) fn spec(&self, members: &[Member]) -> GroupSpec {
        let set = |member: &Member| SetSpec {
            name: member.set.clone(),
            addresses: member.addresses.iter().map(ToString::to_string).collect(),
            draining: self.is_surplus(&member.set),
        };
        let (id, rules) = (self.stored.id.clone(), self.rules.clone());
        GroupSpec { name: GROUP_NAME.into(), id, sets: members.iter().map(set).collect(), rules }
    }

    /// Gives the group the ID that its restored stores have.
    pub(crate) fn adopt_id(&mut self, root: &Path, id: &str) -> Result<(), LayoutError> {
        id.clone_into(&mut self.stored.id);
        self.save(root)
    }

    /// Syncs the file, because the brokers refuse a spec with another ID.
    pub(super) fn save(&self, root: &Path) -> Result<(), LayoutError> {
        let (path, temporary) = (root.join(FILE), root.join(".group.json.new"));
        let write = || {
            let mut file = File::create(&temporary)?;
            file.write_all(&serde_json::to_vec_pretty(&self.stored)?)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            File::open(root)?.sync_all()
        };
        write().map_err(failed("write", &path))
    }
}

fn name(number: u8) -> String {
    format!("set-{number}")
}

fn read(path: &Path) -> Result<Option<Stored>, LayoutError> {
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        file => file.and_then(|file| Ok(Some(serde_json::from_reader(file)?))).map_err(failed("read", path)),
    }
}

fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LayoutError {
    move |reason| LayoutError::File { verb, path: path.into(), reason }
}

fn rules(options: &DevGroupOptions, sets: u8) -> Result<Vec<Rule>, LayoutError> {
    let mut rules = Vec::new();
    for rule in &options.place {
        let parts = rule.rsplit_once('=').filter(|(_, set)| (0..sets).any(|number| name(number) == *set));
        let (pattern, set) = parts.ok_or_else(|| LayoutError::Place { rule: rule.clone(), last: sets - 1 })?;
        rules.push(Rule { pattern: pattern.into(), set: Some(set.into()), spread: false });
    }
    rules.extend(options.spread.iter().map(|pattern| Rule { pattern: pattern.clone(), set: None, spread: true }));
    for Rule { pattern, .. } in &rules {
        if let Err(error) = regex::Regex::new(pattern) {
            let reason = error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned();
            return Err(LayoutError::Pattern { pattern: pattern.clone(), reason });
        }
    }
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(root: &Path, sets: Option<u8>, place: &[&str]) -> Result<Option<Layout>, String> {
        let options = DevGroupOptions { sets, place: place.iter().map(ToString::to_string).collect(), spread: vec![] };
        Layout::plan(root, &options).map_err(|error| error.to_string())
    }

    #[test]
    fn the_directory_keeps_the_id_the_number_and_surplus_sets() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        assert!(plan(root, None, &[]).unwrap().is_none());
        let three = plan(root, Some(3), &[]).unwrap().unwrap();
        three.save(root).unwrap();
        fs::create_dir_all(set_dir(root, "set-2")).unwrap();
        assert_eq!(plan(root, None, &[]).unwrap().unwrap().sets().count(), 3);
        assert!(plan(&set_dir(root, "set-2"), None, &[]).unwrap_err().contains("start the whole group"));

        let one = plan(root, Some(1), &[]).unwrap().unwrap();
        assert_eq!(one.stored.id, three.stored.id);
        assert_eq!(Vec::from_iter(one.sets()), ["set-0", "set-2"]);
        assert!(one.is_surplus("set-2") && !one.is_surplus("set-0"));
        delete_set(root, "set-2").unwrap();
        assert_eq!(plan(root, Some(1), &[]).unwrap().unwrap().sets().count(), 1);
    }

    #[test]
    fn bad_numbers_and_rules_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let error = |sets, place: &[&str]| plan(dir.path(), sets, place).unwrap_err();
        assert_eq!(error(Some(0), &[]), "--sets is 0; it must be between 1 and 64");
        assert!(error(None, &["a=set-0"]).contains("add --sets"));
        assert!(error(Some(2), &["a=set-2"]).contains("from set-0 to set-1"));
        assert_eq!(error(Some(2), &["(=set-1"]), "the pattern \"(\" is not a regular expression: unclosed group");
        assert_eq!(plan(dir.path(), Some(2), &["a=b=set-1"]).unwrap().unwrap().rules[0].pattern, "a=b");
    }
}
