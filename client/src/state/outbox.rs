//! The requests that the driver has not yet passed to the session.

use std::collections::VecDeque;

use understudy_protocol::{ChannelId, Method};
use understudy_session::Request;

/// Publishers wait for the driver beyond this. It fills a socket write, and is small against the session's buffer.
const MAX_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    requests: VecDeque<(ChannelId, Request)>,
    bytes: usize,
}

impl Outbox {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES
    }

    pub(super) fn push(&mut self, channel: ChannelId, request: Request) {
        self.bytes += size(&request);
        self.requests.push_back((channel, request));
    }

    pub(super) fn push_method(&mut self, channel: ChannelId, method: impl Into<Method>) {
        self.push(channel, Request::Method(method.into()));
    }

    pub(super) fn pop(&mut self) -> Option<(ChannelId, Request)> {
        self.requests.pop_front().inspect(|(_, request)| self.bytes -= size(request))
    }

    /// Drops the channel's requests. Returns whether its close was among them.
    pub(super) fn discard(&mut self, channel: ChannelId) -> bool {
        let had_close = self.requests.iter().any(|(id, it)| *id == channel && matches!(it, Request::CloseChannel));
        self.requests.retain(|(id, _)| *id != channel);
        self.bytes = self.requests.iter().map(|(_, request)| size(request)).sum();
        had_close
    }
}

fn size(request: &Request) -> usize {
    match request {
        Request::Publish(publish) => size_of::<Request>() + publish.properties.as_bytes().len() + publish.body.len(),
        _ => size_of::<Request>(),
    }
}
