//! For tests only: simulates a crash by exiting right after the n-th write to the API server. The response has arrived,
//! but the caller has not seen it. Other requests in flight may or may not take effect.
//!
//! Only accepted writes count, because a refused write changes nothing. Reads and watches never count. The layer is
//! installed only if `UNDERSTUDY_STOP_AFTER_WRITES` is set.

use std::future::Future;
use std::num::NonZeroU32;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};

use http::{Method, Request, Response};
use kube::client::Body;
use tower::{Layer, Service};

/// An exit status that the operator uses for nothing else.
const EXIT_STATUS: i32 = 86;

/// Calls `stop` after the n-th write, before the caller receives the response.
#[derive(Clone)]
pub(crate) struct StopAfterWrites {
    left: Arc<AtomicU32>,
    stop: Arc<dyn Fn(&str) + Send + Sync>,
}

impl StopAfterWrites {
    /// A layer that exits the process after the n-th write.
    pub(crate) fn exiting(writes: NonZeroU32) -> Self {
        Self::new(writes, |write| {
            tracing::warn!(write, "reached the --stop-after-writes limit; exiting");
            // This neither runs destructors nor waits for tasks.
            std::process::exit(EXIT_STATUS)
        })
    }

    fn new(writes: NonZeroU32, stop: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { left: Arc::new(AtomicU32::new(writes.get())), stop: Arc::new(stop) }
    }
}

impl<S> Layer<S> for StopAfterWrites {
    type Service = Stopping<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Stopping { rule: self.clone(), inner }
    }
}

pub(crate) struct Stopping<S> {
    rule: StopAfterWrites,
    inner: S,
}

impl<S, B> Service<Request<Body>> for Stopping<S>
where
    S: Service<Request<Body>, Response = Response<B>>,
    S::Future: Send + 'static,
    S::Error: Send,
    B: Send,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let is_write = matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH | Method::DELETE);
        // A dry run writes nothing.
        let is_write = is_write && request.uri().query().is_none_or(|query| !query.contains("dryRun"));
        let write = is_write.then(|| format!("{} {}", request.method(), request.uri().path()));
        let (rule, answer) = (self.rule.clone(), self.inner.call(request));
        Box::pin(async move {
            let answer = answer.await;
            if let (Some(write), Ok(response)) = (write, &answer)
                && response.status().is_success()
                && rule.left.fetch_sub(1, Ordering::Relaxed) == 1
            {
                (rule.stop)(&write);
            }
            answer
        })
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Mutex;

    use tower::{ServiceExt, service_fn};

    use super::*;

    #[tokio::test]
    async fn the_layer_stops_at_the_nth_accepted_write() {
        let stopped: Arc<Mutex<Vec<String>>> = Arc::default();
        let told = stopped.clone();
        let layer = StopAfterWrites::new(NonZeroU32::new(2).unwrap(), move |write: &str| {
            told.lock().unwrap().push(write.to_owned());
        });
        let api = || {
            let answer = |request: Request<Body>| async move {
                let code = if request.uri().path() == "/refused" { 409 } else { 201 };
                Ok::<_, Infallible>(Response::builder().status(code).body(Body::empty()).unwrap())
            };
            layer.layer(service_fn(answer))
        };
        let told = async |method: &str, path: &str| {
            let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
            // Each request uses its own service, as clones of a client do. The services share one counter.
            api().oneshot(request).await.unwrap();
            std::mem::take(&mut *stopped.lock().unwrap())
        };
        assert!(told("POST", "/first").await.is_empty());
        assert!(told("GET", "/read").await.is_empty());
        assert!(told("PUT", "/refused").await.is_empty());
        assert!(told("PATCH", "/trial?dryRun=All&force=true").await.is_empty());
        assert_eq!(told("PATCH", "/second?force=true").await, ["PATCH /second"]);
        assert!(told("DELETE", "/third").await.is_empty(), "it stops once");
    }
}
