//! The gRPC service through which backups, other sets and the command line reach the API.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use http::{HeaderMap, HeaderValue};
use tonic::{Request, Response, Status};
use understudy_management::{Caller, Client, MAX_BODY_BYTES};
use understudy_proto::management_server::ManagementServer;
use understudy_proto::{self as wire, http_request};

use super::Management;

/// The size of a response piece, well below gRPC's default message limit of 4 MiB.
const PIECE_BYTES: usize = 1 << 20;

/// The limit on headers in a gRPC message. It is more than an HTTP listener accepts.
const MAX_HEADERS: usize = 256;

/// It is outside the API, because it needs the cluster's certificate and is too frequent for the audit log.
const OPERATOR_REPORT: &str = "/operator/report";

/// A request extension that marks every request that arrives on the group port.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ViaGroupPort;

impl Management {
    pub(crate) fn into_service(self: Arc<Self>) -> ManagementServer<Self> {
        ManagementServer::from_arc(self).max_decoding_message_size(MAX_BODY_BYTES + PIECE_BYTES)
    }
}

#[tonic::async_trait]
impl wire::management_server::Management for Management {
    type CallStream = BoxStream<'static, Result<wire::HttpResponse, Status>>;

    async fn call(&self, request: Request<wire::HttpRequest>) -> Result<Response<Self::CallStream>, Status> {
        let invalid = || Status::invalid_argument("the request has no caller, or an invalid method, target or header");
        let is_from_set = request.extensions().get::<ViaGroupPort>().is_some();
        let (caller, request) = from_wire(request.into_inner()).ok_or_else(invalid)?;
        if !self.core.is_serving() {
            return Err(Status::failed_precondition(format!("{} is not serving as the primary", self.config.name)));
        }
        if !is_from_set && matches!(caller, Caller::Administrator(_)) && request.uri() == OPERATOR_REPORT {
            let status: u32 = if self.api.note_operator_report(request.body()) { 204 } else { 400 };
            return Ok(Response::new(stream::iter([Ok(wire::HttpResponse { status, ..Default::default() })]).boxed()));
        }
        let response = match is_from_set {
            true => self.api.handle_for_set(caller, request).await,
            false => self.api.handle(caller, request).await,
        };
        let (head, body) = response.into_parts();
        let (status, headers) = (head.status.as_u16().into(), headers_to_wire(&head.headers));
        let split = |mut data: Bytes| {
            let next = move || (!data.is_empty()).then(|| data.split_to(data.len().min(PIECE_BYTES)));
            stream::iter(std::iter::from_fn(next))
                .map(|body| Ok(wire::HttpResponse { body, ..wire::HttpResponse::default() }))
        };
        let broken = |_| Status::unavailable("the primary changed during the response");
        let pieces = body.into_data_stream().map_err(broken).map_ok(split).try_flatten();
        let first = wire::HttpResponse { status, headers, body: Bytes::new() };
        Ok(Response::new(stream::iter([Ok(first)]).chain(pieces).boxed()))
    }

    async fn describe(&self, _: Request<wire::DescribeRequest>) -> Result<Response<wire::NodeReport>, Status> {
        let mut report: serde_json::Value = serde_json::json!(self.api.report());
        report["health"] = self.api.health();
        Ok(Response::new(wire::NodeReport { json: report.to_string() }))
    }
}

fn from_wire(sent: wire::HttpRequest) -> Option<(Caller, http::Request<Bytes>)> {
    let caller = match sent.caller? {
        http_request::Caller::Administrator(name) => Caller::Administrator(name),
        http_request::Caller::Client(wire::HttpClient { address, via, tls }) => {
            Caller::Client(Client { address: address.parse().ok()?, via: Some(via), tls })
        }
    };
    let mut request = http::Request::builder().method(sent.method.as_str()).uri(sent.target).body(sent.body).ok()?;
    *request.headers_mut() = headers_from_wire(sent.headers)?;
    Some((caller, request))
}

pub(super) fn headers_to_wire(headers: &HeaderMap) -> Vec<wire::HttpHeader> {
    let header = |(name, value): (&http::HeaderName, &HeaderValue)| wire::HttpHeader {
        name: name.to_string(),
        value: Bytes::copy_from_slice(value.as_bytes()),
    };
    headers.iter().map(header).collect()
}

pub(super) fn headers_from_wire(headers: Vec<wire::HttpHeader>) -> Option<HeaderMap> {
    let header =
        |sent: wire::HttpHeader| Some((sent.name.parse().ok()?, HeaderValue::from_maybe_shared(sent.value).ok()?));
    (headers.len() <= MAX_HEADERS).then(|| headers.into_iter().map(header).collect())?
}
