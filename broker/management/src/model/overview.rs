//! The overview of a cluster or a group, and the history of its figures.

use serde_json::Value;

use super::Merge;
use super::field::view;

view! {
    /// The response of `/api/overview`.
    struct Overview {
        product_name: String,
        product_version: String,
        management_version: String,
        rabbitmq_version: String,
        cluster_name: String,
        node: String,
        disable_stats: bool,
        rates_mode: String,
        exchange_types: Vec<Value>,
        message_stats: Value,
        /// Only for monitors.
        churn_rates: Value,
        queue_totals: Value,
        object_totals: Value,
        listeners: Vec<Value>,
        contexts: Vec<Value>,
        /// Absent instead of 0.
        xa_branches_overdue: u64,
    }
}

view! {
    /// The last hour of one queue or of all.
    struct History {
        /// The names of the values in each point.
        fields: Value,
        interval_ms: u64,
        max_queues: u64,
        points: Vec<Value>,
    }
}

impl Merge for Overview {
    fn merge(&mut self, other: Self) {
        let Self {
            message_stats,
            churn_rates,
            queue_totals,
            object_totals,
            listeners,
            contexts,
            xa_branches_overdue,
            // These describe the set that received the request.
            product_name: _,
            product_version: _,
            management_version: _,
            rabbitmq_version: _,
            cluster_name: _,
            node: _,
            disable_stats: _,
            rates_mode: _,
            exchange_types: _,
            rest: _,
        } = other;
        self.message_stats.merge(message_stats);
        self.churn_rates.merge(churn_rates);
        self.queue_totals.merge(queue_totals);
        self.object_totals.merge(object_totals);
        self.listeners.merge(listeners);
        self.contexts.merge(contexts);
        self.xa_branches_overdue.merge(xa_branches_overdue);
    }
}

impl Merge for History {
    fn merge(&mut self, other: Self) {
        let Self {
            points,
            // These describe the set that received the request.
            fields: _,
            interval_ms: _,
            max_queues: _,
            rest: _,
        } = other;
        if let Some((sum, other)) = self.points.as_mut().zip(points.as_ref()) {
            add_points(sum, other);
        }
    }
}

/// The points of a history start with their time, and are ordered by it. A gap in one set is a gap in the sum.
fn add_points(sum: &mut Vec<Value>, other: &[Value]) {
    sum.retain_mut(|point| {
        let Ok(place) = other.binary_search_by_key(&point[0].as_u64(), |it| it[0].as_u64()) else { return false };
        for (field, figure) in point.as_array_mut().into_iter().flatten().enumerate().skip(1) {
            figure.merge(other[place][field].clone());
        }
        true
    });
}
