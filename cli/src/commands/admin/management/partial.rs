//! Lets lists omit the sets of a group that do not answer.

use std::cell::Cell;

use super::api::{Request, Response, Transport};
use crate::commands::admin::retry::RequestError;
use crate::output;

/// A transport for lists only. It prints what they omit.
pub(super) struct Partial<T> {
    transport: T,
    is_enabled: bool,
    has_omitted: Cell<bool>,
}

impl<T> Partial<T> {
    pub(super) fn new(transport: T, is_enabled: bool) -> Self {
        Self { transport, is_enabled, has_omitted: Cell::new(false) }
    }

    pub(super) fn has_omitted(&self) -> bool {
        self.has_omitted.get()
    }
}

impl<T: Transport> Transport for Partial<T> {
    async fn send(&self, request: &Request) -> Result<Response, RequestError> {
        if !self.is_enabled {
            return self.transport.send(request).await;
        }
        let separator: char = if request.path.contains('?') { '&' } else { '?' };
        let path: String = format!("{}{separator}partial=true", request.path);
        let response: Response =
            self.transport.send(&Request { method: request.method.clone(), path, body: None }).await?;
        for warning in &response.warnings {
            output::warn(warning);
            self.has_omitted.set(true);
        }
        Ok(response)
    }

    fn disconnect(&self) {
        self.transport.disconnect();
    }
}
