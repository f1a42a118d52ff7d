//! The stored record of a shovel's *run*, which lasts from the shovel's creation until it is changed or deleted.
//!
//! The run is part of the names of the shovel's sessions, so a later shovel inherits no receipts. With `src-delete-after`, a new
//! primary also continues the count from it. That trails by up to a second; the destination's session has the exact number.
//! The offset in another broker's stream trails likewise.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use understudy_core::{AdminCommand, DEFAULT_VHOST, SHOVEL_RUN, shovel_run_name};
use understudy_link::{Landmark, Progress, StreamPlace};
use understudy_record::{Index, LogId, ParameterSpec, ShortStr};

use crate::fingerprint;
use crate::plan::Plan;

/// It is committed before the shovel starts. Its JSON is a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct ShovelRun {
    /// The parameter's name.
    #[serde(skip)]
    key: ShortStr,
    vhost: Vec<u8>,
    /// A hash of the shovel's definition, which a primary of an earlier release changes without ending the run.
    definition: u64,
    id: u64,
    limit: Option<u64>,
    moved: u64,
    #[serde(default)]
    is_stream: bool,
    #[serde(default)]
    offset: Option<i64>,
    /// Its offset, its checksum and the time at which it was read.
    #[serde(default)]
    landmark: Option<(i64, u32, u64)>,
}

impl ShovelRun {
    /// The record of a shovel that has not run yet. `last` is the end of the log.
    pub(crate) fn new(vhost: &ShortStr, shovel: &ParameterSpec, last: Index) -> Self {
        let (key, definition) = (shovel_run_name(vhost, &shovel.name), fingerprint(shovel.value.as_bytes()));
        Self {
            key,
            vhost: vhost.as_bytes().to_vec(),
            definition,
            id: last.0,
            limit: None,
            moved: 0,
            is_stream: false,
            offset: None,
            landmark: None,
        }
    }

    pub fn progress(&self) -> Progress {
        let mut progress: Progress = Progress::default();
        (progress.limit, progress.moved) = (self.limit, self.moved);
        let landmark: Option<Landmark> =
            self.landmark.map(|(offset, checksum, read_at)| Landmark { offset, checksum, read_at });
        progress.place = StreamPlace { is_stream: self.is_stream, offset: self.offset, landmark };
        progress
    }

    /// Returns the command that stores the progress, if that has changed.
    pub fn advance(&mut self, progress: Progress) -> Option<AdminCommand> {
        let has_changed: bool = progress != self.progress();
        (self.limit, self.moved) = (progress.limit, progress.moved);
        (self.is_stream, self.offset) = (progress.place.is_stream, progress.place.offset);
        self.landmark = progress.place.landmark.map(|it| (it.offset, it.checksum, it.read_at));
        has_changed.then(|| self.store())
    }

    fn store(&self) -> AdminCommand {
        set(self.key.clone(), serde_json::to_string(self).unwrap_or_default())
    }
}

/// Gives the planned shovels their `stored` runs, and adds the changes for missing and obsolete records.
pub(crate) fn add_stored(plan: &mut Plan, stored: Vec<ParameterSpec>) {
    let read = |it: ParameterSpec| (it.name, serde_json::from_str::<ShovelRun>(&it.value).ok());
    let mut stored: BTreeMap<ShortStr, Option<ShovelRun>> = stored.into_iter().map(read).collect();
    for link in plan.links.values_mut() {
        let Some(run) = &mut link.run else { continue };
        match stored.remove(&run.key).flatten().filter(|earlier| earlier.definition == run.definition) {
            Some(earlier) => *run = ShovelRun { key: run.key.clone(), ..earlier },
            None => plan.record_changes.push(run.store()),
        }
        link.setup.run = run.id;
    }
    for (key, run) in stored {
        // A move can be cancelled.
        let is_moving = |run: ShovelRun| plan.unserved.iter().any(|vhost| vhost.as_bytes() == run.vhost);
        if !run.is_some_and(is_moving) {
            plan.record_changes.push(set(key, String::new()));
        }
    }
}

fn set(name: ShortStr, value: String) -> AdminCommand {
    let component: ShortStr = ShortStr::from_static(SHOVEL_RUN);
    let parameter = ParameterSpec { component, name, value, owner: LogId(0), origin: LogId(0) };
    AdminCommand::SetParameter { vhost: ShortStr::from_static(DEFAULT_VHOST), parameter }
}
