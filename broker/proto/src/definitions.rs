//! Joins the parts in which `ReadDefinitions` streams its answer.

use crate::Definitions;

impl Definitions {
    pub fn append(&mut self, part: Self) {
        self.open_guest |= part.open_guest;
        self.vhosts.extend(part.vhosts);
        self.users.extend(part.users);
        self.permissions.extend(part.permissions);
        self.topic_permissions.extend(part.topic_permissions);
        self.policies.extend(part.policies);
        self.exchanges.extend(part.exchanges);
        self.queues.extend(part.queues);
        self.bindings.extend(part.bindings);
        self.default_queue_types.extend(part.default_queue_types);
        self.global_parameters.extend(part.global_parameters);
        self.parameters.extend(part.parameters);
    }
}
