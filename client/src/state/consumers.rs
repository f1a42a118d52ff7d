//! A channel's consumers and the deliveries that wait for them.
//!
//! The driver never waits for a consumer, so an idle one cannot delay replies. Instead, every consumer has a prefetch
//! limit and acknowledges, and the broker stops sending when its buffer is full.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Poll, Waker};

use understudy_protocol::{Delivery, Method, basic};
use understudy_record::ShortStr;

use super::channel::{Answer, ChannelState, Mode, auto_ack_in_transaction};
use super::outbox::Outbox;
use super::settlements::{Source, Ticket};
use crate::error::{Error, Result, short};

/// Enough to keep a fast consumer busy over a local network.
const DEFAULT_PREFETCH: u16 = 256;

/// No prefetch limit applies to direct replies, so the library has its own. An application reaches it only by sending
/// requests without reading the replies.
const MAX_UNREAD_REPLIES: usize = 65_536;

/// The next delivery of a consumer, or the reason why there will be none.
pub(crate) type Next = Result<(Ticket, Delivery)>;

#[derive(Debug, Default)]
pub(super) struct Consumers {
    by_tag: BTreeMap<ShortStr, Subscriber>,
    /// The limit that the broker applies to the next consumer, if one has been sent.
    prefetch: Option<u16>,
    last_number: u64,
}

#[derive(Debug)]
struct Subscriber {
    /// Unique within the channel, while a tag may be reused.
    number: u64,
    request: basic::Consume,
    prefetch: Option<u16>,
    auto_ack: bool,
    is_started: bool,
    /// The reason why the handle gets no further deliveries.
    end: Option<Error>,
    /// Whether the broker knows the consumer, or will.
    is_registered: bool,
    is_cancelling: bool,
    has_handle: bool,
    unread: VecDeque<Delivery>,
    waker: Option<Waker>,
}

impl ChannelState {
    pub(crate) fn set_prefetch(&mut self, count: u16, out: &mut Outbox) -> Answer {
        self.consumers.prefetch = Some(count);
        self.call(qos(count), out)
    }

    /// Starts a consumer, and returns its tag. The caller must release it in the end.
    pub(crate) fn consume(
        &mut self,
        mut request: basic::Consume,
        auto_ack: bool,
        out: &mut Outbox,
    ) -> Result<(ShortStr, Answer)> {
        if auto_ack && matches!(self.mode, Mode::Transactional(_)) {
            return Err(auto_ack_in_transaction());
        }
        self.consumers.last_number += 1;
        let number = self.consumers.last_number;
        if request.consumer_tag.is_empty() {
            request.consumer_tag = short("consumer tag", &format!("understudy-client-{}.{number}", self.id))?;
        }
        let tag = request.consumer_tag.clone();
        if self.consumers.by_tag.contains_key(&tag) {
            return Err(Error::invalid(format!("the consumer tag {tag:?} is in use on this channel")));
        }
        if self.consumers.prefetch.is_none() {
            drop(self.set_prefetch(DEFAULT_PREFETCH, out));
        }
        let answer = self.call(request.clone(), out);
        let subscriber = Subscriber {
            number,
            request,
            prefetch: self.consumers.prefetch,
            auto_ack,
            is_started: false,
            end: None,
            is_registered: true,
            is_cancelling: false,
            has_handle: true,
            unread: VecDeque::new(),
            waker: None,
        };
        self.consumers.by_tag.insert(tag.clone(), subscriber);
        Ok((tag, answer))
    }

    pub(crate) fn poll_delivery(&mut self, tag: &ShortStr, waker: &Waker, out: &mut Outbox) -> Poll<Next> {
        let subscriber = self.consumers.by_tag.get_mut(tag).expect("a consumer is kept until its handle is dropped");
        let Some(delivery) = subscriber.unread.pop_front() else {
            subscriber.waker = Some(waker.clone());
            return subscriber.end.clone().map_or(Poll::Pending, |error| Poll::Ready(Err(error)));
        };
        let ticket = self.unsettled.ticket(delivery.delivery_tag);
        if subscriber.auto_ack {
            self.acknowledge(delivery.delivery_tag, out);
        } else if !subscriber.request.no_ack {
            self.unsettled.add(delivery.delivery_tag, Source::Consumer(subscriber.number));
        }
        Poll::Ready(Ok((ticket, delivery)))
    }

    /// The handle is gone. Cancels the consumer, and requeues its unread deliveries.
    pub(crate) fn release_consumer(&mut self, tag: &ShortStr, out: &mut Outbox) -> Option<Answer> {
        let subscriber = self.consumers.by_tag.get_mut(tag)?;
        subscriber.has_handle = false;
        let needs_ack = !subscriber.request.no_ack;
        let unread = std::mem::take(&mut subscriber.unread);
        let answer = self.cancel(tag, out);
        self.requeue(unread.iter().filter(|_| needs_ack).map(|delivery| delivery.delivery_tag).collect(), out);
        self.consumers.remove_if_finished(tag);
        answer
    }

    pub(super) fn consumed_queues(&self) -> impl Iterator<Item = &ShortStr> {
        self.consumers.by_tag.values().filter(|it| it.is_registered).map(|it| &it.request.queue)
    }

    pub(super) fn handle_consume_ok(&mut self, tag: &ShortStr) {
        if let Some(subscriber) = self.consumers.by_tag.get_mut(tag) {
            subscriber.is_started = true;
        }
    }

    pub(super) fn handle_delivery(&mut self, delivery: Delivery, out: &mut Outbox) {
        let Some(subscriber) = self.consumers.by_tag.get_mut(&delivery.consumer_tag) else { return };
        let no_ack = subscriber.request.no_ack;
        if !subscriber.has_handle || subscriber.end.is_some() {
            if !no_ack {
                self.requeue(vec![delivery.delivery_tag], out);
            }
        } else if no_ack && subscriber.unread.len() >= MAX_UNREAD_REPLIES {
            subscriber.finish(&Error::TooManyReplies);
            self.cancel(&delivery.consumer_tag, out);
        } else {
            subscriber.unread.push_back(delivery);
            subscriber.wake();
        }
    }

    /// The broker has cancelled a consumer. Returns its queue.
    pub(super) fn handle_cancel(&mut self, tag: &ShortStr) -> Option<ShortStr> {
        let subscriber = self.consumers.by_tag.get_mut(tag)?;
        subscriber.finish(&Error::ConsumerCancelled);
        subscriber.unregister()
    }

    /// Returns the consumer's queue.
    pub(super) fn handle_cancel_ok(&mut self, tag: &ShortStr) -> Option<ShortStr> {
        let subscriber = self.consumers.by_tag.get_mut(tag)?;
        subscriber.is_cancelling = false;
        let queue = subscriber.unregister();
        self.consumers.remove_if_finished(tag);
        queue
    }

    fn cancel(&mut self, tag: &ShortStr, out: &mut Outbox) -> Option<Answer> {
        self.check_open().ok()?;
        let subscriber = self.consumers.by_tag.get_mut(tag).filter(|it| it.is_registered && !it.is_cancelling)?;
        subscriber.is_cancelling = true;
        Some(self.call(basic::Cancel { consumer_tag: tag.clone(), no_wait: false }, out))
    }
}

impl Consumers {
    pub(super) fn has_auto_ack(&self) -> bool {
        self.by_tag.values().any(|subscriber| subscriber.auto_ack && subscriber.has_handle)
    }

    /// The channel has ended. Returns the queues that were consumed.
    pub(super) fn end_all(&mut self, error: &Error) -> Vec<ShortStr> {
        self.by_tag.values_mut().for_each(|subscriber| subscriber.finish(error));
        self.reset(error)
    }

    /// The session has ended, and the broker has requeued the unread deliveries. Consumers that had not started end
    /// with `unanswered`. Returns the queues of the consumers that do not continue.
    pub(super) fn reset(&mut self, unanswered: &Error) -> Vec<ShortStr> {
        let mut queues = Vec::new();
        for subscriber in self.by_tag.values_mut() {
            if !subscriber.request.no_ack {
                subscriber.unread.clear();
            }
            if !subscriber.is_started || subscriber.is_cancelling || subscriber.end.is_some() {
                subscriber.finish(unanswered);
                let is_started = subscriber.is_started;
                queues.extend(subscriber.unregister().filter(|_| is_started));
            }
            subscriber.is_cancelling = false;
        }
        self.by_tag.retain(|_, subscriber| subscriber.has_handle);
        queues
    }

    /// The methods that restore each consumer with its own prefetch limit, and then the channel's current limit.
    pub(super) fn setup(&self) -> Vec<Method> {
        let mut subscribers: Vec<_> = self.by_tag.values().filter(|it| it.is_registered).collect();
        subscribers.sort_by_key(|subscriber| subscriber.number);
        let (mut methods, mut sent) = (Vec::new(), None);
        let consumers = subscribers.into_iter().map(|it| (it.prefetch, Some(it.request.clone())));
        for (prefetch, request) in consumers.chain([(self.prefetch, None)]) {
            if std::mem::replace(&mut sent, prefetch) != prefetch {
                methods.extend(prefetch.map(qos));
            }
            methods.extend(request.map(Method::from));
        }
        methods
    }

    fn remove_if_finished(&mut self, tag: &ShortStr) {
        if self.by_tag.get(tag).is_some_and(|it| !it.has_handle && !it.is_cancelling) {
            self.by_tag.remove(tag);
        }
    }
}

impl Subscriber {
    fn finish(&mut self, error: &Error) {
        self.end.get_or_insert_with(|| error.clone());
        self.wake();
    }

    /// Returns the queue, the first time.
    fn unregister(&mut self) -> Option<ShortStr> {
        std::mem::take(&mut self.is_registered).then(|| self.request.queue.clone())
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

fn qos(prefetch_count: u16) -> Method {
    basic::Qos { prefetch_count, ..Default::default() }.into()
}
