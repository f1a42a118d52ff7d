//! The stored record of a shovel with `src-delete-after`, from which a new primary continues its count.
//!
//! The record is committed before the shovel starts, and deleted when the shovel is deleted or changed. It trails the count by
//! up to a second. A destination that logs receipts has the exact number, in a session that the record names.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use understudy_core::{AdminCommand, DEFAULT_VHOST};
use understudy_link::Progress;
use understudy_record::{Index, LogId, ParameterSpec, ShortStr};

use crate::plan::Plan;
use crate::{fingerprint, value_of};

/// The component of the internal parameters that hold the records.
pub(crate) const COMPONENT: &str = "understudy.shovel-count";

/// Its JSON is a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Count {
    /// The parameter's name: a hash of the shovel's virtual host, name and definition.
    #[serde(skip)]
    key: String,
    vhost: Vec<u8>,
    /// Tells this shovel from an equal one that was deleted.
    run: u64,
    limit: Option<u64>,
    moved: u64,
}

impl Count {
    /// The record of a shovel that has not run yet. `last` is the end of the log.
    pub(crate) fn new(vhost: &ShortStr, shovel: &ParameterSpec, last: Index) -> Self {
        // Parsing it first makes the hash independent of spaces.
        let definition: String = value_of(shovel).to_string();
        let hash: u64 = fingerprint(&[vhost.as_bytes(), shovel.name.as_bytes(), definition.as_bytes()].join(&0));
        Self { key: format!("{hash:016x}"), vhost: vhost.as_bytes().to_vec(), run: last.0, limit: None, moved: 0 }
    }

    pub fn run(&self) -> u64 {
        self.run
    }

    pub fn progress(&self) -> Progress {
        let mut progress: Progress = Progress::default();
        (progress.limit, progress.moved) = (self.limit, self.moved);
        progress
    }

    /// Returns the command that stores the progress, if that has changed.
    pub fn advance(&mut self, progress: Progress) -> Option<AdminCommand> {
        let has_changed: bool = progress != self.progress();
        (self.limit, self.moved) = (progress.limit, progress.moved);
        has_changed.then(|| self.store())
    }

    fn store(&self) -> AdminCommand {
        set(&self.key, serde_json::to_string(self).unwrap_or_default())
    }
}

/// Gives the planned shovels their `stored` counts, and adds the changes for missing and obsolete records.
pub(crate) fn add_stored(plan: &mut Plan, stored: Vec<ParameterSpec>) {
    let read = |it: ParameterSpec| (it.name.to_text().into_owned(), serde_json::from_str::<Count>(&it.value).ok());
    let mut stored: BTreeMap<String, Option<Count>> = stored.into_iter().map(read).collect();
    for count in plan.links.values_mut().filter_map(|link| link.count.as_mut()) {
        match stored.remove(&count.key).flatten() {
            Some(earlier) => *count = Count { key: std::mem::take(&mut count.key), ..earlier },
            None => plan.record_changes.push(count.store()),
        }
    }
    for (key, count) in stored {
        // A move can be cancelled.
        let is_moving = |count: Count| plan.unserved.iter().any(|vhost| vhost.as_bytes() == count.vhost);
        if !count.is_some_and(is_moving) {
            plan.record_changes.push(set(&key, String::new()));
        }
    }
}

fn set(key: &str, value: String) -> AdminCommand {
    let (component, name) = (ShortStr::from_static(COMPONENT), ShortStr::try_from(key).unwrap_or_default());
    let parameter = ParameterSpec { component, name, value, owner: LogId(0), origin: LogId(0) };
    AdminCommand::SetParameter { vhost: ShortStr::from_static(DEFAULT_VHOST), parameter }
}
