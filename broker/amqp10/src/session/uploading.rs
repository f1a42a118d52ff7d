//! Passes a large message to the broker while it is still arriving.
//!
//! A message is assembled in memory instead if it belongs to a transaction, or if its start shows that it will be refused.

use understudy_protocol::Publish;
use understudy_protocol::envelope::ENCODED_BODY;

use super::publisher::Destination;
use super::{Context, Link, Session, Sink, Then};
use crate::address::Address;
use crate::codec::fields::to_short;
use crate::job::{Report, Step};
use crate::message::sections::Sections;
use crate::message::to_publish_from;

impl Session {
    /// Call it after a transfer that has not completed a message.
    pub(super) fn continue_upload(&mut self, handle: u32, cx: &mut Context) {
        self.begin_upload(handle, cx);
        let Some(Link::In(inlet, Sink::Publisher(publisher))) = self.links.get_mut(&handle) else { return };
        match inlet.upload() {
            Some(upload) => publisher.send_parts(upload.take_parts(), &mut cx.broker),
            None => publisher.abandon_upload(&mut cx.broker),
        }
    }

    pub(super) fn upload_checked(&mut self, handle: u32, address: Address, report: &Report, cx: &mut Context) {
        if let (Some(Link::In(inlet, Sink::Publisher(publisher))), None) = (self.links.get_mut(&handle), &report.error)
        {
            publisher.note_checked(address);
            inlet.reconsider_upload();
            self.continue_upload(handle, cx);
        }
    }

    /// Call it when the link's message is not published.
    pub(super) fn abandon_upload(&mut self, handle: u32, cx: &mut Context) {
        if let Some(Link::In(_, Sink::Publisher(publisher))) = self.links.get_mut(&handle) {
            publisher.abandon_upload(&mut cx.broker);
        }
    }

    fn begin_upload(&mut self, handle: u32, cx: &mut Context) -> Option<()> {
        let Link::In(inlet, Sink::Publisher(publisher)) = self.links.get_mut(&handle)? else { return None };
        // Earlier messages may be waiting for the channel, and parts would overtake them.
        let whole_bytes: usize = cx.whole_body_bytes.filter(|_| !cx.broker.is_opening(publisher.channel()))?;
        let upload = inlet.consider_upload(whole_bytes)?;
        let sections = Sections::parse(upload.skeleton()).ok()?;
        // With this type, the broker would keep the framing of a single data section.
        if to_short(sections.annotations.get("x-basic-type")).is_some_and(|it| it.as_bytes() == ENCODED_BODY.as_bytes())
        {
            return None;
        }
        let address: Address = match publisher.destination(&sections).ok()? {
            Destination::Known(address) => address,
            Destination::Named(name) => {
                self.start_job([Step::describe(&name)], Then::Resolve(handle, None, name), cx);
                return None;
            }
        };
        if publisher.needs_check(&address) {
            self.start_job([Step::require_target(&address)], Then::Upload(handle, address), cx);
            return None;
        }
        let head: Publish = to_publish_from(cx.origin, upload.skeleton(), &sections, &address).ok()?;
        publisher.begin_upload(Publish { body: upload.framing().clone().into(), ..head }, &mut cx.broker);
        inlet.continue_as(upload);
        Some(())
    }
}
