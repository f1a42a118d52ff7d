//! The runtime parameters of all virtual hosts. The core stores their values without interpreting them.
//!
//! *Internal* parameters are state that the broker keeps for itself. They belong to the default virtual host, which cannot be
//! deleted, and are replicated like the others, but are not part of the definitions.

use std::collections::BTreeMap;

use understudy_record::{ParameterSpec, ShortStr, VhostId};

/// Whether parameters of this component are internal.
pub fn is_internal_component(component: &ShortStr) -> bool {
    component.as_bytes().starts_with(b"understudy.")
}

/// By virtual host, component and name.
#[derive(Debug, Default)]
pub(crate) struct Parameters(BTreeMap<(VhostId, ShortStr, ShortStr), ParameterSpec>);

impl Parameters {
    pub(crate) fn get(&self, vhost: VhostId, component: &ShortStr, name: &ShortStr) -> Option<&ParameterSpec> {
        self.0.get(&(vhost, component.clone(), name.clone()))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Those that administrators have set.
    pub(crate) fn configured(&self) -> impl Iterator<Item = (VhostId, &ParameterSpec)> {
        self.iter().filter(|(_, parameter)| !is_internal_component(&parameter.component))
    }

    pub(crate) fn internal(&self, component: ShortStr) -> impl Iterator<Item = &ParameterSpec> {
        let rest = self.0.range((VhostId::DEFAULT, component.clone(), ShortStr::EMPTY)..);
        rest.take_while(move |((vhost, of, _), _)| *vhost == VhostId::DEFAULT && *of == component).map(|(_, it)| it)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (VhostId, &ParameterSpec)> {
        self.0.iter().map(|((vhost, ..), parameter)| (*vhost, parameter))
    }

    /// An empty value removes the parameter.
    pub(super) fn set(&mut self, vhost: VhostId, parameter: &ParameterSpec) {
        let (component, name) = (parameter.component.detached(), parameter.name.detached());
        let key = (vhost, component.clone(), name.clone());
        if parameter.value.is_empty() {
            self.0.remove(&key);
        } else {
            self.0.insert(key, ParameterSpec { component, name, ..parameter.clone() });
        }
    }

    pub(super) fn forget_vhost(&mut self, vhost: VhostId) {
        self.0.retain(|(of, ..), _| *of != vhost);
    }
}
