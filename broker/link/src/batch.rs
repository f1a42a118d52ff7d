//! A connection that sends a few methods, each when the previous one has succeeded, and closes.

use std::time::Duration;

use understudy_protocol::{ClientConfig, ClientConnection, Method};

use crate::peer::{Event, Peer, Step};

/// The caller moves the bytes of [`Self::connection`], and limits the time.
#[derive(Debug)]
pub struct Batch {
    peer: Peer,
    /// Those that wait for the connection to open.
    methods: Vec<Method>,
}

#[derive(Debug, thiserror::Error)]
pub enum RequestFailure {
    /// A method named a queue or an exchange that does not exist.
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Failed(String),
}

impl Batch {
    pub fn new(now: Duration, config: ClientConfig, methods: Vec<Method>) -> Self {
        Self { peer: Peer::new(now, config, String::new()), methods }
    }

    pub fn connection(&mut self) -> &mut ClientConnection {
        self.peer.connection()
    }

    /// Returns the outcome once there is one.
    pub fn advance(&mut self, now: Duration) -> Option<Result<(), RequestFailure>> {
        while let Some(event) = self.peer.poll_event() {
            match event {
                Event::Connected => self.methods.drain(..).for_each(|method| self.peer.push(Step::Call(method))),
                Event::Closed => return Some(Ok(())),
                Event::Failed(it) if it.is_not_found => return Some(Err(RequestFailure::NotFound(it.reason))),
                Event::Failed(it) => return Some(Err(RequestFailure::Failed(it.reason))),
                Event::Reply(_) | Event::Other(_) => {}
            }
        }
        if self.peer.is_idle() {
            self.peer.connection().close(now, "done");
        }
        None
    }
}
