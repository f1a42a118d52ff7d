//! A summary of the group for the rest of the broker, and the task that keeps it current.

use std::sync::Arc;
use std::time::Duration;

use tonic::Status;
use understudy_group::{GroupState, SetState};
use understudy_node::ClientRoute;
use understudy_protocol::{FieldTable, FieldValue};

use super::{Group, held, state_text};

/// The time between metric updates, and the longest time between two reads of the group state.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// A new primary reads the state in one turn of the core thread. The timeout matters only if it is demoted meanwhile.
const VIEW_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) name: String,
    pub(crate) id: String,
    /// The first set comes first.
    pub(crate) sets: Vec<SetView>,
    own_set: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SetView {
    pub(crate) name: String,
    pub(crate) addresses: Vec<String>,
    pub(crate) state: SetState,
}

impl View {
    fn new(state: &GroupState) -> Self {
        let spec = state.spec();
        let sets = spec.sets.iter().zip(state.sets());
        let sets =
            sets.map(|(set, (_, state))| SetView { name: set.name.clone(), addresses: set.addresses.clone(), state });
        Self { name: spec.name.clone(), id: spec.id.clone(), sets: sets.collect(), own_set: state.own_set().to_owned() }
    }

    pub(crate) fn set(&self, name: &str) -> Option<&SetView> {
        self.sets.iter().find(|set| set.name == name)
    }

    /// The value of the AMQP server property `group`.
    pub(crate) fn server_property(&self) -> FieldValue {
        let names = |states: &[SetState]| {
            let sets = self.sets.iter().filter(|set| states.contains(&set.state));
            FieldValue::Array(sets.map(|set| set.name.as_str().into()).collect())
        };
        let table = FieldTable::new()
            .with("name", self.name.as_str())
            .with("set", self.own_set.as_str())
            .with("sets", names(&[SetState::Active, SetState::Draining]))
            .with("active", names(&[SetState::Active]));
        FieldValue::Table(table)
    }
}

impl Group {
    /// Waits until a new primary knows its group, so that its first clients do not take it for a standalone cluster.
    pub(crate) async fn await_view(&self) {
        if self.membership.is_some() {
            _ = tokio::time::timeout(VIEW_TIMEOUT, self.has_view.subscribe().wait_for(|has| *has)).await;
        }
    }

    pub(super) async fn follow_state(self: Arc<Self>) {
        let mut route = self.node.shared().door.subscribe();
        while route.wait_for(|route| *route == ClientRoute::Here).await.is_ok() {
            tokio::select! {
                _ = route.changed() => {}
                () = self.update_view() => {}
                () = self.sample() => {}
            }
            let mut viewed = self.viewed.lock().await;
            *viewed = None;
            self.has_view.send_replace(false);
            self.set_view(None);
            self.membership.iter().for_each(|membership| membership.metrics.set_own(&[], None));
        }
    }

    /// Updates the view now. A holder of the catalog lock calls this, so that the next holder sees its change.
    pub(super) async fn refresh_view(&self) -> Result<(), Status> {
        let mut viewed = self.viewed.lock().await;
        let text = self.node.inspect(state_text).await?;
        if text != *viewed {
            viewed.clone_from(&text);
            let state = self.parse_state(text).inspect_err(|error| tracing::error!("{}", error.message()));
            self.set_view(state.ok().flatten().as_ref().map(View::new));
        }
        self.has_view.send_if_modified(|has| !std::mem::replace(has, true));
        Ok(())
    }

    async fn update_view(&self) {
        let mut changes = self.node.shared().links.subscribe();
        loop {
            _ = self.refresh_view().await; // a demotion ends the loop
            _ = tokio::time::timeout(SAMPLE_INTERVAL, changes.changed()).await;
        }
    }

    fn set_view(&self, view: Option<View>) {
        self.channels.retain(|set| view.as_ref().is_some_and(|view| view.set(set).is_some()));
        self.view.send_if_modified(|known| std::mem::replace(known, view.map(Arc::new)) != *known);
    }

    async fn sample(&self) {
        let Some(membership) = &self.membership else { return };
        loop {
            if let Ok((vhosts, moving)) = self.node.inspect(|core| (held(core), core.move_status())).await {
                membership.metrics.set_own(&vhosts, moving.as_ref());
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}
