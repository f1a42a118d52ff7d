//! Logs a publish that its queues accept.

use understudy_record::variant::{Variant, is_broken};

use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::connections::confirms::ConfirmGate;
use crate::primary::connections::origin::Origin;
use crate::primary::methods::selective::{is_transient, is_unreplicated};
use crate::routing::batch::RoutedMessage;

impl Primary {
    /// `is_duplicate`: another queue or an exchange has dropped its copy as a duplicate.
    #[inline]
    pub(super) fn store_publish(
        &mut self,
        origin: Origin,
        mut routed: RoutedMessage,
        replicate: Option<bool>,
        is_duplicate: bool,
        out: &mut Outputs,
    ) {
        if !is_broken(Variant::NoStamps) {
            self.arm_publish_stamp(origin);
        }
        self.state.attached_mut().detach_if_sparse(&mut routed.message);
        // The original of a duplicate may be persistent, and not on disk yet.
        let from_memory = self.cx.confirms_from_memory && !is_duplicate && is_transient(&routed, &self.state);
        let index = match is_unreplicated(&routed, replicate, &self.state, &self.cx) {
            true => self.write_unreplicated(routed, out),
            false => self.write_publish(routed, out),
        };
        self.connections.confirm_after(origin, ConfirmGate { index, from_memory });
    }
}
