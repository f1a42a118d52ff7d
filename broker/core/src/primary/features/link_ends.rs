//! Which queues this cluster's links move messages from or to. A link has no consumer while it reconnects, so the core cannot
//! tell by itself. The links' supervisor tells each primary, and nothing is logged.

use std::collections::BTreeMap;

use understudy_record::ShortStr;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LinkUse {
    pub(crate) links: u64,
    pub(crate) is_source: bool,
}

/// By the names of the virtual host and the queue, which a link may declare later.
#[derive(Debug, Default)]
pub(crate) struct LinkEnds(BTreeMap<(ShortStr, ShortStr), LinkUse>);

impl LinkEnds {
    pub(crate) fn replace(&mut self, ends: Vec<(ShortStr, ShortStr, bool)>) {
        self.0.clear();
        for (vhost, queue, is_source) in ends {
            let used: &mut LinkUse = self.0.entry((vhost, queue)).or_default();
            (used.links, used.is_source) = (used.links + 1, used.is_source || is_source);
        }
    }

    pub(crate) fn of(&self, vhost: &ShortStr, queue: &ShortStr) -> LinkUse {
        let found = (!self.0.is_empty()).then(|| self.0.get(&(vhost.clone(), queue.clone())));
        found.flatten().copied().unwrap_or_default()
    }
}
