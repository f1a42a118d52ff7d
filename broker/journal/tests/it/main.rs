//! Integration tests of the journal, in one binary so that they are linked once.

mod cancelled_checkpoints;
mod checkpoints;
mod damage;
mod directory;
mod inspect;
mod large_stores;
mod log;
mod mending;
mod model;
mod power_loss;
mod preallocation;
mod repairs;
mod snapshot_segments;
mod stopped;
mod story;
