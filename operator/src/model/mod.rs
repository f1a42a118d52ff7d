//! Types and pure functions shared by reconciliation, status and supervision. Nothing here performs I/O.

pub(crate) mod assignment;
pub(crate) mod backups;
pub(crate) mod lineage;
pub(crate) mod names;
pub(crate) mod node;
pub(crate) mod observed;
pub(crate) mod pod;
pub(crate) mod replacement;
pub(crate) mod rollout;
pub(crate) mod scale_down;
pub(crate) mod settings;
pub(crate) mod slices;
pub(crate) mod stored;
pub(crate) mod volume_change;

#[cfg(test)]
mod observed_tests;
#[cfg(test)]
pub(crate) mod scene;
