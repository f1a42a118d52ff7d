//! Closes a connection for a drain in an order that repeats no message: stop deliveries, await the client's settlements, stop
//! reading, send the confirms, end the session.

use understudy_protocol::ReplyCode;

use super::{Connection, SHUTTING_DOWN, Step, fault};

impl Connection {
    pub(super) fn begin_shutdown(&mut self) {
        self.handle_requests();
        match (self.step, &mut self.upstream) {
            (Step::Open, Some(upstream)) => {
                self.step = Step::Settling;
                upstream.stop_deliveries();
            }
            (Step::Closing, _) => {}
            _ => self.fail(fault(ReplyCode::ConnectionForced, SHUTTING_DOWN)),
        }
    }

    /// Returns whether it has taken a step.
    #[inline]
    pub(super) fn continue_shutdown(&mut self) -> bool {
        match (self.step, &self.upstream) {
            (Step::Settling, Some(upstream)) if !upstream.awaits_settlements() => self.step = Step::Confirming,
            (Step::Confirming, Some(upstream)) if !upstream.awaits_confirms() => self.close_for_shutdown(),
            _ => return false,
        }
        true
    }

    pub(super) fn close_for_shutdown(&mut self) {
        // What has just been read is submitted before the close.
        self.handle_requests();
        if let (Step::Settling | Step::Confirming, Some(upstream)) = (self.step, &mut self.upstream) {
            self.step = Step::Draining;
            upstream.close_unasked();
        }
    }
}
