//! Tells workers, which publish in response to deliveries, from other publishers. Only workers may publish during a disk alarm,
//! and only while the primary allows it.

use understudy_core::{ChannelId, Command, EffectKind};

/// Enough for a result, a follow-up task and a monitoring event or two.
const PUBLISHES_PER_DELIVERY: usize = 4;

/// Enough for a prefetch of 1,024.
const MAX_CREDIT: usize = 4096;

/// The publishes that one connection has earned.
#[derive(Default)]
pub(super) struct WorkerCredit(usize);

impl WorkerCredit {
    pub(super) fn note_sent(&mut self, effect: &EffectKind) {
        if matches!(effect, EffectKind::BasicDeliver { .. } | EffectKind::BasicGetOk { .. }) {
            self.0 = MAX_CREDIT.min(self.0 + PUBLISHES_PER_DELIVERY);
        }
    }

    /// These commands go to the core during an alarm.
    pub(super) fn spend(&mut self, commands: &[(ChannelId, Command)]) {
        let publishes = commands.iter().filter(|(_, command)| matches!(command, Command::BasicPublish(_)));
        self.0 = self.0.saturating_sub(publishes.count());
    }

    pub(super) fn is_left(&self) -> bool {
        self.0 > 0
    }
}
