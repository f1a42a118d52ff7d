//! A request as its handler sees it: the user, the decoded path and query, and the body.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use serde_json::{Map, Value};
use understudy_definitions::{Entry, to_arguments};
use understudy_record::ShortStr;

use crate::access::User;
use crate::api::Api;
use crate::direct::Direct;
use crate::error::{ApiError, Result};
use crate::primary::Primary;

/// The largest table of arguments or properties: what fits into an AMQP frame of the default size.
pub(crate) const MAX_TABLE_BYTES: usize = 120 << 10;

/// Parsed JSON can take ninety times its size in memory. Only payloads and definitions may be larger.
const MAX_OBJECT_BYTES: usize = 256 << 10;

/// The decoded values of a path's placeholders.
pub(crate) type Parameters = BTreeMap<String, Bytes>;

pub(crate) struct Call {
    api: Arc<Api>,
    user: User,
    via: Option<String>,
    parameters: Parameters,
    query: BTreeMap<String, String>,
    request: Request<Bytes>,
}

impl Call {
    pub(crate) fn new(
        api: Arc<Api>,
        user: User,
        via: Option<String>,
        parameters: Parameters,
        request: Request<Bytes>,
    ) -> Self {
        let query = form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes()).into_owned().collect();
        Self { api, user, via, parameters, query, request }
    }

    pub(crate) fn api(&self) -> &Arc<Api> {
        &self.api
    }

    pub(crate) fn primary(&self) -> &Primary {
        self.api.primary()
    }

    pub(crate) fn user(&self) -> &User {
        &self.user
    }

    /// The name of the broker that the client is connected to.
    pub(crate) fn entry_node(&self) -> String {
        self.via.clone().unwrap_or_else(|| self.primary().name())
    }

    /// Connects as the user to the virtual host in the path.
    pub(crate) async fn connect(&self) -> Result<Direct> {
        self.primary().connect(self.user.connection_info(self.name("vhost")?)).await
    }

    // ---- the path

    /// A name, if the route has that placeholder. The router has checked the length of `vhost`.
    pub(crate) fn optional(&self, placeholder: &str) -> Option<ShortStr> {
        ShortStr::new(self.parameters.get(placeholder)?.clone())
    }

    pub(crate) fn name(&self, placeholder: &str) -> Result<ShortStr> {
        self.optional(placeholder).ok_or_else(|| too_long(placeholder))
    }

    /// In paths, the default exchange is called `amq.default`.
    pub(crate) fn exchange(&self, placeholder: &str) -> Result<ShortStr> {
        self.name(placeholder).map(|name| if name.as_bytes() == b"amq.default" { ShortStr::EMPTY } else { name })
    }

    pub(crate) fn optional_text(&self, placeholder: &str) -> Result<Option<String>> {
        let decode = |bytes: &Bytes| String::from_utf8(bytes.to_vec());
        let text = self.parameters.get(placeholder).map(decode).transpose();
        text.map_err(|_| ApiError::bad_request(format!("'{placeholder}' in the path is not valid UTF-8")))
    }

    pub(crate) fn text(&self, placeholder: &str) -> Result<String> {
        self.optional_text(placeholder)?.ok_or_else(ApiError::not_found)
    }

    // ---- the query and the headers

    /// An empty value counts as absent.
    pub(crate) fn query(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.query(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let invalid = |_| ApiError::bad_request(format!("parameter '{name}' must be a non-negative integer"));
        self.query(name).map(|value| value.parse().map_err(invalid)).transpose()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.request.headers().get(name)?.to_str().ok()
    }

    // ---- the body

    pub(crate) fn body(&self) -> &Bytes {
        self.request.body()
    }

    /// The body as a JSON object. An empty body counts as an empty object.
    pub(crate) fn object(&self) -> Result<Map<String, Value>> {
        if self.body().is_empty() { Ok(Map::new()) } else { parse_object(self.body()) }
    }

    pub(crate) fn fields(&self) -> Result<Entry> {
        self.object().map(Entry::new)
    }
}

pub(crate) fn parse_object(text: &[u8]) -> Result<Map<String, Value>> {
    if text.len() > MAX_OBJECT_BYTES {
        return Err(format!("the JSON object is larger than {MAX_OBJECT_BYTES} bytes").into());
    }
    Ok(serde_json::from_slice(text).map_err(|error| format!("the body must be a JSON object: {error}"))?)
}

pub(crate) fn short(field: &str, text: &str) -> Result<ShortStr> {
    ShortStr::try_from(text).map_err(|_| too_long(field))
}

/// The field `arguments` as an encoded AMQP table.
pub(crate) fn arguments(fields: &mut Entry) -> Result<Bytes> {
    let encoded = to_arguments(&fields.table("arguments")?)?;
    match encoded.len() > MAX_TABLE_BYTES {
        true => Err(ApiError::bad_request(format!("the arguments are larger than {MAX_TABLE_BYTES} bytes"))),
        false => Ok(encoded),
    }
}

pub(crate) fn too_long(field: &str) -> ApiError {
    ApiError::bad_request(format!("'{field}' is longer than {} bytes", ShortStr::MAX_BYTES))
}
