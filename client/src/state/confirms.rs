//! The publishes of one channel that wait for a confirm.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::oneshot;
use understudy_protocol::{DeliveryTag, Publish, ReplyCode, Return};

use crate::confirm::Confirmation;
use crate::error::{Error, Result};
use crate::message::Returned;

#[derive(Debug, Default)]
pub(super) struct Confirms {
    last: DeliveryTag,
    waiting: BTreeMap<DeliveryTag, Waiting>,
    /// The mandatory and immediate publishes that may still be returned.
    returnable: BTreeMap<DeliveryTag, Publish>,
}

#[derive(Debug)]
struct Waiting {
    sender: oneshot::Sender<Result<Confirmation>>,
    returned: Option<Arc<Returned>>,
}

impl Confirms {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn add(&mut self, publish: &Publish) -> oneshot::Receiver<Result<Confirmation>> {
        let (sender, receiver) = oneshot::channel();
        self.last.0 += 1;
        self.waiting.insert(self.last, Waiting { sender, returned: None });
        if publish.mandatory || publish.immediate {
            self.returnable.insert(self.last, publish.clone());
        }
        receiver
    }

    /// Attaches a return to its publish, whose confirm follows. Gives it back if there is no such publish.
    ///
    /// `basic.return` carries no publish number, so the content decides. Among equal messages the oldest is chosen.
    pub(super) fn handle_return(&mut self, returned: &Return) -> Option<Arc<Returned>> {
        let is_equal = |publish: &Publish| {
            (&publish.exchange, &publish.routing_key, &publish.properties, &publish.body)
                == (&returned.exchange, &returned.routing_key, &returned.properties, &returned.body)
        };
        let lacked_consumers = returned.code == ReplyCode::NoConsumers.number();
        let has_flag = |publish: &Publish| if lacked_consumers { publish.immediate } else { publish.mandatory };
        let tag = self.returnable.iter().find(|(_, it)| has_flag(it) && is_equal(it)).map(|(tag, _)| *tag);
        let message = Arc::new(Returned::new(returned));
        let Some((tag, waiting)) = tag.and_then(|tag| Some((tag, self.waiting.get_mut(&tag)?))) else {
            return Some(message);
        };
        waiting.returned = Some(message);
        self.returnable.remove(&tag);
        None
    }

    /// Resolves the confirmed publishes. Returns the returned messages whose future was dropped.
    pub(super) fn handle_confirm(&mut self, tag: DeliveryTag, multiple: bool, is_ack: bool) -> Vec<Arc<Returned>> {
        let first = if multiple { DeliveryTag(0) } else { tag };
        let mut unobserved = Vec::new();
        for (tag, waiting) in self.waiting.extract_if(first..=tag, |_, _| true) {
            self.returnable.remove(&tag);
            let confirmation = match waiting.returned {
                Some(message) => Confirmation::Returned(message),
                None if is_ack => Confirmation::Ack,
                None => Confirmation::Nack,
            };
            if let Err(Ok(Confirmation::Returned(message))) = waiting.sender.send(Ok(confirmation)) {
                unobserved.push(message);
            }
        }
        unobserved
    }

    /// Fails every waiting publish, and restarts the numbering.
    pub(super) fn fail(&mut self, error: &Error) {
        for waiting in std::mem::take(self).waiting.into_values() {
            let _ = waiting.sender.send(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;

    fn publish(colour: &str) -> Publish {
        Message::new("same").mandatory().header("colour", colour).into_publish("by-header", "").unwrap()
    }

    fn returned(publish: Publish) -> Return {
        let Publish { exchange, routing_key, properties, body, .. } = publish;
        Return { code: 312, text: "NO_ROUTE".try_into().unwrap(), exchange, routing_key, properties, body }
    }

    #[test]
    fn a_return_belongs_to_the_publish_with_the_same_headers() {
        let mut confirms = Confirms::default();
        let [mut red, mut blue, mut late] = ["red", "blue", "blue"].map(|colour| confirms.add(&publish(colour)));
        assert_eq!(confirms.handle_return(&returned(publish("blue"))), None);
        assert_eq!(confirms.handle_confirm(DeliveryTag(2), true, true), []);
        assert_eq!(red.try_recv().unwrap(), Ok(Confirmation::Ack));
        assert!(matches!(blue.try_recv().unwrap(), Ok(Confirmation::Returned(_))));
        assert!(late.try_recv().is_err());
    }

    #[test]
    fn a_return_without_a_future_is_given_back() {
        let mut confirms = Confirms::default();
        drop(confirms.add(&publish("red")));
        assert_eq!(confirms.handle_return(&returned(publish("red"))), None);
        assert_eq!(confirms.handle_confirm(DeliveryTag(1), false, true).len(), 1);
    }
}
