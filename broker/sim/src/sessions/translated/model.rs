//! What an AMQP 1.0 application knows of its queue, and what each of its receivers may and must get.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Model {
    messages: Vec<Message>,
    receivers: BTreeMap<u32, Receiver>,
}

struct Message {
    bare: Vec<u8>,
    kind: u32,
    priority: u8,
    is_accepted: bool,
    is_ready: bool,
    was_delivered: bool,
    /// The annotation of its last `modified` outcome.
    note: Option<String>,
}

#[derive(Default)]
struct Receiver {
    /// The kind that its selector matches.
    kind: Option<u32>,
    is_browser: bool,
    /// By priority, the last message that it has browsed or was the first to get.
    last: BTreeMap<u8, usize>,
    /// Its drain must not end with credit left while any of these is ready.
    owed: BTreeSet<usize>,
}

impl Model {
    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) fn unanswered(&self) -> usize {
        self.messages.iter().filter(|message| !message.is_accepted).count()
    }

    pub(super) fn note_sent(&mut self, bare: Vec<u8>, kind: u32, priority: u8) {
        self.messages.push(Message {
            bare,
            kind,
            priority,
            is_accepted: false,
            is_ready: true,
            was_delivered: false,
            note: None,
        });
    }

    pub(super) fn note_accepted(&mut self, number: usize) -> Result<(), String> {
        let message = self.messages.get_mut(number).filter(|message| !message.is_accepted);
        message.ok_or_else(|| format!("message {number} has a second outcome"))?.is_accepted = true;
        Ok(())
    }

    pub(super) fn note_returned(&mut self, number: usize, note: Option<String>) {
        let message: &mut Message = &mut self.messages[number];
        (message.is_ready, message.note) = (true, note.or(message.note.take()));
    }

    pub(super) fn add_receiver(&mut self, handle: u32, kind: Option<u32>, is_browser: bool) {
        self.receivers.insert(handle, Receiver { kind, is_browser, owed: self.ready(kind), ..Receiver::default() });
    }

    /// A browser is owed only the messages that were ready at its attach.
    pub(super) fn begin_drain(&mut self, handle: u32) {
        let owed = self.ready(self.receivers[&handle].kind);
        if let Some(receiver) = self.receivers.get_mut(&handle).filter(|receiver| !receiver.is_browser) {
            receiver.owed = owed;
        }
    }

    pub(super) fn check_exhausted(&self, handle: u32) -> Result<(), String> {
        let left = self.receivers[&handle].owed.first();
        left.map_or(Ok(()), |number| Err(format!("the drain of link {handle} has ended without message {number}")))
    }

    /// Returns the message's number.
    pub(super) fn note_delivered(&mut self, handle: u32, encoded: &[u8]) -> Result<usize, String> {
        let number = self.messages.iter().rposition(|message| encoded.ends_with(&message.bare));
        let number = number.ok_or("a bare message has not arrived as it was sent")?;
        let (message, receiver) = (&mut self.messages[number], self.receivers.entry(handle).or_default());
        let is_ordered = receiver.is_browser || !message.was_delivered;
        let lacks = |note: &String| !encoded.windows(note.len()).any(|it| it == note.as_bytes());
        let problem = match receiver.kind {
            Some(kind) if kind != message.kind => Some("against its selector"),
            _ if !message.is_ready => Some("although it has been taken"),
            _ if !receiver.is_browser && message.note.as_ref().is_some_and(lacks) => Some("without its annotation"),
            _ if is_ordered && receiver.last.insert(message.priority, number) >= Some(number) => {
                Some("twice or out of order")
            }
            _ => None,
        };
        receiver.owed.remove(&number);
        if !receiver.is_browser {
            (message.is_ready, message.was_delivered) = (false, true);
            self.receivers.values_mut().for_each(|receiver| _ = receiver.owed.remove(&number));
        }
        problem.map_or(Ok(number), |problem| Err(format!("link {handle} has got message {number} {problem}")))
    }

    fn ready(&self, kind: Option<u32>) -> BTreeSet<usize> {
        let is_wanted = |it: &Message| it.is_accepted && it.is_ready && kind.is_none_or(|kind| kind == it.kind);
        (0..self.len()).filter(|number| is_wanted(&self.messages[*number])).collect()
    }
}
