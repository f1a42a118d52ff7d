//! Each test describes the state of a cluster, usually of three replicas, and checks the elector's decision as text.
//! Identities appear as `name/store/process`. A restart increments the process, and a new store's ID starts with `9`.

mod candidates;
mod case;
mod forced_by_name;
mod identities;
mod lease;
mod manual;
mod replaced_by_a_backup;
mod replaced_by_either;
mod replaced_by_the_operator;
mod restarts;
mod rolled_back;
mod unusable_lease;
mod versions;
mod without_a_lease;
