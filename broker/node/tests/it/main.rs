//! Tests that drive one node event by event, for situations that a simulated cluster reaches too rarely.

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
