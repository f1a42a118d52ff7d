//! One node, event by event, where a whole cluster in simulated time would come to the moment too rarely.

mod around;
mod client;
mod closing;
mod giving_way;
mod hibernation;
mod jobs;
mod part_reads;
mod scene;
mod switchover;
