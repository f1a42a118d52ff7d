//! Dropping the link on request, and keeping the session.

use std::time::Instant;

use super::outage::Outage;
use super::{State, Upstream, newer_epoch};

impl Upstream {
    /// Drops the link of an open session. Do not call [`Self::progress`] until [`Self::resume`].
    pub(crate) fn suspend(&mut self) {
        self.tunnels().for_each(Self::suspend);
        if let State::Linked(_) = std::mem::replace(&mut self.state, State::Waiting { until: self.origin }) {
            self.session.disconnect();
        }
    }

    /// Starts to resume, with a full resume timeout. Answered by `Resumed` or `Failed`.
    pub(crate) fn resume(&mut self) {
        self.tunnels().for_each(Self::resume);
        let epoch = self.locator.primary().borrow().as_ref().map_or(0, |primary| primary.epoch);
        self.newer_epoch = newer_epoch(self.locator.primary(), epoch);
        self.outage = Some(Outage::begin(self.config.resume_timeout, None));
        (self.attempted, self.failures) = (Instant::now(), 0);
        self.state = State::dial(&self.locator);
    }
}
