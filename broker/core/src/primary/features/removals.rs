//! Audit entries for deletions and purges. The core does no I/O, so its caller collects and logs them.

use std::time::Duration;

use crate::context::Context;
use crate::inspection::RemovalEntry;

/// Clients cause these entries, so they must not be able to flood the log. Removals of empty objects have their own allowance,
/// and so cannot hide one that destroys messages.
const MAX_ENTRIES_PER_MINUTE: usize = 600;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    Deletion,
    Purge,
}

#[derive(Debug, Default)]
pub(crate) struct Removals {
    pending: Vec<RemovalEntry>,
    minute_ends: Duration,
    /// Without and with messages.
    in_minute: [usize; 2],
}

impl Removals {
    pub(crate) fn take(&mut self) -> Vec<RemovalEntry> {
        std::mem::take(&mut self.pending)
    }

    pub(crate) fn add(&mut self, mut entry: RemovalEntry, cx: &Context) {
        if cx.time.steady >= self.minute_ends {
            (self.minute_ends, self.in_minute) = (cx.time.steady + Duration::from_secs(60), [0; 2]);
        }
        let count: &mut usize = &mut self.in_minute[usize::from(entry.messages > 0)];
        *count += 1;
        if *count == MAX_ENTRIES_PER_MINUTE {
            entry.change.push_str("; further such entries are omitted for up to a minute");
        }
        self.pending.extend((*count <= MAX_ENTRIES_PER_MINUTE).then_some(entry));
    }
}
