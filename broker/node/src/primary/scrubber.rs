//! Paces the scrub: one pass over the state per interval, spread over that interval. The core decides what is compared.

use std::time::Duration;

use understudy_core::{DiskLevel, Outputs, SCRUB_MESSAGES, ScrubPass};
use understudy_record::Index;

use crate::context::Context;

#[derive(Default)]
pub(super) struct Scrubber {
    /// The current pass and when it began.
    pass: Option<(ScrubPass, Duration)>,
    next_pass: Duration,
    /// The last scrub record. The next one waits for its commit, so that they do not pile up.
    last: Index,
}

impl Scrubber {
    /// Scrubs at most one slice, however short the interval.
    pub(super) fn tick(&mut self, committed: Index, out: &mut Outputs, cx: &mut Context) {
        let interval = cx.config.scrub_interval;
        // Its records would use up the space that acknowledgements need.
        if interval.is_zero() || committed < self.last || cx.core.disk_level() == DiskLevel::Critical {
            return;
        }
        if self.pass.is_none() && cx.now >= self.next_pass {
            self.next_pass = cx.now + interval;
            self.pass = Some((cx.core.begin_scrub(), cx.now));
        }
        let Some((pass, began)) = &mut self.pass else { return };
        if cx.now.saturating_sub(*began) >= interval.mul_f64(pass.progress()) {
            self.last = cx.core.scrub(pass, SCRUB_MESSAGES, out).unwrap_or(self.last);
        }
        if pass.is_done() {
            self.pass = None;
        }
    }
}
