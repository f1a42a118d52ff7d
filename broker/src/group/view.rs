//! A summary of the group for the rest of the broker, and the task that keeps it current and suspends a stale set (rule 12).

use std::sync::Arc;
use std::time::Duration;

use tonic::Status;
use understudy_core::Core;
use understudy_group::{GroupState, SetState};
use understudy_node::ClientRoute;
use understudy_protocol::{FieldTable, FieldValue};

use super::{Group, held};

/// The time between metric updates, and the longest time between two reads of the group state.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// A new primary reads the state in one turn of the core thread. The timeout matters only if it is demoted meanwhile, or is stale
/// and cannot commit.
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
    /// Returns `false` if it does not know yet whether it may serve them.
    pub(crate) async fn await_view(&self) -> bool {
        if self.membership.is_none() {
            return true;
        }
        _ = tokio::time::timeout(VIEW_TIMEOUT, self.has_view.subscribe().wait_for(|has| *has)).await;
        *self.has_view.borrow() || !self.node.core().is_serving()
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
            self.membership.iter().for_each(|membership| membership.metrics.set_own(&[], None, false));
        }
    }

    /// Updates the view now. A holder of the catalog lock calls this, so that the next holder sees its change.
    pub(super) async fn refresh_view(&self) -> Result<(), Status> {
        let mut viewed = self.viewed.lock().await;
        let read = |core: &Core, tenure| (tenure, core.group().map(str::to_owned), core.is_suspended());
        let (tenure, text, is_suspended) = self.inspect(read).await?;
        if text != *viewed {
            let state =
                tenure.parse_state(text.as_deref()).inspect_err(|error| tracing::error!("{error}")).ok().flatten();
            if let Some(command) = tenure.suspension(text.as_deref(), is_suspended) {
                match is_suspended {
                    true => tracing::info!("the group has reviewed this set, which serves clients again"),
                    false => tracing::warn!(
                        "this set may have lost data, and refuses clients until the first set has heard from every set; \
                         see `understudy group status`"
                    ),
                }
                self.node.run(vec![command]).await?;
                // A move that was suspended continues.
                self.has_view.send_replace(true);
            }
            *viewed = text;
            self.set_view(state.as_ref().map(View::new));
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
            let read = |core: &Core| (held(core), core.move_status(), core.is_suspended());
            if let Ok((vhosts, moving, is_suspended)) = self.node.inspect(read).await {
                membership.metrics.set_own(&vhosts, moving.as_ref(), is_suspended);
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}
