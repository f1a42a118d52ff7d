//! A stop of the whole cluster that keeps the in-sync set, so that the next election has several logs to choose from (rule 9).
//!
//! A replica that stops by itself leaves the set, so stopping all of them would leave one member. After a notice the primary
//! stops without a switchover, each backup follows it until then, and no backup stands for election. This changes only the
//! order in which processes end: no safety rule depends on it.

use std::time::Duration;

use crate::{Node, Role};

/// Hibernation can be cancelled, or the operator can fail before it has removed the pods.
const NOTICE_LASTS: Duration = Duration::from_secs(30);

impl Node {
    pub(crate) fn prepare_hibernation(&mut self) {
        tracing::info!("the cluster is about to hibernate: stopping will not change the in-sync set");
        self.hibernates_until = Some(self.now + NOTICE_LASTS);
        self.shared.set_hibernating(true);
    }

    pub(crate) fn is_hibernating(&self) -> bool {
        self.hibernates_until.is_some()
    }

    pub(crate) fn tick_hibernation(&mut self) {
        if !self.is_hibernating() {
            return;
        }
        if self.leaving.is_some() {
            self.ended |= matches!(&self.role, Role::Backup(role) if role.link.is_none());
        } else if self.hibernates_until.take_if(|until| self.now >= *until).is_some() {
            tracing::warn!("not stopped within {} s of the hibernation notice: ignoring it", NOTICE_LASTS.as_secs());
            self.shared.set_hibernating(false);
        }
    }
}
