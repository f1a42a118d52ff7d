//! The HTTP and HTTPS listeners, and the limits on the resources that a client can use before it has logged in.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, HttpBody};
use bytes::Bytes;
use futures::StreamExt;
use http::request::Parts;
use http::{Request, StatusCode, Uri};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::time::timeout;
use understudy_management::{ApiError, Client, MAX_BODY_BYTES, Response};
use understudy_net::listen::canonical;
use understudy_net::tls::Acceptor;

use super::Management;
use super::places::{Busy, Place, Places};
use crate::amqp::ACCEPT_PAUSE;

/// The limit per listener. A further client displaces an idle connection, or waits if there is none.
const MAX_CONNECTIONS: usize = 512;

/// The size limit for the request line and the headers.
const MAX_HEAD_BYTES: usize = 32 << 10;

/// The timeout for a request's head, and separately for its body. It also closes idle connections.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// After this long, a connection is closed once its response is sent. After twice as long it is closed regardless, so
/// that a client that does not read cannot hold resources indefinitely.
const LIFETIME: Duration = Duration::from_secs(300);

/// A larger body is read only after its sender has logged in, and counts against that user's share of memory.
const SMALL_BODY_BYTES: usize = 32 << 10;

impl Management {
    pub(crate) async fn listen(self: Arc<Self>, listener: TcpListener, tls: Option<Acceptor>) {
        let (places, tls) = (Places::new(MAX_CONNECTIONS), tls.map(Arc::new));
        loop {
            let (stream, address) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!("cannot accept a management connection: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            _ = stream.set_nodelay(true);
            let Some(place) = places.take().await else { return };
            let (management, tls, own) = (self.clone(), tls.clone(), place.clone());
            let serve = async move {
                let client = Client { address: canonical(address), via: None, tls: tls.is_some() };
                match tls {
                    None => management.serve(stream, client, own).await,
                    Some(tls) => match tls.accept(stream).await {
                        Ok((stream, _)) => management.serve(stream, client, own).await,
                        Err(reason) => {
                            tracing::debug!(%client, "TLS handshake on the management port failed: {reason}")
                        }
                    },
                }
            };
            tokio::spawn(async move {
                tokio::select! {
                    () = serve => {}
                    () = place.displaced() => {}
                }
            });
        }
    }

    async fn serve(self: Arc<Self>, stream: impl AsyncRead + AsyncWrite + Unpin, client: Client, place: Arc<Place>) {
        let stream = place.watch(stream);
        let service = service_fn(move |request: Request<Incoming>| {
            let (management, client, place) = (self.clone(), client.clone(), place.clone());
            let challenges = !request.headers().contains_key("x-requested-with");
            async move {
                let mut busy = None;
                let answer = management.answer(client, request, || _ = busy.get_or_insert_with(|| place.busy())).await;
                let response = answer.unwrap_or_else(|error| error.into_challenge(challenges));
                // The body holds the guard until it is sent. Errors need no login, so they do not keep the slot busy.
                let busy = busy.filter(|_| response.status().is_success()).map(Busy::until_flushed);
                let keep_busy = move |error| (&busy, error).1;
                Ok::<_, Infallible>(response.map(|body| body.map_err(keep_busy)))
            }
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT).max_buf_size(MAX_HEAD_BYTES);
        let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
        if tokio::time::timeout(LIFETIME, connection.as_mut()).await.is_err() {
            connection.as_mut().graceful_shutdown();
            _ = tokio::time::timeout(LIFETIME, connection).await;
        }
    }

    /// Calls `begin` once the request can no longer be stalled by a client that has not logged in.
    async fn answer(
        &self,
        client: Client,
        request: Request<Incoming>,
        begin: impl FnOnce(),
    ) -> Result<Response, ApiError> {
        if !request.uri().path().starts_with("/api/") {
            return request
                .method()
                .is_safe()
                .then(|| self.console_file(request.uri().path()))
                .flatten()
                .ok_or_else(ApiError::not_found);
        }
        let (head, body) = request.into_parts();
        let body = self.read_body(&client, &head, body, begin).await?;
        self.route(client, Request::from_parts(head, body)).await
    }

    async fn read_body(
        &self,
        client: &Client,
        head: &Parts,
        body: Incoming,
        begin: impl FnOnce(),
    ) -> Result<Bytes, ApiError> {
        let announced = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
        let (mut pieces, mut whole) = (Body::new(body).into_data_stream(), Vec::new());
        let is_whole = read_up_to(&mut pieces, &mut whole, SMALL_BODY_BYTES).await?;
        begin();
        if is_whole {
            return Ok(whole.into());
        }
        let (user, bytes) = (self.identify(client, head).await?, announced.unwrap_or(usize::MAX).min(MAX_BODY_BYTES));
        let busy =
            |_| ApiError::unavailable("other large requests are in progress, and nothing was changed; try again later");
        let reservation = timeout(READ_TIMEOUT, self.api.reserve_upload(&user, bytes)).await.map_err(busy)??;
        whole.reserve_exact(bytes.saturating_sub(whole.len()));
        if read_up_to(&mut pieces, &mut whole, MAX_BODY_BYTES).await? {
            return Ok(reservation.attach(whole));
        }
        let reason = format!("the body is larger than {MAX_BODY_BYTES} bytes; use AMQP or the command line");
        Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "payload_too_large", reason))
    }

    /// Authenticates the request on the primary, and returns the user's name.
    async fn identify(&self, client: &Client, head: &Parts) -> Result<String, ApiError> {
        let mut request = Request::new(Bytes::new());
        (*request.uri_mut(), *request.headers_mut()) = (Uri::from_static("/api/whoami"), head.headers.clone());
        let (head, body) = self.route(client.clone(), request).await?.into_parts();
        let body = axum::body::to_bytes(body, SMALL_BODY_BYTES).await.unwrap_or_default();
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        let reason = answer["reason"].as_str().unwrap_or("the login could not be checked");
        match (answer["name"].as_str(), head.status) {
            (Some(name), _) => Ok(name.to_owned()),
            (_, status) if status.is_client_error() => Err(ApiError::new(status, "not_authorised", reason)),
            _ => Err(ApiError::unavailable(reason)),
        }
    }
}

/// Appends the body to `whole`. Returns whether it ended within the limit.
async fn read_up_to(pieces: &mut BodyDataStream, whole: &mut Vec<u8>, limit: usize) -> Result<bool, ApiError> {
    let read = async {
        while let Some(piece) = pieces.next().await {
            whole.extend_from_slice(
                &piece.map_err(|error| ApiError::bad_request(format!("cannot read the body: {error}")))?,
            );
            if whole.len() > limit {
                return Ok(false);
            }
        }
        Ok(true)
    };
    let reason = format!("the body did not arrive within {} s", READ_TIMEOUT.as_secs());
    timeout(READ_TIMEOUT, read).await.map_err(|_| ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout", reason))?
}
