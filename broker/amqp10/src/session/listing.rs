//! Describes links for the management API.

use fe2o3_amqp_types::definitions::Role;
use fe2o3_amqp_types::messaging::TargetArchetype;
use fe2o3_amqp_types::performatives::Attach;
use understudy_protocol::FieldTable;

use super::{Context, Link, Session};
use crate::filters::Filters;
use crate::limits::MAX_HANDLES;

/// Longer texts are cut.
const MAX_TEXT_BYTES: usize = 255;

impl Session {
    /// `answer` is the server's attach.
    pub(super) fn list(&self, answer: &Attach, link: &Link, cx: &mut Context) {
        let source = answer.source.as_deref().filter(|_| answer.role == Role::Sender);
        let (role, address) = match (link, answer.target.as_deref()) {
            (Link::Out(outlet), _) => (
                if outlet.sends_copies() { "browser" } else { "receiver" },
                source.and_then(|it| it.address.as_deref()),
            ),
            (_, Some(TargetArchetype::Target(target))) => ("sender", target.address.as_deref()),
            _ => ("coordinator", None),
        };
        let selector = Filters::parse(source.and_then(|source| source.filter.as_ref())).unwrap_or_default().selector;
        let texts = [
            ("name", answer.name.as_str()),
            ("role", role),
            ("address", address.unwrap_or("")),
            ("selector", &selector),
        ];
        let mut description = FieldTable::new().with("session", self.window.channel());
        for (field, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            description = description.with(field, &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]);
        }
        cx.listings.insert(self.listing_key(answer.handle.0), description);
    }

    pub(super) fn unlist(&self, handle: u32, cx: &mut Context) {
        cx.listings.insert(self.listing_key(handle), FieldTable::new());
    }

    fn listing_key(&self, handle: u32) -> u32 {
        u32::from(self.window.channel()) * MAX_HANDLES + handle
    }
}
