//! Labels each set's events with its name, and collects the sets' `Ready` events into one for the group.

use tokio::sync::watch;

use crate::local::events::BrokerLine;
use crate::local::{Event, Events};

#[derive(Default)]
pub(super) struct Readiness {
    /// Each set's brokers. The list is empty until the set is ready.
    sets: Vec<watch::Receiver<Vec<BrokerLine>>>,
}

impl Readiness {
    /// Returns the queue for the events of `set`, which are passed on to `output`.
    pub(super) fn follow(&mut self, set: &str, output: Events) -> Events {
        let (events, mut reported) = Events::channel();
        let (brokers, receiver) = watch::channel(Vec::new());
        self.sets.push(receiver);
        let set = set.to_owned();
        tokio::spawn(async move {
            while let Some(event) = reported.recv().await {
                brokers.send_modify(|brokers| update(brokers, &set, &event));
                if !matches!(event, Event::Ready { .. }) {
                    output.emit(event.of_set(&set));
                }
            }
        });
        events
    }

    pub(super) async fn all_ready(&mut self) {
        for set in &mut self.sets {
            // The sender outlives the set's brokers.
            _ = set.wait_for(|brokers| !brokers.is_empty()).await;
        }
    }

    pub(super) fn brokers(&self) -> Vec<BrokerLine> {
        self.sets.iter().flat_map(|set| set.borrow().clone()).collect()
    }
}

/// A set may restart a broker or elect a primary while it waits for the other sets.
fn update(brokers: &mut Vec<BrokerLine>, set: &str, event: &Event) {
    match event {
        Event::Ready { brokers: ready, .. } => {
            *brokers = ready.iter().map(|broker| BrokerLine { set: Some(set.to_owned()), ..broker.clone() }).collect();
        }
        Event::Started { name, pid } => {
            brokers.iter_mut().filter(|broker| broker.name == *name).for_each(|broker| broker.pid = *pid);
        }
        Event::Primary { name, .. } => {
            for broker in brokers {
                broker.role = if broker.name == *name { "primary" } else { "backup" }.into();
            }
        }
        _ => {}
    }
}
