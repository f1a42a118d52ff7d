//! The figures of objects other than queues.

use serde_json::Value;

use super::Merge;
use super::field::view;

view! {
    /// The figures of a virtual host or an exchange, or the totals of some queues. Names and settings are in `rest`,
    /// as is all of a binding.
    struct ObjectFigures {
        set: String,
        messages: u64,
        messages_ready: u64,
        messages_unacknowledged: u64,
        messages_delayed: u64,
        message_stats: Value,
        contents: Value,
        message_balance: Value,
        memory_bytes: u64,
        memory_by_use: Value,
        stored_bytes: u64,
        cluster_state: Value,
    }
}

impl Merge for ObjectFigures {
    fn merge(&mut self, other: Self) {
        let Self {
            messages,
            messages_ready,
            messages_unacknowledged,
            messages_delayed,
            message_stats,
            contents,
            message_balance,
            memory_bytes,
            memory_by_use,
            stored_bytes,
            cluster_state,
            // A spread object is in no single set.
            set: _,
            // Settings come from the first copy.
            rest: _,
        } = other;
        self.messages.merge(messages);
        self.messages_ready.merge(messages_ready);
        self.messages_unacknowledged.merge(messages_unacknowledged);
        self.messages_delayed.merge(messages_delayed);
        self.message_stats.merge(message_stats);
        self.contents.merge(contents);
        self.message_balance.merge(message_balance);
        self.memory_bytes.merge(memory_bytes);
        self.memory_by_use.merge(memory_by_use);
        self.stored_bytes.merge(stored_bytes);
        self.cluster_state.merge(cluster_state);
    }
}
