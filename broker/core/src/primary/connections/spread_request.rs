//! What a connection in a spread virtual host has asked its group for.
//!
//! The connection's task fills this in from inspections, which cannot change the core, so the fields are cells. None of it is logged.

use std::cell::{OnceCell, RefCell};

use understudy_record::ShortStr;

#[derive(Debug, Default)]
pub(crate) struct SpreadRequests {
    /// Distinguishes the connection from those of the same ID on other primaries.
    nonce: OnceCell<u64>,
    /// A connection has one at a time. It lasts until its command has been carried out.
    current: RefCell<Option<Box<SpreadRequest>>>,
}

#[derive(Clone, Debug)]
pub(crate) struct SpreadRequest {
    /// Generated names derive from this.
    pub(crate) random: u128,
    /// The queue that the command declares or takes from. It counts as used meanwhile, even before it exists.
    pub(crate) queue: Option<ShortStr>,
    pub(crate) consumes: bool,
    /// The number of messages that the group has removed, or the reason for its refusal.
    pub(crate) outcome: Option<Result<u64, String>>,
}

impl SpreadRequests {
    pub(crate) fn begin(&self, request: SpreadRequest) {
        self.nonce.get_or_init(|| request.random as u64);
        self.current.replace(Some(Box::new(request)));
    }

    pub(crate) fn finish(&self, outcome: Result<u64, String>) {
        if let Some(request) = self.current.borrow_mut().as_mut() {
            request.outcome = Some(outcome);
        }
    }

    pub(crate) fn current(&self) -> Option<SpreadRequest> {
        self.current.borrow().as_deref().cloned()
    }

    pub(crate) fn take(&self) -> Option<SpreadRequest> {
        self.current.take().map(|request| *request)
    }

    pub(crate) fn nonce(&self) -> u64 {
        self.nonce.get().copied().unwrap_or_default()
    }
}
