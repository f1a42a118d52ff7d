//! Error messages for failed requests. The stores decide what a failure means for a write.

use std::error::Error;

/// Joins an error and its causes with colons, omitting causes that the text already contains. The outermost error of a
/// connection says only that it failed. The innermost says whether a certificate, a name or a route was the cause.
pub fn with_causes(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}

/// Describes a failed Kubernetes request. For a refusal, this is the API server's message and the status code, because
/// kube's own text appends a debug dump of the whole response.
#[cfg(feature = "kubernetes")]
pub fn api_error_text(error: &(dyn Error + 'static)) -> String {
    let mut chain = std::iter::successors(Some(error), |&cause| cause.source());
    match chain.find_map(|cause| cause.downcast_ref::<Box<kube::core::Status>>()) {
        Some(status) => format!("{} (HTTP {})", status.message.trim_end(), status.code),
        None => with_causes(error),
    }
}
