//! Keeps a slow backup in the in-sync set while every other member shares a node or a zone that it is not in.

use std::collections::BTreeMap;
use std::sync::Arc;

use understudy_record::ReplicaName;
use understudy_record::variant::{Variant, is_broken};

use super::Primary;

/// Where a replica runs. An empty name is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Place {
    pub node: String,
    pub zone: String,
}

pub type Places = Arc<BTreeMap<ReplicaName, Place>>;

impl Primary {
    pub fn set_places(&mut self, places: Places) {
        self.places = places;
    }

    /// Whether the loss of one node or zone would leave a copy only if this backup is in the set.
    pub(super) fn is_last_elsewhere(&self, backup: &ReplicaName) -> bool {
        let others = self.in_force().iter().filter(|it| it.name != *backup && !self.lost.contains_key(*it));
        !is_broken(Variant::RemoveLastElsewhere) && is_apart(&self.places, backup, others.map(|it| &it.name))
    }
}

fn is_apart<'a>(places: &Places, one: &ReplicaName, others: impl Iterator<Item = &'a ReplicaName> + Clone) -> bool {
    let levels: [fn(&Place) -> &str; 2] = [|it| &it.node, |it| &it.zone];
    levels.into_iter().any(|level| {
        let of = |name: &ReplicaName| places.get(name).map(level).filter(|it| !it.is_empty());
        let Some((own, shared)) = of(one).zip(others.clone().next().and_then(of)) else { return false };
        own != shared && others.clone().all(|other| of(other) == Some(shared))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_apart_if_all_others_share_another_node_or_zone() {
        for (places, expected) in [
            (["b/", "a/", "a/"], true),
            (["c/west", "a/east", "b/east"], true),
            (["c/east", "a/east", "b/east"], false),
            (["c/north", "a/east", "b/west"], false),
            (["a/east", "a/east", "b/west"], false),
            (["a/east", "a/east", "a/east"], false),
            (["/", "a/east", "a/east"], false),
            (["c/west", "a/east", "/"], false),
        ] {
            let names = ["r-0", "r-1", "r-2"].map(ReplicaName::new);
            let place =
                |text: &str| text.split_once('/').map(|(a, b)| Place { node: a.into(), zone: b.into() }).unwrap();
            let known = Arc::new(names.iter().cloned().zip(places.map(place)).collect());
            assert_eq!(is_apart(&known, &names[0], names[1..].iter()), expected, "{places:?}");
        }
    }
}
