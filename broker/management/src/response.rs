//! Builds responses.

use axum::body::Body;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, StatusCode};
use serde_json::Value;

/// The body of a long list is produced while it is sent.
pub type Response = http::Response<Body>;

pub(crate) fn json(value: &Value) -> Response {
    with_status(StatusCode::OK, value)
}

pub(crate) fn with_status(status: StatusCode, value: &Value) -> Response {
    let mut response = json_body(value.to_string().into());
    *response.status_mut() = status;
    response
}

pub(crate) fn json_body(body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().extend([
        (CONTENT_TYPE, HeaderValue::from_static("application/json")),
        (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ]);
    response
}

pub(crate) fn with_challenge(mut response: Response, challenges: bool) -> Response {
    if challenges && response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"Understudy\""));
    }
    response
}

pub(crate) fn no_content() -> Response {
    put(true)
}

/// 201 for a new object, 204 for one that existed.
pub(crate) fn put(existed: bool) -> Response {
    let mut response = Response::default();
    *response.status_mut() = if existed { StatusCode::NO_CONTENT } else { StatusCode::CREATED };
    response
}
