//! The group controller against the fake API server. `world` plays the sets and their supervisors.

mod joining;
mod objects;
mod recovery;
mod removal;
mod rollout;
mod spreading;
mod status;
mod world;
