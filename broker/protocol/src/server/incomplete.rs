//! The memory of messages that have partly arrived.
//!
//! Their pieces refer to read buffers, and so keep alive whatever else was read with them. A message is copied out of those
//! buffers once that exceeds its own size, which never happens while its frames arrive in sequence.

use super::ServerConnection;
use super::channels::{Channel, State};
use crate::content::Assembly;
use crate::ids::ChannelId;
use crate::method::basic;
use crate::upload::UploadMethod;

/// About one read buffer, which the connection holds anyway.
const SLACK_BYTES: usize = 64 << 10;

/// A channel that may be receiving a message.
#[derive(Debug)]
pub(super) struct Receiving {
    channel: ChannelId,
    /// `None` for `basic.publish`.
    upload: Option<UploadMethod>,
    /// The connection's input other than this message, when the message began or was last copied.
    other_bytes: u64,
    /// The bytes of the message that had arrived when it was last copied.
    copied_at: Option<u64>,
}

impl ServerConnection {
    /// The bytes that incomplete messages hold, including their properties, and the bytes that they lack until they or their
    /// next parts are emitted.
    #[inline]
    pub fn incomplete_bytes(&self) -> (usize, usize) {
        let states = self.receiving.iter().filter_map(|it| self.channels.get(usize::from(it.channel.0)));
        states.fold((0, 0), |sum, channel| match &channel.state {
            State::Open(assembly) => assembly.add_incomplete_bytes(sum),
            _ => sum,
        })
    }

    pub(super) fn begin_assembly(&mut self, channel: ChannelId, head: basic::Publish, upload: Option<UploadMethod>) {
        self.set_state(channel, State::Open(Assembly::Header(head)));
        self.receiving.retain(|it| it.channel != channel);
        self.receiving.push(Receiving { channel, upload, other_bytes: self.consumed_bytes, copied_at: None });
    }

    pub(super) fn upload_method(&self, channel: ChannelId) -> Option<UploadMethod> {
        self.receiving.iter().rfind(|it| it.channel == channel)?.upload
    }

    /// Forgets the complete messages, and copies those that keep too much alive. `is_idle`: the read buffer is being freed.
    pub(super) fn review_incomplete(&mut self, is_idle: bool) {
        self.receiving.retain_mut(|receiving| {
            let channel = self.channels.get_mut(usize::from(receiving.channel.0));
            let Some(Channel { state: State::Open(assembly), .. }) = channel else { return false };
            let (held, arrived) = (assembly.held_bytes(), assembly.arrived_bytes());
            let other_bytes = self.consumed_bytes.saturating_sub(arrived);
            let is_sparse = other_bytes > receiving.other_bytes + (held + SLACK_BYTES) as u64;
            if (is_sparse || is_idle && held < SLACK_BYTES) && receiving.copied_at != Some(arrived) {
                assembly.detach();
                (receiving.other_bytes, receiving.copied_at) = (other_bytes, Some(arrived));
            }
            !assembly.is_idle()
        });
    }
}
