//! Tells the sender of a successful request what had no effect, in response headers and in the log.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, PoisonError};

use http::{HeaderValue, Method};
use understudy_definitions::Entry;

use crate::response::Response;

const HEADER: &str = "x-understudy-warning";

/// Proxies commonly allow 4 KiB of response headers.
const MAX_WARNINGS: usize = 10;
const MAX_WARNING_BYTES: usize = 256;

#[derive(Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<(Vec<String>, usize)>>);

/// The fields of a request. Those that are not read become warnings.
pub(crate) struct Fields {
    entry: Entry,
    warnings: Warnings,
}

impl Warnings {
    pub(crate) fn add(&self, warning: &str) {
        let (kept, omitted) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.len() == MAX_WARNINGS {
            *omitted += 1;
            return;
        }
        let escaped = warning.chars().flat_map(|it| {
            let is_plain = it.is_ascii_graphic() || it == ' ';
            is_plain.then_some(it).into_iter().chain((!is_plain).then(|| it.escape_default()).into_iter().flatten())
        });
        kept.push(escaped.take(MAX_WARNING_BYTES).collect());
    }

    pub(crate) fn add_unread(&self, field: &str) {
        self.add(&format!("field '{field}' has no effect: it is unknown or unsupported"));
    }

    pub(crate) fn watch(&self, entry: Entry) -> Fields {
        Fields { entry, warnings: self.clone() }
    }

    /// Monitoring tools repeat their reads, so those are not logged.
    pub(crate) fn report(&self, user: &str, method: &Method, response: &mut Response) {
        let (kept, omitted) = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        for warning in kept.into_iter().chain((omitted > 0).then(|| format!("{omitted} more warnings are omitted"))) {
            if !method.is_safe() {
                tracing::warn!(?user, "management request: {warning}");
            }
            if let Ok(value) = HeaderValue::try_from(warning) {
                response.headers_mut().append(HEADER, value);
            }
        }
    }
}

impl Deref for Fields {
    type Target = Entry;

    fn deref(&self) -> &Entry {
        &self.entry
    }
}

impl DerefMut for Fields {
    fn deref_mut(&mut self) -> &mut Entry {
        &mut self.entry
    }
}

impl Drop for Fields {
    fn drop(&mut self) {
        std::mem::take(&mut self.entry).unread().for_each(|field| self.warnings.add_unread(&field));
    }
}
