//! The primary's part when a session uses proxies. The gateway or library asks where each request belongs, and sends those for
//! an upstream through a tunnel. The tunnel checks them again, because any client can open one.

use std::sync::Arc;

use sha2::{Digest, Sha256};
use understudy_core::ConnectionInfo;
use understudy_link::proxy::{BrokerId, Request};
use understudy_protocol::extension::Answer;
use understudy_protocol::{Method, Properties, Publish, basic, session};
use understudy_record::Body;

use super::routes::{Place, Refusal, Route, Routes, precondition};
use crate::amqp::Amqp;

/// Answers one session's questions.
pub(in crate::amqp) struct SessionRoutes {
    routes: Routes,
}

impl SessionRoutes {
    pub(in crate::amqp) fn new(amqp: Arc<Amqp>, client: ConnectionInfo) -> Self {
        Self { routes: Routes::new(amqp, client) }
    }

    /// `None` if the session has to ask the next primary.
    pub(in crate::amqp) async fn answer(&mut self, method: Method) -> Option<Answer> {
        match self.route(method).await {
            Ok(answer) => Some(answer),
            Err(refusal) if refusal.is_primary_changed() => None,
            Err(Refusal { code, text }) => Some(Answer::Refused { code, text }),
        }
    }

    async fn route(&mut self, method: Method) -> Result<Answer, Refusal> {
        let request: Request = match method.clone() {
            Method::BasicPublish(basic::Publish { exchange, routing_key, mandatory, immediate }) => {
                let (properties, body) = (Properties::EMPTY, Body::default());
                Request::Publish(Publish { exchange, routing_key, mandatory, immediate, properties, body })
            }
            method => Request::Method(method),
        };
        let Route { steps: all, main } = self.routes.route(request).await?;
        let (mut steps, mut own_main) = (Vec::new(), 0);
        for (at, (place, request)) in all.into_iter().enumerate() {
            let step: Method = if let Request::Method(step) = request { step } else { method.clone() };
            match place {
                // These concern a bridge's queue at the upstream, which a tunnel must not reach.
                Some(place) if at != main => self.routes.ask(&place, step).await?,
                place => {
                    own_main = if at == main { steps.len() } else { own_main };
                    steps.push((place.map(|it| it.name), step));
                }
            }
        }
        Ok(Answer::Route { steps, main: own_main, prefixes: self.routes.prefixes().await? })
    }
}

/// Keeps a tunnel's client to what it could do with the proxies of one upstream on a direct connection.
pub(super) struct Tunnel {
    name: String,
    user: String,
}

impl Tunnel {
    pub(super) const UPSTREAM: BrokerId = BrokerId::at(1);

    pub(super) fn new(name: &str, client: &ConnectionInfo) -> Self {
        Self { name: name.to_owned(), user: client.user.clone() }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the request as the upstream is to get it.
    pub(super) async fn admit(&self, routes: &mut Routes, request: Request) -> Result<Request, Refusal> {
        let method: Method = match request {
            Request::Method(method) => method,
            publish @ Request::Publish(_) => {
                let step: Option<(Option<Place>, Request)> = routes.route(publish).await?.steps.pop();
                return step.filter(|(place, _)| self.is_own(place)).map(|(_, it)| it).ok_or_else(misrouted);
            }
        };
        let places: Vec<Option<Place>> = match &method {
            Method::SessionAttach(it) if !it.resume && routes.prefixes().await?.is_empty() => return Err(misrouted()),
            // The upstream knows all clients as one user, so this keeps them from each other's sessions, and from links'.
            Method::SessionAttach(attach) => {
                let digest = Sha256::new().chain_update(Sha256::digest(&self.user)).chain_update(&attach.secret);
                let secret = digest.finalize().to_vec().into();
                return Ok(Request::Method(session::Attach { secret, ..attach.clone() }.into()));
            }
            Method::BasicAck(_)
            | Method::BasicNack(_)
            | Method::BasicReject(_)
            | Method::BasicQos(_)
            | Method::BasicCancel(_)
            | Method::ConfirmSelect(_)
            | Method::SessionStart(_)
            | Method::SessionReceived(_)
            | Method::SessionRestoreChannel(_)
            | Method::SessionClaim(_)
            | Method::SessionTaken(_)
            | Method::SessionRequeue(_) => return Ok(Request::Method(method)),
            // After `session.start`, its arguments could carry an extension, which always has a kind.
            Method::SessionRestoreConsumer(it) if !it.arguments.contains("kind") => {
                routes.places(&basic::Consume { queue: it.queue.clone(), ..Default::default() }.into()).await?
            }
            method => routes.places(method).await?,
        };
        match places.first().and_then(Option::as_ref).filter(|_| places.iter().all(|place| self.is_own(place))) {
            Some(place) => routes.confine(place, method).await.map(Request::Method),
            None => Err(misrouted()),
        }
    }

    fn is_own(&self, place: &Option<Place>) -> bool {
        place.as_ref().is_some_and(|place| place.name == self.name)
    }
}

fn misrouted() -> Refusal {
    precondition("the request does not name a proxy of this upstream; a policy or a local object may have replaced it")
}
