//! The files of a group's sets as one backup: whether they fit together, what they contain, and how one is restored.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use serde_json::{Value, json};
use understudy_backup_file::{Contents, GroupReader, PendingStore, Summary};
use understudy_group::{GroupState, Held, Role};
use understudy_journal::DirStorage;
use understudy_record::StoreId;
use understudy_text::escape;

use super::{describe, moment, placements, to_json};
use crate::output::mebibytes;

/// The file of each set.
pub(crate) struct GroupFiles {
    /// The first set comes first.
    sets: Vec<String>,
    files: BTreeMap<String, SetFile>,
    is_synchronized: bool,
}

struct SetFile {
    summary: Summary,
    /// `None` if the set has not joined yet.
    state: Option<GroupState>,
    vhosts: Vec<Held>,
}

/// What the valid backup of a group contains.
pub(crate) struct GroupSummary {
    name: String,
    id: String,
    /// The first set comes first.
    sets: Vec<(String, Summary)>,
    queues: u64,
    /// The spread virtual hosts that have queues, unless the files end at one moment.
    fragmented: BTreeSet<String>,
    file_bytes: u64,
}

impl GroupFiles {
    /// Takes the contents in the order of `sets`.
    pub(crate) fn new(sets: &[String], contents: Vec<Contents>, is_synchronized: bool) -> anyhow::Result<Self> {
        let mut files = Self { sets: sets.to_vec(), files: BTreeMap::new(), is_synchronized };
        sets.iter().zip(contents).try_for_each(|(set, contents)| files.insert(set, contents))?;
        Ok(files)
    }

    fn insert(&mut self, set: &str, contents: Contents) -> anyhow::Result<()> {
        let state = contents.group.as_deref().map(GroupState::parse).transpose().map_err(anyhow::Error::msg)?;
        if let Some(other) = state.as_ref().map(GroupState::own_set).filter(|own| *own != set) {
            bail!("set {set} has the data of set {other}");
        }
        let vhosts = contents.vhosts.into_iter().map(Held::from).collect();
        self.files.insert(set.to_owned(), SetFile { summary: contents.summary, state, vhosts });
        Ok(())
    }

    /// Why the files do not fit together, if another attempt may do better. Fails if that would not help.
    pub(crate) fn disagreement(&self) -> anyhow::Result<Option<String>> {
        let (_, state) = self.first()?;
        if let Some((set, _)) = state.sets().find(|(set, _)| state.is_admitted(set) && !self.files.contains_key(*set)) {
            bail!("set {set} belongs to the group, but is not in the backup; repeat the backup with all sets");
        }
        let mut members = self.files.iter().filter_map(|(set, file)| Some((set, file.state.as_ref()?)));
        if let Some((set, _)) = members.find(|(_, member)| member.spec().id != state.spec().id) {
            bail!("set {set} belongs to another group than the first set");
        }
        let vhosts = Vec::from_iter(self.files.iter().map(|(set, file)| (set.as_str(), file.vhosts.as_slice())));
        let reason =
            |(set, vhost)| format!("the files of {set} and another set disagree on who owns virtual host '{vhost}'");
        Ok(placements::outdated_sets(&vhosts).pop_first().map(reason))
    }

    /// Fails unless the files can be restored together.
    pub(crate) fn finish(self, file_bytes: u64) -> anyhow::Result<GroupSummary> {
        if let Some(reason) = self.disagreement()? {
            bail!("{reason}");
        }
        let (first, state) = self.first()?;
        let is_spread = |held: &&Held| matches!(held.role, Role::Spread | Role::Draining(_));
        let all = || self.files.values().flat_map(|file| &file.vhosts);
        let may_differ = self.files.len() > 1 && !self.is_synchronized;
        let fragmented = all().filter(is_spread).filter(|held| held.queues > 0 && may_differ);
        // A fragmented queue counts once, and the copies of a move do not count.
        let owned = all().filter(|held| matches!(held.role, Role::Owned | Role::Sending(_) | Role::Received(_)));
        let mut queues = BTreeMap::new();
        queues.extend(owned.chain(first.vhosts.iter().filter(is_spread)).map(|held| (&held.name, held.queues)));
        let summary = |set: &String| Some((set.clone(), self.files.get(set)?.summary.clone()));
        Ok(GroupSummary {
            name: state.spec().name.clone(),
            id: state.spec().id.clone(),
            sets: self.sets.iter().filter_map(summary).collect(),
            queues: queues.into_values().sum(),
            fragmented: fragmented.map(|held| held.name.clone()).collect(),
            file_bytes,
        })
    }

    fn first(&self) -> anyhow::Result<(&SetFile, &GroupState)> {
        let (set, file) = self.sets.first().and_then(|set| self.files.get_key_value(set)).context("it has no set")?;
        let state = file.state.as_ref();
        let state = state.ok_or_else(|| anyhow!("{set} has no catalog; wait until `understudy group status` works"))?;
        ensure!(state.is_first(), "{set} is not the group's first set; name {} first", state.spec().first_set());
        Ok((file, state))
    }
}

impl GroupSummary {
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    pub(super) fn describe(&self) -> String {
        let mut text = format!(
            "group {} as of {}; sets: {}, virtual hosts: {}, queues: {}, replicated messages: {} ({}); file size {}",
            escape(&self.name),
            moment(self.started_ms()),
            self.sets.len(),
            self.vhosts(),
            self.queues,
            self.total(|summary| summary.messages),
            mebibytes(self.total(|summary| summary.message_bytes)),
            mebibytes(self.file_bytes),
        );
        text.extend(self.sets.iter().map(|(set, summary)| format!("\n  {}: {}", escape(set), describe(summary))));
        text
    }

    /// Has every field of a cluster's summary. Those that have no total are the first set's.
    pub(super) fn to_json(&self) -> Value {
        let set = |(name, summary): &(String, Summary)| {
            let mut fields = to_json(summary);
            fields["set"] = name.as_str().into();
            fields
        };
        let finished_ms = self.sets.iter().map(|(_, summary)| summary.trailer.finished_ms).max().unwrap_or_default();
        let mut fields = self.sets.first().map(|(_, first)| to_json(first)).unwrap_or_default();
        for (name, value) in [
            ("group", json!(self.name)),
            ("startedAt", json!(moment(self.started_ms()))),
            ("finishedAt", json!(moment(finished_ms))),
            ("queues", json!(self.queues)),
            ("messages", json!(self.total(|summary| summary.messages))),
            ("messageBytes", json!(self.total(|summary| summary.message_bytes))),
            ("fileBytes", json!(self.file_bytes)),
            ("sets", self.sets.iter().map(set).collect()),
        ] {
            fields[name] = value;
        }
        fields
    }

    pub(super) fn warning(&self) -> Option<String> {
        let others = match self.fragmented.len() {
            0 | 1 => String::new(),
            count => format!(" and {} more", count - 1),
        };
        Some(format!(
            "the backup may lack or repeat messages that were pulled between fragments while it was written, in the \
             spread virtual host '{}'{others}. A set ran 0.1.1, so the sets were read one after the other; \
             upgrade every set",
            escape(self.fragmented.first()?)
        ))
    }

    /// The first set lists them all.
    fn vhosts(&self) -> u64 {
        self.sets.first().map_or(0, |(_, first)| first.vhosts)
    }

    fn started_ms(&self) -> u64 {
        self.sets.iter().map(|(_, summary)| summary.trailer.started_ms).min().unwrap_or_default()
    }

    fn total(&self, figure: impl Fn(&Summary) -> u64) -> u64 {
        self.sets.iter().map(|(_, summary)| figure(summary)).fold(0, u64::saturating_add)
    }
}

/// Fills each store from the file of its set. The stores get none of the sets' addresses, so their brokers dial no set of
/// the original group. They learn the new addresses from the next spec or catalog.
pub(crate) fn fill_stores<'a>(
    reader: &mut GroupReader<impl Read>,
    stores: impl IntoIterator<Item = (&'a str, Arc<DirStorage>)>,
) -> anyhow::Result<Vec<PendingStore>> {
    let fill = |storage| move |input| PendingStore::fill(input, storage, StoreId(rand::random()), &mut |_| {});
    let filled = reader.read_sets(stores.into_iter().map(|(set, storage)| (set, fill(storage))))?;
    filled.into_iter().map(without_addresses).collect()
}

fn without_addresses(mut store: PendingStore) -> anyhow::Result<PendingStore> {
    if let Some(state) = &store.contents().group {
        // Edited as JSON, so that the fields of a later release remain.
        let mut state: Value = serde_json::from_str(state).context("the state of its group is not JSON")?;
        let sets = state.pointer_mut("/spec/sets").and_then(Value::as_array_mut);
        for addresses in sets.into_iter().flatten().filter_map(|set| set.get_mut("addresses")) {
            *addresses = json!([]);
        }
        store.replace_group(state.to_string())?;
    }
    Ok(store)
}
