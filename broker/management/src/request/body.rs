//! Turns the body of any request into JSON text in UTF-8, before a handler or another set sees it.

use std::convert::Infallible;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Request};

use crate::error::{ApiError, Result};
use crate::request::warnings::Warnings;

/// Fields of a form that are searched for its file.
const MAX_FIELDS: usize = 16;

/// Takes the file out of a form, and decodes text that has a byte-order mark.
pub(crate) async fn normalise(request: Request<Bytes>, warnings: &Warnings) -> Result<Request<Bytes>> {
    let (mut head, mut body) = request.into_parts();
    let boundary = head.headers.get(CONTENT_TYPE).and_then(|kind| multer::parse_boundary(kind.to_str().ok()?).ok());
    if let Some(boundary) = boundary {
        body = file_of(body, boundary, warnings).await?;
        head.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    let is_plain = body.is_empty() || body.starts_with(b"{") && body.get(1) != Some(&0);
    if !is_plain {
        let text = understudy_text::decode(&body).map_err(|error| format!("cannot read the body: {error}"))?;
        body = text.into();
    }
    head.headers.remove(CONTENT_LENGTH);
    Ok(Request::from_parts(head, body))
}

async fn file_of(body: Bytes, boundary: String, warnings: &Warnings) -> Result<Bytes> {
    let invalid = |error| ApiError::bad_request(format!("cannot read the form: {error}"));
    let mut form = multer::Multipart::new(futures::stream::iter([Ok::<_, Infallible>(body)]), boundary);
    let mut file = None;
    for _ in 0..MAX_FIELDS {
        let Some(field) = form.next_field().await.map_err(invalid)? else { break };
        if file.is_none() && (field.name() == Some("file") || field.file_name().is_some()) {
            file = Some(field.bytes().await.map_err(invalid)?);
        } else {
            warnings.add(&format!("field '{}' of the form has no effect", field.name().unwrap_or_default()));
        }
    }
    file.ok_or_else(|| ApiError::bad_request("the form has no field 'file'"))
}
