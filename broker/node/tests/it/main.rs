//! One node, event by event, where a whole cluster in simulated time would come to the moment too rarely.

mod client;
mod closing;
mod disk_faults;
mod hibernation;
mod io;
mod jobs;
mod moves;
mod part_reads;
mod scene;
mod switchover;
