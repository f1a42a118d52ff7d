//! Chooses among the sets of a group: where a client logs in, and where its virtual host is likely to be.
//!
//! Everything here is a hint. A set refuses a virtual host that it does not serve and names the set that does, so a stale
//! choice only costs another login.

mod discovered;
mod membership;
mod placements;
mod search;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Instant;

use understudy_protocol::FieldTable;
use understudy_record::ShortStr;
use understudy_text::escape;

use crate::locator::{Locator, LocatorConfig};
use discovered::Discovered;
pub(crate) use discovered::SET_PLACEHOLDER;
use membership::Membership;
use placements::Placements;
pub use search::SetSearch;

/// The limit of a group's spec. Each set costs one socket for each of its brokers.
const MAX_SETS: usize = 256;

/// Gives the addresses of a set's brokers.
pub trait SetAddresses: Send + Sync + 'static {
    /// The sets that are known without asking a broker.
    fn names(&self) -> Vec<String>;

    /// # Errors
    /// If the set has no address. The text is shown to the client.
    fn locate(&self, set: &str) -> Result<LocatorConfig, String>;

    /// Whether a set without an address may still get one. A session then waits for it instead of failing.
    fn is_searching(&self) -> bool {
        false
    }
}

/// Tracks the sets of one group, with a [`Locator`] for each. Clones share their state.
#[derive(Clone)]
pub struct Router(Arc<Inner>);

struct Inner {
    first: Locator,
    /// `None` if only the first set is used.
    addresses: Option<Box<dyn SetAddresses>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Known once the first set has reported it.
    first_name: Option<String>,
    others: BTreeMap<String, Locator>,
    /// Only primaries report it, so it is kept.
    group_name: Option<String>,
    /// The latest report of any set.
    membership: Option<Membership>,
    /// Selects among the candidates for a login in turn.
    turn: usize,
    placements: Placements,
}

/// One set of the group.
#[derive(Clone)]
pub(crate) struct Set {
    /// `None` for the first set.
    name: Option<String>,
    locator: Locator,
}

/// What a set's server properties say about the set itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SetState {
    Active,
    /// Draining or drained. It also redirects the clients of spread virtual hosts.
    Leaving,
    /// It has not joined yet, or another cluster answers at its address. It must not get clients.
    Outside,
}

impl Router {
    /// Starts to watch the first set and those that `addresses` names. Without `addresses` there is no routing: all
    /// sessions use `first`, and a redirect is a refusal.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn start(first: LocatorConfig, addresses: Option<Box<dyn SetAddresses>>) -> Self {
        Self::around(Locator::start(first), addresses)
    }

    /// Routes among the sets that answer at the locator's addresses, and those that `template` locates. The locator's own set
    /// takes the place of the first.
    pub(crate) fn discovering(locator: Locator, template: Option<String>) -> Self {
        Self::around(locator.clone(), Some(Box::new(Discovered { locator, template })))
    }

    fn around(first: Locator, addresses: Option<Box<dyn SetAddresses>>) -> Self {
        let names = addresses.as_ref().map(|addresses| addresses.names()).unwrap_or_default();
        let router = Self(Arc::new(Inner { first, addresses, state: Mutex::default() }));
        router.watch_all(&mut router.state(), &names);
        router
    }

    /// The first set's locator.
    pub fn first(&self) -> &Locator {
        &self.0.first
    }

    /// Whether any set has a primary.
    pub fn has_primary(&self) -> bool {
        self.locators().iter().any(Locator::has_primary)
    }

    /// Completes when any of the sets that are watched now has a primary.
    pub async fn primary_found(&self) {
        let wait = |locator: Locator| Box::pin(async move { _ = locator.primary().wait_for(Option::is_some).await });
        let mut waits = Vec::from_iter(self.locators().into_iter().map(wait));
        poll_fn(|context| {
            let is_found = waits.iter_mut().any(|wait| wait.as_mut().poll(context).is_ready());
            if is_found { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self.learn_from_watches(&mut self.state());
    }

    /// The last known server properties of the first set or, if there are none, of another.
    pub fn server_properties(&self) -> Option<FieldTable> {
        self.0.first.server_properties().or_else(|| self.state().others.values().find_map(Locator::server_properties))
    }

    /// `None` until a primary has reported that its set is in a group.
    pub fn group_name(&self) -> Option<String> {
        let name_in = |it: FieldTable| Some(it.get("group")?.as_table()?.get("name")?.as_str()?.to_owned());
        let reported: Option<String> = self.locators().iter().filter_map(Locator::server_properties).find_map(name_in);
        let state = &mut *self.state();
        state.group_name = reported.or(state.group_name.take());
        state.group_name.clone()
    }

    /// Whether every set that has answered had this capability.
    pub fn all_support(&self, capability: &str) -> bool {
        self.locators().iter().filter_map(Locator::server_properties).all(|it| it.has_capability(capability))
    }

    pub(crate) fn is_routing(&self) -> bool {
        self.0.addresses.is_some()
    }

    pub(crate) fn is_searching(&self) -> bool {
        self.0.addresses.as_ref().is_some_and(|addresses| addresses.is_searching())
    }

    pub(crate) fn first_set(&self) -> Set {
        Set { name: None, locator: self.0.first.clone() }
    }

    pub(crate) fn active_sets(&self) -> usize {
        self.state().membership.as_ref().map_or(1, |membership| membership.active().len())
    }

    /// The next active set that has a primary. If there is none, any member that has one, because it can redirect.
    pub(crate) fn next_for_login(&self, except: Option<&Set>) -> Option<Set> {
        let state = &mut *self.state();
        self.watch_late_sets(state);
        self.learn_from_watches(state);
        let is_usable = |set: &Set| set.has_primary() && !except.is_some_and(|except| except.is_same(set));
        let usable = |names: &[String]| {
            Vec::from_iter(names.iter().filter_map(|name| self.watched(state, name)).filter(is_usable))
        };
        let mut candidates = state.membership.as_ref().map(|it| usable(it.active())).unwrap_or_default();
        if candidates.is_empty() {
            candidates = state.membership.as_ref().map(|it| usable(it.sets())).unwrap_or_default();
        }
        if candidates.is_empty() {
            return Some(self.first_set()).filter(is_usable);
        }
        state.turn = state.turn.wrapping_add(1);
        Some(candidates.swap_remove(state.turn % candidates.len()))
    }

    /// Learns the group's members from the server properties that `set` sent for a login.
    pub(crate) fn handle_login(&self, set: &Set, properties: &FieldTable) -> SetState {
        let state = &mut *self.state();
        match (Membership::parse(properties).filter(|membership| membership.is_from(set)), &set.name) {
            (Some(membership), _) => {
                let set_state = if membership.is_active() { SetState::Active } else { SetState::Leaving };
                self.learn(state, set, membership);
                set_state
            }
            // Until the group is formed, the first set is a standalone cluster.
            (None, None) => SetState::Active,
            (None, Some(name)) => {
                state.membership.iter_mut().for_each(|membership| membership.remove(name));
                SetState::Outside
            }
        }
    }

    /// The set that a recent redirect named for this virtual host, if that set has a primary.
    pub(crate) fn cached(&self, virtual_host: &ShortStr) -> Option<Set> {
        let state = self.state();
        self.watched(&state, state.placements.set_of(Instant::now(), virtual_host)?).filter(Set::has_primary)
    }

    /// Returns the set that a redirect names. `from` is the state of the set that sent it.
    pub(crate) fn handle_redirect(&self, virtual_host: &ShortStr, from: SetState, to: &str) -> Result<Set, String> {
        let state = &mut *self.state();
        let set = match self.watch(state, to) {
            // It may be the first set, which reports its name only when it has a primary.
            Err(_) if state.first_name.is_none() => self.first_set(),
            set => set?,
        };
        match from {
            SetState::Active => state.placements.insert(Instant::now(), virtual_host, to),
            // The virtual host may be spread, and then every active set serves it.
            SetState::Leaving | SetState::Outside => state.placements.remove(virtual_host),
        }
        Ok(set)
    }

    /// While the first set is down, watches the sets whose addresses have become known since the start.
    fn watch_late_sets(&self, state: &mut State) {
        let Some(addresses) = self.0.addresses.as_ref().filter(|_| !self.0.first.has_primary()) else { return };
        let mut names = addresses.names();
        names.retain(|name| state.membership.as_ref().is_none_or(|membership| membership.sets().contains(name)));
        names.iter().for_each(|name| _ = self.watch(state, name));
    }

    /// Uses the primaries' announcements for what no login has told yet.
    fn learn_from_watches(&self, state: &mut State) {
        let unknown: Vec<_> = match (&state.first_name, &state.membership) {
            _ if !self.is_routing() => return,
            (Some(_), _) => return,
            (None, Some(_)) => Vec::new(),
            (None, None) => state.others.keys().filter_map(|name| self.watched(state, name)).collect(),
        };
        let reported = [self.first_set()].into_iter().chain(unknown).find_map(|set| {
            let membership = Membership::parse(&set.locator.server_properties()?)?;
            membership.is_from(&set).then_some((set, membership))
        });
        if let Some((set, membership)) = reported {
            self.learn(state, &set, membership);
        }
    }

    fn learn(&self, state: &mut State, from: &Set, membership: Membership) {
        let names_first = from.name.is_none() && state.first_name.as_deref() != Some(membership.sender());
        if names_first {
            state.others.remove(membership.sender());
            state.first_name = Some(membership.sender().to_owned());
        }
        // A set with an old catalog omits new sets. Replacing a locator that sessions use would duplicate its watches.
        state.others.retain(|name, locator| locator.is_shared() || membership.sets().contains(name));
        if names_first || state.membership.as_ref().is_none_or(|known| known.sets() != membership.sets()) {
            tracing::debug!("the group's sets are {}", escape(&membership.sets().join(", ")));
            self.watch_all(state, membership.sets());
        }
        state.membership = Some(membership);
    }

    fn watch_all(&self, state: &mut State, names: &[String]) {
        for name in names {
            // Until the first set has reported its name, any of these may be it.
            if let (Err(problem), Some(_)) = (self.watch(state, name), &state.first_name) {
                match self.is_searching() {
                    true => tracing::debug!("set '{}' has no address yet", escape(name)),
                    false => tracing::warn!("cannot watch a set of the group: {}", escape(&problem)),
                }
            }
        }
    }

    fn watch(&self, state: &mut State, name: &str) -> Result<Set, String> {
        if let Some(set) = self.watched(state, name) {
            return Ok(set);
        }
        if state.others.len() >= MAX_SETS {
            return Err(format!("cannot watch set '{name}': the limit of {MAX_SETS} sets is reached"));
        }
        let addresses = self.0.addresses.as_ref().ok_or("routing is turned off")?;
        let locator = Locator::start(addresses.locate(name)?);
        state.others.insert(name.to_owned(), locator.clone());
        Ok(Set { name: Some(name.to_owned()), locator })
    }

    fn watched(&self, state: &State, name: &str) -> Option<Set> {
        if state.first_name.as_deref() == Some(name) {
            return Some(self.first_set());
        }
        state.others.get(name).map(|locator| Set { name: Some(name.to_owned()), locator: locator.clone() })
    }

    fn locators(&self) -> Vec<Locator> {
        [&self.0.first].into_iter().chain(self.state().others.values()).cloned().collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Set {
    pub(crate) fn locator(&self) -> &Locator {
        &self.locator
    }

    pub(crate) fn has_primary(&self) -> bool {
        self.locator.has_primary()
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.name == other.name
    }
}
