//! Takes a session to the set of a group that serves its virtual host. An open session looks for another set only after its own
//! has reported a move, because every set serves a spread virtual host but only one has the session.

use std::time::{Duration, Instant};

use understudy_session::Fault;

use super::outage::backoff;
use super::{FailureKind, Stage, State, Upstream, UpstreamEvent};
use crate::router::{Router, Set, SetState};

/// How long a session waits for a set without a primary before it asks another. Most failovers take less.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// The wait doubles up to this, so that the clients of a set that is down do not flood the others with logins.
const LONGEST_WAIT: Duration = Duration::from_secs(8);

/// Exists until the session is attached.
pub(super) struct Routing {
    router: Router,
    set: Set,
    /// `None` until the set has sent its server properties on the current link.
    set_state: Option<SetState>,
    has_used_cache: bool,
    /// A redirect named the current set, so its refusal is final.
    is_named: bool,
    has_asked_first_set: bool,
    /// Refusals by sets that were at their connection limit.
    full_sets: usize,
    /// Changes of set, after which further ones back off.
    detours: u32,
    wait: Duration,
    /// When to check that the set has a primary.
    check_at: Instant,
}

impl Routing {
    pub(super) fn new(router: Router, set: Set) -> Box<Self> {
        let check_at = Instant::now() + FIRST_WAIT;
        Box::new(Self {
            router,
            set,
            set_state: None,
            has_used_cache: false,
            is_named: false,
            has_asked_first_set: false,
            full_sets: 0,
            detours: 0,
            wait: FIRST_WAIT,
            check_at,
        })
    }

    pub(super) fn check_at(&self) -> Instant {
        self.check_at
    }

    pub(super) fn handle_new_link(&mut self) {
        self.set_state = None;
    }
}

impl Upstream {
    pub(super) fn can_follow_moves(&self) -> bool {
        self.routing.is_some() || self.home.is_some()
    }

    /// The `home` of another connection that starts at this one's set.
    pub(super) fn current_set(&self) -> Option<(Router, Set)> {
        self.home.clone().or_else(|| self.routing.as_ref().map(|it| (it.router.clone(), it.set.clone())))
    }

    /// The session's set has said that the virtual host is leaving, or has left.
    pub(super) fn follow_move(&mut self) {
        if let Some((router, set)) = self.home.take() {
            let routing = self.routing.insert(Routing::new(router, set));
            // The cache is older than the move.
            routing.has_used_cache = true;
        }
    }

    pub(super) fn end_routing(&mut self) {
        if let Some(routing) = self.routing.take() {
            self.home = Some((routing.router, routing.set));
        }
    }

    /// Leaves a login at the wrong set before it opens the virtual host.
    pub(super) fn route_login(&mut self) {
        let (Some(routing), State::LoggingIn { link, .. }) = (&mut self.routing, &self.state) else { return };
        if routing.set_state.is_none() && !link.server_properties().is_empty() {
            routing.set_state = Some(routing.router.handle_login(&routing.set, link.server_properties()));
        }
        if routing.set_state == Some(SetState::Outside) {
            let set = routing.router.next_for_login(None).unwrap_or_else(|| routing.router.first_set());
            return self.take_detour(set, "a set's address leads to a cluster outside the group".to_owned());
        }
        if let Some(virtual_host) = &self.virtual_host
            && !std::mem::replace(&mut routing.has_used_cache, true)
            && let Some(set) = routing.router.cached(virtual_host).filter(|set| !set.is_same(&routing.set))
        {
            self.switch_to(set, Duration::ZERO);
        }
    }

    /// `fault` is the refusal that names `set`.
    pub(super) fn handle_redirect(&mut self, set: String, fault: Fault) {
        self.follow_move();
        let (Some(routing), Some(virtual_host)) = (&self.routing, &self.virtual_host) else {
            return self.handle_refusal(FailureKind::SessionLost, fault);
        };
        // Read first, because the search may succeed in between.
        let is_searching = routing.router.is_searching();
        match routing.router.handle_redirect(virtual_host, routing.set_state.unwrap_or(SetState::Outside), &set) {
            Ok(next) => {
                self.take_detour(next, format!("redirected to set '{set}'"));
                self.routing.iter_mut().for_each(|routing| routing.is_named = true);
                self.events.push_back(UpstreamEvent::Redirected { set });
            }
            Err(text) if is_searching => {
                let set = routing.set.clone();
                self.take_detour(set, text);
            }
            Err(text) => self.handle_refusal(FailureKind::SessionLost, Fault { text, ..fault }),
        }
    }

    /// Asks another set if this one may have refused for reasons of its own. Returns false if the refusal is final.
    pub(super) fn route_refusal(&mut self, fault: &Fault) -> bool {
        let Some(routing) = self.routing.as_mut().filter(|routing| !routing.is_named) else { return false };
        let next = if fault.text.contains("node connection limit (") {
            // A full broker refuses before it looks at the virtual host.
            routing.full_sets += 1;
            routing
                .router
                .next_for_login(Some(&routing.set))
                .filter(|_| routing.full_sets <= routing.router.active_sets())
        } else {
            // The set may have an old catalog, without a new user, password or virtual host. The first set's is current.
            let is_first_time = !std::mem::replace(&mut routing.has_asked_first_set, true);
            Some(routing.router.first_set())
                .filter(|first| is_first_time && !first.is_same(&routing.set) && first.has_primary())
        };
        next.map(|set| self.take_detour(set, fault.text.clone())).is_some()
    }

    /// The virtual host may have left a set that has no primary, so another set is asked from time to time.
    pub(super) fn handle_routing_timeout(&mut self) {
        let now = Instant::now();
        let Some(routing) = self.routing.as_mut().filter(|routing| routing.check_at <= now) else { return };
        routing.check_at = now + routing.wait;
        // The locator needs several seconds to notice that a whole set is frozen or cut off.
        let is_silent = self.stage == Stage::New && routing.set_state.is_none() && routing.wait < LONGEST_WAIT;
        if self.stage == Stage::Ended || (routing.set.has_primary() && !is_silent) {
            return;
        }
        if let Some(set) = routing.router.next_for_login(Some(&routing.set)) {
            routing.wait = (routing.wait * 2).min(LONGEST_WAIT);
            self.switch_to(set, Duration::ZERO);
        }
    }

    /// Two sets may name each other until both know of a move. The resume timeout ends a loop that lasts.
    fn take_detour(&mut self, set: Set, reason: String) {
        let Some(routing) = &mut self.routing else { return };
        let delay = backoff(routing.detours);
        routing.detours = routing.detours.saturating_add(1);
        if let Some(outage) = &mut self.outage {
            outage.note_error(reason);
        }
        self.switch_to(set, delay);
    }

    fn switch_to(&mut self, set: Set, delay: Duration) {
        let Some(routing) = &mut self.routing else { return };
        self.locator = set.locator().clone();
        (routing.set, routing.is_named) = (set, false);
        routing.check_at = Instant::now() + delay + routing.wait;
        self.drop_link();
        self.failures = 0;
        self.follow(self.locator.epoch());
        self.dial_after(delay);
    }
}
