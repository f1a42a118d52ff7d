//! Chooses queues by name, for a standby that copies the messages of only some of them.

use std::sync::Arc;

use understudy_record::{QueueId, ShortStr};

use crate::core::Core;
use crate::policy::pattern::Regex;
use crate::work::Work;

/// Regular expressions for the names of queues and of their virtual hosts. Both must match, anywhere in the name.
#[derive(Clone, Debug)]
pub struct QueueFilter {
    queues: Arc<Regex>,
    vhosts: Arc<Regex>,
}

impl QueueFilter {
    /// # Errors
    /// If a pattern is not a regular expression, with the reason.
    pub fn new(queues: &str, vhosts: &str) -> Result<Self, String> {
        Ok(Self { queues: Regex::new(queues)?.into(), vhosts: Regex::new(vhosts)?.into() })
    }
}

impl Core {
    /// Whether the filter chooses the queue. `None` if there is no such queue.
    ///
    /// A delayed-message exchange routes its messages only when it releases them. Its internal queue is therefore chosen
    /// whenever its virtual host is.
    pub fn is_chosen(&self, filter: &QueueFilter, queue: QueueId) -> Option<bool> {
        let queue = self.state().queue(queue)?;
        let vhost = self.state().vhost(queue.vhost).name();
        Some(may_match(&filter.vhosts, vhost) && (queue.is_internal() || may_match(&filter.queues, &queue.spec.name)))
    }

    pub fn queue_count(&self) -> usize {
        self.state().queues().len()
    }
}

/// A name on which the backtracking engine gives up counts as a match, so that no wanted message is left out.
fn may_match(regex: &Regex, name: &ShortStr) -> bool {
    regex.try_match(name.as_bytes(), &Work::default()).unwrap_or(true)
}
