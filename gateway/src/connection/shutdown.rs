//! Closes a connection for a drain in an order that repeats no message: await the client's settlements, stop reading, send the
//! confirms, end the session. Deliveries continue at first, because a client may need a reply or a full batch before it settles.

use std::time::Duration;

use understudy_protocol::ReplyCode;

use super::{Connection, SHUTTING_DOWN, Step, fault};

/// pika reports a publish as failed if it reads the confirm together with the close.
const CONFIRM_LEAD: Duration = Duration::from_millis(500);

impl Connection {
    pub(super) fn begin_shutdown(&mut self) {
        self.handle_requests();
        match self.step {
            Step::Open => self.step = Step::Settling,
            Step::Closing => {}
            _ => self.fail(fault(ReplyCode::ConnectionForced, SHUTTING_DOWN)),
        }
    }

    /// Returns whether it has taken a step.
    #[inline]
    pub(super) fn continue_shutdown(&mut self) -> bool {
        match (self.step, &mut self.upstream) {
            (Step::Settling, Some(upstream)) if !upstream.awaits_settlements() => {
                self.step = Step::Confirming;
                upstream.stop_deliveries();
            }
            (Step::Confirming, Some(upstream)) if !upstream.awaits_confirms() => {
                self.step = Step::Parting;
                self.deadlines.close_within(if self.takes_confirms { CONFIRM_LEAD } else { Duration::ZERO });
            }
            _ => return false,
        }
        true
    }

    pub(super) fn close_for_shutdown(&mut self) {
        // What has just been read is submitted before the close.
        self.handle_requests();
        if let (Step::Settling | Step::Confirming | Step::Parting, Some(upstream)) = (self.step, &mut self.upstream) {
            self.step = Step::Draining;
            upstream.close_unasked();
        }
    }
}
