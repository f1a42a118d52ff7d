//! One set's use of the temporary queues of spread virtual hosts. Sets exchange it as JSON, so fields may be added but not changed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use understudy_core::{Core, FragmentUse};

/// The keys of the queues with each [`FragmentUse`]. A queue that the set does not use is in none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Uses {
    pub(crate) busy: BTreeSet<String>,
    pub(crate) abandoned: BTreeSet<String>,
    pub(crate) recent: BTreeSet<String>,
}

impl Uses {
    pub(crate) fn read(core: &Core) -> Self {
        let mut uses = Self::default();
        for (queue, kind) in core.fragment_uses() {
            let keys = match kind {
                FragmentUse::Abandoned => &mut uses.abandoned,
                FragmentUse::Recent => &mut uses.recent,
                _ => &mut uses.busy,
            };
            keys.insert(queue.key());
        }
        uses
    }
}
