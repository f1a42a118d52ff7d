//! Sends one request of the management API through gRPC `Management.Call`. It does not retry.

use bytes::Bytes;
use http::{Method, StatusCode};
use serde_json::Value;
use tonic::Status;
use tonic::transport::Channel;
use understudy_proto::http_request::Caller;
use understudy_proto::management_client::ManagementClient;
use understudy_proto::{HttpHeader, HttpRequest};

/// Ten times the size of a million bindings.
const MAX_RESPONSE_BYTES: usize = 1 << 30;

pub(crate) struct Request {
    pub(crate) method: Method,
    /// The percent-encoded path and query.
    pub(crate) path: String,
    pub(crate) body: Option<Value>,
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) body: Vec<u8>,
    /// The parts of the request that had no effect.
    pub(crate) warnings: Vec<String>,
}

impl Response {
    /// The broker's explanation of a refusal.
    pub(crate) fn reason(&self) -> String {
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        body["reason"].as_str().map_or_else(|| format!("the broker answered {}", self.status), str::to_owned)
    }
}

pub(crate) async fn call(channel: Channel, request: &Request) -> Result<Response, Status> {
    let content_type = HttpHeader { name: "content-type".into(), value: Bytes::from_static(b"application/json") };
    let request = HttpRequest {
        method: request.method.to_string(),
        target: request.path.clone(),
        headers: request.body.is_some().then_some(content_type).into_iter().collect(),
        body: request.body.as_ref().map(|body| body.to_string().into()).unwrap_or_default(),
        caller: Some(Caller::Administrator(super::administrator())),
    };
    let mut client = ManagementClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
    let mut parts = client.call(request).await?.into_inner();
    let first = parts.message().await?.ok_or_else(|| Status::unavailable("the broker sent no response"))?;
    let status = u16::try_from(first.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    let status = status.ok_or_else(|| Status::internal("the broker sent an invalid HTTP status"))?;
    let mut body = first.body.to_vec();
    while let Some(part) = parts.message().await? {
        if body.len() + part.body.len() > MAX_RESPONSE_BYTES {
            return Err(Status::out_of_range("the response is larger than 1 GiB; request less"));
        }
        body.extend_from_slice(&part.body);
    }
    let warnings = first.headers.iter().filter(|header| header.name == "x-understudy-warning");
    let warnings: Vec<String> = warnings.map(|header| String::from_utf8_lossy(&header.value).into_owned()).collect();
    Ok(Response { status, body, warnings })
}
