//! Resolves one `HOST:PORT` repeatedly. Each name has its own task, so a slow lookup delays nothing else.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::mpsc;

use super::backoff::Backoff;
use super::supervisor::Event;

type Answer = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// Resolves a `HOST:PORT`. Tests replace it.
pub(super) type Lookup = Arc<dyn Fn(String) -> Answer + Send + Sync>;

pub(super) fn system() -> Lookup {
    Arc::new(|host| Box::pin(async move { Ok(tokio::net::lookup_host(host).await?.collect()) }))
}

pub(super) async fn resolve(host: String, lookup: Lookup, mut backoff: Backoff, events: mpsc::Sender<Event>) {
    if let Ok(address) = host.parse() {
        _ = events.send(Event::Resolved(host, Ok(vec![address]))).await;
        return;
    }
    loop {
        let answer = lookup(host.clone()).await.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => format!("{error}; expected HOST:PORT"),
            _ => error.to_string(),
        });
        if events.send(Event::Resolved(host.clone(), answer)).await.is_err() {
            return;
        }
        backoff.pause().await;
    }
}
