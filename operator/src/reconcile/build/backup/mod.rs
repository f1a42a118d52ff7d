//! The Jobs that run `understudy backup`: scheduled backups, and the restore of a new cluster.

mod pod;
pub(super) mod restore;
pub(super) mod schedule;
