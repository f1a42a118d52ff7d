//! Finds the links that cannot drain their own queue, because their local source or destination has been deleted.

use std::collections::BTreeSet;

use understudy_core::Core;
use understudy_definitions::links::Uri;
use understudy_management::{LinkId, LinkKind};
use understudy_record::ShortStr;

use super::entry::Entry;
use super::running::Running;
use understudy_link_plan::bridges;
use understudy_link_plan::{is_deleting, runs_links};

/// A link that is removing its own queue.
#[derive(PartialEq)]
pub(super) struct Removing {
    id: LinkId,
    /// The ID of the bridge exchange that the link fills.
    bridge: Option<i64>,
    source: Vec<Uri>,
}

pub(super) struct Orphan {
    link: Removing,
    /// `false` if the link's queue was deleted together with the source's virtual host.
    has_source: bool,
}

impl Removing {
    pub(super) fn of(id: &LinkId, entry: &Entry) -> Option<Self> {
        let setup = entry.setup();
        entry.is_removing().then(|| Self { id: id.clone(), bridge: setup.bridge, source: setup.uris[0].clone() })
    }

    fn has_source(&self, exists: impl Fn(&ShortStr) -> bool) -> bool {
        self.source.iter().any(|uri| match &uri.vhost {
            _ if uri.remote.is_some() => true,
            Some(vhost) => ShortStr::try_from(vhost.as_str()).is_ok_and(|vhost| exists(&vhost)),
            None => exists(&self.id.vhost),
        })
    }

    fn has_exchange(&self, core: &Core) -> bool {
        let Self { id, bridge, .. } = self;
        let exchange = core.describe_exchange(&id.vhost, &id.name);
        id.kind == LinkKind::Shovel
            || !runs_links(core, &id.vhost)
            || exchange.is_some_and(|it| bridge.is_none_or(|bridge| bridges::id_of(&it) == bridge))
    }
}

impl Orphan {
    pub(super) fn end(&self, running: &Running) {
        let id = &self.link.id;
        for entry in running.of(id).filter(|entry| Removing::of(id, entry).as_ref() == Some(&self.link)) {
            if self.has_source { entry.discard() } else { entry.stop(true) }
        }
    }
}

pub(super) fn find(core: &Core, links: Vec<Removing>) -> Vec<Orphan> {
    let vhosts = BTreeSet::from_iter(core.vhost_names());
    let exists = |vhost: &ShortStr| vhosts.contains(vhost) && !is_deleting(core, vhost);
    let orphan = |link: Removing| {
        let has_source = link.has_source(exists);
        (!has_source || !exists(&link.id.vhost) || !link.has_exchange(core)).then_some(Orphan { link, has_source })
    };
    links.into_iter().filter_map(orphan).collect()
}
