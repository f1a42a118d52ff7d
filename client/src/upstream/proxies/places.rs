//! Remembers for a short time which broker has a queue or an exchange, so that publishes and gets seldom wait for a route. The
//! answer can be behind deliveries that the client has not read, so a name that cannot be a proxy's needs none.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use understudy_protocol::Method;
use understudy_record::ShortStr;
use understudy_session::Request;

/// A tunnel accepts an outdated route for longer than this.
const LIFETIME: Duration = Duration::from_secs(1);

const MAX_PLACES: usize = 1024;

#[derive(Clone, PartialEq, Eq, Hash)]
enum Object {
    Queue(ShortStr),
    Exchange(ShortStr),
}

#[derive(Default)]
pub(super) struct Places {
    /// Every proxy's name starts with one of these, as of the last route.
    prefixes: Vec<ShortStr>,
    /// Each object's upstream, or `None` for the home, and when that was learnt.
    known: HashMap<Object, (Option<String>, Instant)>,
    /// The primary is not read, so known places do not expire. The broker that gets a request still checks it.
    is_unread: bool,
}

impl Places {
    pub(super) fn set_prefixes(&mut self, prefixes: Vec<ShortStr>) {
        self.prefixes = prefixes;
    }

    pub(super) fn set_unread(&mut self, is_unread: bool) {
        self.is_unread = is_unread;
    }

    /// `None` if the primary has to be asked.
    pub(super) fn find(&self, now: Instant, request: &Request) -> Option<Option<String>> {
        let object: Object = object(request)?;
        let (Object::Queue(name) | Object::Exchange(name)) = &object;
        let starts_with = |prefix: &[u8]| name.as_bytes().starts_with(prefix);
        if starts_with(b"amq.") || !self.prefixes.iter().any(|prefix| starts_with(prefix.as_bytes())) {
            return Some(None);
        }
        let (upstream, _) = self.known.get(&object).filter(|(_, at)| self.is_unread || now < *at + LIFETIME)?;
        // The route also checks a permission, and that for a get differs from that for a publish.
        (upstream.is_none() || matches!(request, Request::Publish(_))).then(|| upstream.clone())
    }

    pub(super) fn note(&mut self, now: Instant, request: &Request, upstream: Option<String>) {
        let is_deletion: bool = matches!(request, Request::Method(Method::QueueDelete(_) | Method::ExchangeDelete(_)));
        if is_deletion || self.known.len() >= MAX_PLACES {
            self.known.clear();
        }
        let object: Object = match object(request) {
            Some(_) if upstream.is_some() && !matches!(request, Request::Publish(_)) => return,
            Some(Object::Queue(name)) => Object::Queue(name.detached()),
            Some(Object::Exchange(name)) => Object::Exchange(name.detached()),
            None => return,
        };
        self.known.insert(object, (upstream, now));
    }
}

fn object(request: &Request) -> Option<Object> {
    match request {
        Request::Publish(it) if it.exchange.is_empty() => Some(Object::Queue(it.routing_key.clone())),
        Request::Publish(it) => Some(Object::Exchange(it.exchange.clone())),
        Request::Method(Method::BasicGet(get)) => Some(Object::Queue(get.queue.clone())),
        _ => None,
    }
}
