//! The state of a consumer that does not simply take its queue's next message: it has a selector, or it is a browser.

use understudy_protocol::DeliveryId;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Message};
use understudy_selector::{Candidate, Filter};

use crate::queue::Queue;
use crate::queue::position::Position;

#[derive(Debug)]
pub(crate) struct Search {
    filter: Option<Filter>,
    position: Position,
    /// It gets copies, and never goes back.
    is_browser: bool,
}

impl Search {
    /// `browsed` is [`Credit::browsed`](understudy_protocol::extension::Credit::browsed). `None` for an ordinary consumer.
    pub(crate) fn new(filter: Option<Filter>, browsed: Option<DeliveryId>) -> Option<Self> {
        let mut search = Self { filter, position: Position::default(), is_browser: browsed.is_some() };
        if let Some(last) = browsed.filter(|last| last.index > Index(0) && !is_broken(Variant::BrowserRestarts)) {
            search.advance(last.requeues.try_into().unwrap_or(u8::MAX), last.index);
        }
        (search.filter.is_some() || search.is_browser).then_some(search)
    }

    pub(crate) fn is_browser(&self) -> bool {
        self.is_browser
    }

    pub(crate) fn position(&self) -> &Position {
        &self.position
    }

    /// Whether a message up to this index may be left to examine.
    pub(crate) fn has_work(&self, queue: &Queue, up_to: Index) -> bool {
        !self.is_browser && self.position.has_missed_returns(queue)
            || self.position.upcoming(queue, up_to).next().is_some()
    }

    /// Also returns the steps that it took.
    pub(crate) fn matches(&self, message: &Message) -> (bool, usize) {
        let Some(filter) = &self.filter else { return (true, 0) };
        let candidate = Candidate::new(&message.properties);
        (filter.matches(&candidate), candidate.steps())
    }

    /// Returns the steps that it took.
    pub(crate) fn follow_returns(&mut self, queue: &Queue) -> usize {
        if self.is_browser { 0 } else { self.position.follow_returns(queue) }
    }

    pub(crate) fn advance(&mut self, priority: u8, index: Index) {
        match self.is_browser {
            true => self.position.advance_for_good(priority, index),
            false => self.position.advance(priority, index),
        }
    }
}
