//! The runtime parameters of all virtual hosts. The core does not interpret those of links.
//!
//! *Internal* parameters are state that the broker keeps for itself. They belong to the default virtual host, which cannot be
//! deleted, and are replicated like the others, but are not part of the definitions.

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest, Sha256};
use understudy_record::{ParameterSpec, QueueId, Quota, ShortStr, VhostId};

use crate::state::queue_pause::QueuePause;

/// Whether parameters of this component are internal.
pub fn is_internal_component(component: &ShortStr) -> bool {
    component.as_bytes().starts_with(b"understudy.")
}

/// The component of the internal parameters that last until their shovel is changed or deleted.
pub const SHOVEL_RUN: &str = "understudy.shovel-run";

/// The name of a shovel's [`SHOVEL_RUN`] parameter. It is a stored format.
pub fn shovel_run_name(vhost: &ShortStr, shovel: &ShortStr) -> ShortStr {
    let hash = Sha256::new().chain_update([vhost.as_bytes().len() as u8]).chain_update(vhost.as_bytes());
    let hash: [u8; 32] = hash.chain_update(shovel.as_bytes()).finalize().into();
    let start: u128 = hash.first_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes));
    ShortStr::try_from(format!("{start:032x}").as_str()).unwrap_or_default()
}

/// In bytes.
pub(crate) type QuotaTable = BTreeMap<(VhostId, Quota), u64>;

#[derive(Debug, Default)]
pub(crate) struct Parameters {
    /// By virtual host, component and name.
    all: BTreeMap<(VhostId, ShortStr, ShortStr), ParameterSpec>,
    /// An index of the parameters that pause queues, because every delivery consults it.
    paused: BTreeSet<QueueId>,
    /// The parsed values of the parameters that are quotas.
    quotas: QuotaTable,
}

impl Parameters {
    pub(crate) fn get(&self, vhost: VhostId, component: &ShortStr, name: &ShortStr) -> Option<&ParameterSpec> {
        self.all.get(&(vhost, component.clone(), name.clone()))
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn may_concern_links(&self) -> bool {
        self.all.len() > self.quotas.len()
    }

    pub(crate) fn quotas(&self) -> &QuotaTable {
        &self.quotas
    }

    /// Shovels, upstreams and upstream sets.
    pub(crate) fn of_links(&self) -> impl Iterator<Item = &ParameterSpec> {
        self.configured().map(|(_, parameter)| parameter).filter(|parameter| !parameter.is_quota())
    }

    /// Those that administrators have set.
    pub(crate) fn configured(&self) -> impl Iterator<Item = (VhostId, &ParameterSpec)> {
        self.iter().filter(|(_, parameter)| !is_internal_component(&parameter.component))
    }

    /// The names that the [`SHOVEL_RUN`] parameters of a virtual host's shovels have.
    pub(crate) fn run_names<'a>(&'a self, id: VhostId, vhost: &'a ShortStr) -> impl Iterator<Item = ShortStr> + 'a {
        let shovels = self.configured().filter(move |(of, it)| *of == id && it.component.as_bytes() == b"shovel");
        shovels.map(move |(_, shovel)| shovel_run_name(vhost, &shovel.name))
    }

    pub(crate) fn internal(&self, component: ShortStr) -> impl Iterator<Item = &ParameterSpec> {
        let rest = self.all.range((VhostId::DEFAULT, component.clone(), ShortStr::EMPTY)..);
        rest.take_while(move |((vhost, of, _), _)| *vhost == VhostId::DEFAULT && *of == component).map(|(_, it)| it)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (VhostId, &ParameterSpec)> {
        self.all.iter().map(|((vhost, ..), parameter)| (*vhost, parameter))
    }

    /// It may include deleted queues.
    pub(crate) fn paused(&self) -> &BTreeSet<QueueId> {
        &self.paused
    }

    /// An empty value removes the parameter.
    pub(super) fn set(&mut self, vhost: VhostId, parameter: &ParameterSpec) {
        let (component, name) = (parameter.component.detached(), parameter.name.detached());
        let key = (vhost, component.clone(), name.clone());
        if let Some(QueuePause { queue, is_paused }) = QueuePause::of(parameter) {
            _ = if is_paused { self.paused.insert(queue) } else { self.paused.remove(&queue) };
        }
        if parameter.is_quota()
            && let Ok((quota, bytes)) = Quota::parse(&name.to_text(), &parameter.value)
        {
            match bytes {
                Some(bytes) => self.quotas.insert((vhost, quota), bytes),
                None => self.quotas.remove(&(vhost, quota)),
            };
        }
        if parameter.value.is_empty() {
            self.all.remove(&key);
        } else {
            self.all.insert(key, ParameterSpec { component, name, ..parameter.clone() });
        }
    }

    pub(super) fn forget_vhost(&mut self, vhost: VhostId) {
        self.all.retain(|(of, ..), _| *of != vhost);
        self.quotas.retain(|(of, _), _| *of != vhost);
    }
}
