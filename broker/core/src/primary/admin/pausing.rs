//! Pauses and resumes queues. A paused queue accepts publishes and settlements, and hands out no message.

use understudy_record::{QueueId, ShortStr, VhostId};

use crate::bounds::MAX_PAUSED_QUEUES;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::state::queue_pause::QueuePause;

impl Primary {
    pub(super) fn pause_queue(
        &mut self,
        vhost: VhostId,
        name: &ShortStr,
        is_paused: bool,
        out: &mut Outputs,
    ) -> Result<(), String> {
        let queue = self.state.queue_named(vhost, name).ok_or_else(|| format!("there is no queue '{name}'"))?;
        if queue.spec.exclusive || queue.rules.has_owner {
            return Err("an exclusive queue cannot be paused; close its connection instead".to_owned());
        }
        self.write_pause(QueuePause { queue: queue.id, is_paused }, out)
    }

    /// Also removes the pauses of deleted queues.
    pub(in crate::primary) fn write_pause(&mut self, pause: QueuePause, out: &mut Outputs) -> Result<(), String> {
        if self.state.is_paused(pause.queue) == pause.is_paused {
            return Ok(());
        }
        let (existing, deleted): (Vec<QueueId>, Vec<QueueId>) =
            self.state.parameters().paused().iter().partition(|id| self.state.queue(**id).is_some());
        if pause.is_paused && existing.len() >= MAX_PAUSED_QUEUES {
            return Err(format!("at most {MAX_PAUSED_QUEUES} queues can be paused; resume one first"));
        }
        for change in deleted.into_iter().map(|queue| QueuePause { queue, is_paused: false }).chain([pause]) {
            self.state.write(change.record(), out);
        }
        self.consumers.wake(pause.queue);
        if !pause.is_paused {
            self.restart_postponed(pause.queue);
            self.note_use(pause.queue);
        }
        Ok(())
    }
}
