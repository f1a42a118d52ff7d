//! Finds a virtual host's set for a caller that makes its own connections.

use understudy_protocol::FieldTable;
use understudy_record::ShortStr;

use super::{Router, Set, SetState};
use crate::locator::Locator;

/// Starts at any set, and follows its redirects. Outside a group it stays at the only set.
pub struct SetSearch {
    router: Router,
    set: Set,
    state: SetState,
}

impl SetSearch {
    pub fn new(router: &Router) -> Self {
        let set: Option<Set> = router.is_routing().then(|| router.next_for_login(None)).flatten();
        Self { router: router.clone(), set: set.unwrap_or_else(|| router.first_set()), state: SetState::Outside }
    }

    /// The set to ask now.
    pub fn locator(&self) -> &Locator {
        self.set.locator()
    }

    /// Takes that set's server properties. Returns `false` if another cluster answers at its address, which must not be used.
    pub fn handle_login(&mut self, properties: &FieldTable) -> bool {
        if self.router.is_routing() {
            self.state = self.router.handle_login(&self.set, properties);
        }
        !self.router.is_routing() || self.state != SetState::Outside
    }

    /// Continues at another set, because this one does not answer. Returns `false` if no other has a primary.
    pub fn skip(&mut self) -> bool {
        let next: Option<Set> = self.router.is_routing().then(|| self.router.next_for_login(Some(&self.set))).flatten();
        next.map(|next| self.set = next).is_some()
    }

    /// Continues at the set that a refusal has named. Returns `false` if it has no address.
    pub fn follow(&mut self, virtual_host: &ShortStr, to: &str) -> bool {
        let next = self.router.is_routing().then(|| self.router.handle_redirect(virtual_host, self.state, to));
        next.and_then(Result::ok).map(|next| self.set = next).is_some()
    }
}
