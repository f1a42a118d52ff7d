//! How the primary treats each kind of client. Other modules ask for a rule, and not for the kind.

use crate::command::ConnectionId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClientRules {
    /// It processes messages instead of forwarding or showing them. Consumer timeouts and delivery limits apply, and it may use XA.
    pub(crate) processes_messages: bool,
    /// A gateway or a proxy made the connection, so its loss is no failure of the consumer.
    pub(crate) is_indirect: bool,
    /// Its consumers and declarations count as uses of a queue. Other consumers get only the messages that these leave.
    pub(crate) counts_as_use: bool,
    /// It may use the fragments of other connections' exclusive queues and reply queues.
    pub(crate) reaches_private_queues: bool,
    /// Its consumers may have a credit. Refusing such a consumer leaves the channel open.
    pub(crate) uses_credit: bool,
    /// Its deliveries have a delivery count from every type of queue.
    pub(crate) gets_delivery_counts: bool,
    /// Its deliveries keep their AMQP 1.0 envelope.
    pub(crate) keeps_envelope: bool,
    /// Its deliveries keep their `BCC` header.
    pub(crate) keeps_bcc: bool,
    /// Its deliveries say how much of their TTL is left.
    pub(crate) gets_remaining_ttl: bool,
    /// Its publishes go straight to a fragment, without routing.
    pub(crate) bypasses_routing: bool,
    /// Its publishes come from another queue. They wait there while a target is full, and may have been in the target before.
    pub(crate) forwards_messages: bool,
    /// It may send a returned message again. A duplicate is therefore not returned, and a return stores no deduplication key.
    pub(crate) resends_returns: bool,
    /// A mandatory direct reply is returned even if it reached its recipient.
    pub(crate) gets_replies_returned: bool,
    /// A commit can return messages to it. Otherwise a commit fails if the queue of a mandatory message is gone.
    pub(crate) gets_returns_at_commit: bool,
    /// A refused transaction is rolled back instead of closing its channel, which its consumers share.
    pub(crate) gets_rollbacks: bool,
    /// It prefetches many messages by default, so a delivery's consumer timeout begins when it is the channel's oldest.
    pub(crate) times_oldest_delivery: bool,
    /// A block withdraws its senders' credit, so its publishes were in transit, and never wait for memory.
    pub(crate) stops_by_credit: bool,
    /// It can abandon a large message after some of its parts.
    pub(crate) abandons_uploads: bool,
    /// Its session is one of the two of a link, and logs receipts instead of numbered commands.
    pub(crate) uses_receipts: bool,
}

impl ConnectionId {
    /// The high bits of an ID give the kind of client, so the rules never change. Inlining leaves only the test for one rule.
    #[inline(always)]
    pub(crate) fn rules(self) -> ClientRules {
        let is_translator: bool = self.0 & Self::FIRST_TRANSLATOR.0 != 0;
        let is_link: bool = !self.is_internal() && self.0 & (Self::FIRST_LINK.0 | Self::FIRST_LINK_SESSION.0) != 0;
        let is_pull: bool = self.0 >= Self::FIRST_PULL.0;
        let is_application: bool = !is_link && !self.is_internal();
        ClientRules {
            processes_messages: is_application,
            is_indirect: is_application && self.0 & Self::FIRST_GATEWAY.0 != 0,
            counts_as_use: !is_pull,
            reaches_private_queues: is_pull,
            uses_credit: is_translator,
            gets_delivery_counts: is_pull || is_translator,
            keeps_envelope: is_pull || is_translator || is_link,
            keeps_bcc: is_pull,
            gets_remaining_ttl: is_pull,
            bypasses_routing: is_pull,
            forwards_messages: is_link,
            resends_returns: is_link || is_translator,
            gets_replies_returned: !is_translator,
            gets_returns_at_commit: !is_translator,
            gets_rollbacks: self.0 & Self::FIRST_WITH_ROLLBACKS.0 != 0,
            times_oldest_delivery: is_translator,
            stops_by_credit: is_translator,
            abandons_uploads: is_translator,
            uses_receipts: self.0 & Self::FIRST_LINK.0 != 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ClientRules;
    use crate::command::ConnectionId as Id;

    const DIRECT: ClientRules = ClientRules {
        processes_messages: true,
        is_indirect: false,
        counts_as_use: true,
        reaches_private_queues: false,
        uses_credit: false,
        gets_delivery_counts: false,
        keeps_envelope: false,
        keeps_bcc: false,
        gets_remaining_ttl: false,
        bypasses_routing: false,
        forwards_messages: false,
        resends_returns: false,
        gets_replies_returned: true,
        gets_returns_at_commit: true,
        gets_rollbacks: false,
        times_oldest_delivery: false,
        stops_by_credit: false,
        abandons_uploads: false,
        uses_receipts: false,
    };

    #[test]
    fn each_kind_of_client_has_its_rules() {
        let internal = ClientRules { processes_messages: false, ..DIRECT };
        let link = ClientRules { keeps_envelope: true, forwards_messages: true, resends_returns: true, ..internal };
        let amqp10 = ClientRules {
            uses_credit: true,
            gets_delivery_counts: true,
            keeps_envelope: true,
            resends_returns: true,
            gets_replies_returned: false,
            gets_returns_at_commit: false,
            times_oldest_delivery: true,
            stops_by_credit: true,
            abandons_uploads: true,
            ..DIRECT
        };
        let pull = ClientRules {
            counts_as_use: false,
            reaches_private_queues: true,
            gets_delivery_counts: true,
            keeps_envelope: true,
            keeps_bcc: true,
            gets_remaining_ttl: true,
            bypasses_routing: true,
            uses_receipts: true,
            ..internal
        };
        let amqp10_link = ClientRules { processes_messages: false, forwards_messages: true, ..amqp10 };
        for (ranges, expected) in [
            (vec![], DIRECT),
            (vec![Id::FIRST_MOVABLE, Id::FIRST_RESUMING], DIRECT),
            (vec![Id::FIRST_GATEWAY], ClientRules { is_indirect: true, ..DIRECT }),
            (vec![Id::FIRST_TRANSLATOR], amqp10),
            (vec![Id::FIRST_TRANSLATOR, Id::FIRST_WITH_ROLLBACKS], ClientRules { gets_rollbacks: true, ..amqp10 }),
            (vec![Id::FIRST_TRANSLATOR, Id::FIRST_GATEWAY], ClientRules { is_indirect: true, ..amqp10 }),
            (vec![Id::FIRST_TRANSLATOR, Id::FIRST_LINK_SESSION], amqp10_link),
            (vec![Id::FIRST_LINK], ClientRules { uses_receipts: true, ..link }),
            (vec![Id::FIRST_LINK_SESSION, Id::FIRST_RESUMING], link),
            (vec![Id::FIRST_INTERNAL], internal),
            (vec![Id::FIRST_PULL], pull),
        ] {
            let id = Id(ranges.iter().map(|first| first.0).sum::<u64>() + 7);
            assert_eq!(id.rules(), expected, "{:#x}", id.0);
        }
    }
}
