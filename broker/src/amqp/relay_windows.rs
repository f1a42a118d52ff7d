//! Limits the clients of backups that wait for memory. A direct client's unread input stays in its socket, whereas theirs
//! fills an HTTP/2 window in this process, which waiting does not free.

use understudy_net::memory::{Direction, Share};

use super::Amqp;
use crate::peers::RELAY_BUFFER_BYTES;

impl Amqp {
    /// Keeps `window` reserved while `input` waits for a turn. The error is the reason to close the client.
    pub(super) fn review_relay_window(&self, input: &Share, window: &mut Option<Share>) -> Result<(), String> {
        if !input.is_waiting() {
            *window = None;
            return Ok(());
        }
        self.relay_windows.set_limit(self.memory.limit() / 2);
        let new = || Share::new(self.relay_windows.tenant(input.tenant().name()), Direction::ToBroker);
        if window.get_or_insert_with(new).try_reserve(RELAY_BUFFER_BYTES) {
            return Ok(());
        }
        Err(format!(
            "too many clients of backups wait for memory: {}; connect to the primary",
            input.tenant().describe()
        ))
    }
}
