//! Moves large messages in pieces. Only a caller that never resumes its session can do that, because a resume sends
//! unconfirmed messages again.

use understudy_protocol::{ChannelId, Delivery};
use understudy_record::Body;

use super::{Phase, Translator};
use crate::limits::{MAX_FRAME_BYTES, PART_BYTES};
use crate::session::StoredBody;

impl Translator {
    /// Lets `PublishBegin` and `PublishPart` events precede the publish of a body that exceeds `whole_body_bytes`. No request
    /// of their channel is waiting in the session then, so the caller writes them straight to the session's link.
    pub fn stream_publishes(&mut self) {
        let whole: Option<usize> = self.config.whole_body_bytes.try_into().ok();
        // The broker would take a longer rest for the start of another message.
        self.cx.whole_body_bytes = whole.filter(|bytes| *bytes >= PART_BYTES + MAX_FRAME_BYTES as usize);
    }

    /// Takes a session's delivery whose payload the caller supplies later.
    pub fn handle_stored_delivery(&mut self, channel: ChannelId, delivery: &Delivery, body: StoredBody) {
        if self.phase == Phase::Open {
            self.connection.handle_delivery(channel, delivery, Some(body), &mut self.cx);
        }
    }

    /// The payload and the offset from which to read next. The offset is 0, or the end of the payload's previous piece.
    pub fn wanted_piece(&self) -> Option<(&StoredBody, usize)> {
        self.connection.wanted_piece()
    }

    /// Takes a piece of any size except 0. It is ignored if its delivery has been released meanwhile.
    pub fn handle_piece(&mut self, body: &StoredBody, offset: usize, piece: &Body) {
        self.connection.add_piece((body, offset), piece);
    }
}
