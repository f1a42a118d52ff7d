//! The runtime parameters of all virtual hosts. The core stores their values without interpreting them.

use std::collections::BTreeMap;

use understudy_record::{ParameterSpec, ShortStr, VhostId};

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
