//! Routes an HTTP request to the primary. A read is retried if the primary changes. A change is retried only if it has
//! certainly not been applied.

use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::{Request, StatusCode};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Code;
use understudy_management::{ApiError, Caller, Client, Response};
use understudy_node::ClientRoute;
use understudy_proto as wire;
use understudy_proto::management_client::ManagementClient;
use understudy_record::ReplicaName;

use super::Management;
use super::service::{headers_from_wire, headers_to_wire};
use crate::amqp::{PRIMARY_TIMEOUT, RELAY_PAUSE};

pub(super) enum Failure {
    NotSent(String),
    /// The primary may have applied the request.
    Unanswered,
    Final(ApiError),
}

impl Management {
    pub(super) async fn route(&self, client: Client, request: Request<Bytes>) -> Result<Response, ApiError> {
        let (mut routes, deadline) = (self.core.shared().door.subscribe(), Instant::now() + PRIMARY_TIMEOUT);
        let is_read = request.method().is_safe();
        loop {
            let door = routes.borrow_and_update().clone();
            let outcome = match &door {
                ClientRoute::Closed => Err(Failure::NotSent(
                    self.core
                        .shared()
                        .status
                        .borrow()
                        .waits
                        .clone()
                        .unwrap_or_else(|| "none is elected or reachable".to_owned()),
                )),
                ClientRoute::Here => match self.api.handle(Caller::Client(client.clone()), request.clone()).await {
                    lost if is_read && lost.status() == StatusCode::SERVICE_UNAVAILABLE && *routes.borrow() != door => {
                        Err(Failure::Unanswered)
                    }
                    response => Ok(response),
                },
                ClientRoute::At { name, .. } | ClientRoute::Elsewhere(name) => {
                    self.forward(name, &client, &request, deadline).await
                }
            };
            let reason = match outcome {
                Ok(response) => return Ok(response),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Unanswered) if !is_read => return Err(ApiError::primary_changed()),
                Err(Failure::Unanswered) => "it did not answer".to_owned(),
                Err(Failure::NotSent(reason)) => reason,
            };
            if Instant::now() >= deadline {
                return Err(ApiError::unavailable(format!(
                    "no primary is available, and nothing was changed: {reason}"
                )));
            }
            _ = timeout(RELAY_PAUSE, routes.changed()).await;
        }
    }

    async fn forward(
        &self,
        to: &ReplicaName,
        client: &Client,
        request: &Request<Bytes>,
        deadline: Instant,
    ) -> Result<Response, Failure> {
        let address = self.config.address_of(to).unwrap_or_default();
        let channel = tokio::select! {
            connected = timeout_at(deadline, self.dialer.connect(to, &address)) => {
                connected.unwrap_or_else(|_| Err(format!("{to} does not respond"))).map_err(Failure::NotSent)?.channel
            }
            () = self.replaced(to) => return Err(Failure::NotSent(format!("{to} is no longer the primary"))),
        };
        let abandoned = async {
            self.replaced(to).await;
            // Wait, because a former primary still answers a switchover, and reports the outcome of other changes.
            if !request.method().is_safe() {
                tokio::time::sleep(self.config.backup_timeout).await;
            }
        };
        let sent = to_wire(&Caller::Client(client.clone()), self.config.name.as_str(), request);
        tokio::select! {
            answered = call(ManagementClient::new(channel), sent) => answered,
            () = abandoned => Err(Failure::Unanswered),
        }
    }

    /// Completes when another replica is known to be the primary.
    async fn replaced(&self, primary: &ReplicaName) {
        let is_another = |door: &ClientRoute| match door {
            ClientRoute::Here => true,
            ClientRoute::At { name, .. } | ClientRoute::Elsewhere(name) => name != primary,
            ClientRoute::Closed => false,
        };
        _ = self.core.shared().door.subscribe().wait_for(is_another).await;
    }
}

/// `name` is this broker's name. It becomes the client's entry point, unless another broker forwarded the request.
pub(super) fn to_wire(caller: &Caller, name: &str, request: &Request<Bytes>) -> wire::HttpRequest {
    let caller = match caller {
        Caller::Administrator(name) => wire::http_request::Caller::Administrator(name.clone()),
        Caller::Client(Client { address, via, tls }) => wire::http_request::Caller::Client(wire::HttpClient {
            address: address.to_string(),
            via: via.as_deref().unwrap_or(name).to_owned(),
            tls: *tls,
        }),
    };
    wire::HttpRequest {
        method: request.method().to_string(),
        target: request.uri().path_and_query().map(ToString::to_string).unwrap_or_default(),
        headers: headers_to_wire(request.headers()),
        body: request.body().clone(),
        caller: Some(caller),
    }
}

pub(super) async fn call(
    mut primary: ManagementClient<tonic::transport::Channel>,
    request: wire::HttpRequest,
) -> Result<Response, Failure> {
    let failure = |status: tonic::Status| match status.code() {
        Code::FailedPrecondition => Failure::NotSent(status.message().to_owned()),
        Code::InvalidArgument => Failure::Final(ApiError::bad_request(status.message())),
        _ => Failure::Unanswered,
    };
    let mut pieces = primary.call(request).await.map_err(failure)?.into_inner();
    let first = pieces.message().await.ok().flatten().ok_or(Failure::Unanswered)?;
    let status = u16::try_from(first.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    let body = futures::stream::iter([Ok(first.body)]).chain(pieces.map_ok(|piece| piece.body));
    let mut response = Response::new(Body::from_stream(body));
    *response.status_mut() = status.ok_or(Failure::Unanswered)?;
    *response.headers_mut() = headers_from_wire(first.headers).ok_or(Failure::Unanswered)?;
    Ok(response)
}
