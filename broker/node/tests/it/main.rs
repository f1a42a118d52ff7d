//! One node, event by event, where a whole cluster in simulated time would come to the moment too rarely.

mod around;
mod giving_way;
mod scene;
mod switchover;
