//! The task that serves one connection: it moves requests from the state to the [`Upstream`], moves events back, and
//! applies the failover mode. It never waits for the application.

mod recreation;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use understudy_record::ShortStr;
use understudy_text::escape;

use crate::builder::Failover;
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::event::{Event, Failure};
use crate::router::Router;
use crate::shared::Shared;
use crate::state::State;
use crate::upstream::{self, FailureKind, Offer, Upstream, UpstreamConfig, UpstreamEvent};

pub(crate) type Listener = Arc<dyn Fn(&Failure) + Send + Sync>;

pub(crate) struct Settings {
    pub(crate) router: Router,
    pub(crate) upstream: UpstreamConfig,
    pub(crate) virtual_host: ShortStr,
    pub(crate) failover: Failover,
    pub(crate) listener: Option<Listener>,
}

pub(crate) struct Driver {
    settings: Settings,
    shared: Arc<Shared>,
    upstream: Upstream,
}

/// The way in which a session ended.
enum End {
    /// The application closed it.
    Closed,
    /// It was lost with its link or its primary. A new session may succeed.
    Lost(Error),
    /// The broker refused something, or no primary was found in time.
    Fatal(Error),
}

impl Driver {
    /// Opens the first session, and spawns the task.
    pub(crate) async fn start(settings: Settings, timeout: Duration) -> Result<Connection> {
        let mut upstream = settings.new_upstream()?;
        let offer = tokio::time::timeout(timeout, open(&mut upstream)).await.unwrap_or_else(|_| {
            let problem = upstream.problem().unwrap_or_else(|| "the primary does not answer".to_owned());
            Err(Error::Unreachable(format!("no primary was available for {} ms: {problem}", timeout.as_millis())))
        })?;
        let failover = settings.failover;
        let shared = Arc::new(Shared::new(State::new(offer.tune.channel_max, failover == Failover::Automatic)));
        tokio::spawn(Self { settings, shared: shared.clone(), upstream }.run());
        Ok(Connection::new(shared, failover, offer.server_properties, offer.tune.frame_max))
    }

    async fn run(mut self) {
        let end = loop {
            let end = match self.serve().await {
                End::Lost(cause) if self.may_recreate() => self.recreate(cause).await.err(),
                end => Some(end),
            };
            if let Some(end) = end {
                break end;
            }
        };
        match end {
            End::Closed => {
                // The process may exit as soon as `close` returns.
                self.upstream.finish().await;
                self.finish(&Error::ConnectionClosed);
            }
            End::Lost(error) | End::Fatal(error) => {
                self.report(error.clone(), false);
                self.finish(&error);
                self.upstream.finish().await;
            }
        }
    }

    /// Serves the current session until it ends.
    async fn serve(&mut self) -> End {
        let mut is_close_sent = false;
        loop {
            let (is_closing, is_suspended) = self.submit_requests();
            if is_closing && !std::mem::replace(&mut is_close_sent, true) {
                self.upstream.close();
            }
            if let Some(end) = self.handle_events() {
                return end;
            }
            self.publish_progress();
            self.shared.wake_callers();
            if is_suspended {
                self.stay_suspended().await;
                continue;
            }
            // Events can cause requests too, such as the requeue of a delivery for a dropped consumer.
            if self.shared.lock().has_requests() {
                self.shared.wake_driver();
            }
            tokio::select! {
                () = self.shared.work() => {}
                () = self.upstream.progress(true) => {}
            }
        }
    }

    /// Returns whether the application wants the connection closed, and whether suspended.
    fn submit_requests(&mut self) -> (bool, bool) {
        let mut state = self.shared.lock();
        if let Some(secret) = state.secret_updates().take() {
            self.upstream.update_secret(secret);
        }
        while let Some((channel, request)) = state.poll_request() {
            self.upstream.submit(channel, request);
        }
        state.set_session_full(self.upstream.is_full());
        (state.is_closing(), state.is_suspended())
    }

    fn publish_progress(&self) {
        let mut state = self.shared.lock();
        state.set_session_full(self.upstream.is_full());
        if self.upstream.is_secret_accepted() {
            state.secret_updates().handle_accepted();
        }
    }

    fn handle_events(&mut self) -> Option<End> {
        loop {
            match self.upstream.poll_event()? {
                UpstreamEvent::Session(event) => self.shared.lock().handle_event(event),
                UpstreamEvent::Interrupted { reason } => self.report(link_lost(&reason), true),
                UpstreamEvent::Resumed { .. } => self.shared.lock().handle_resumed(),
                UpstreamEvent::Closed => return Some(End::Closed),
                UpstreamEvent::Failed(failure) => return Some(End::from(*failure)),
                UpstreamEvent::Authenticated(_) | UpstreamEvent::Redirected { .. } | UpstreamEvent::Opened { .. } => {}
            }
        }
    }

    async fn stay_suspended(&mut self) {
        self.upstream.suspend();
        self.shared.lock().handle_suspended();
        self.shared.wake_callers();
        while self.shared.lock().is_suspended() {
            self.shared.work().await;
        }
        self.upstream.resume();
    }

    fn may_recreate(&self) -> bool {
        self.settings.failover == Failover::Automatic && !self.shared.lock().is_closing()
    }

    fn report(&self, error: Error, recovering: bool) {
        let failure = Failure { error, recovering };
        if let Some(listener) = &self.settings.listener {
            // The panic hook has reported it. It must not take the connection down.
            let _ = catch_unwind(AssertUnwindSafe(|| listener(&failure)));
        }
        self.shared.lock().emit(Event::Failure(failure));
    }

    fn finish(&self, error: &Error) {
        self.shared.lock().finish(error);
        self.shared.wake_callers();
    }
}

impl Drop for Driver {
    /// Leaves no call waiting if the task is cancelled.
    fn drop(&mut self) {
        self.finish(&Error::Unreachable(
            "the connection's task has stopped; its runtime may have shut down".to_owned(),
        ));
    }
}

impl Settings {
    fn new_upstream(&self) -> Result<Upstream> {
        let mut upstream = Upstream::routed(&self.router, self.upstream.clone())
            .map_err(|error| Error::Unreachable(format!("cannot create a session secret: {error}")))?;
        upstream.open(&self.virtual_host);
        Ok(upstream)
    }
}

impl From<upstream::Failure> for End {
    fn from(failure: upstream::Failure) -> Self {
        match failure.kind {
            FailureKind::LinkLost | FailureKind::SessionLost => Self::Lost(error_of(failure)),
            _ => Self::Fatal(error_of(failure)),
        }
    }
}

/// Drives a new upstream until its session exists.
async fn open(upstream: &mut Upstream) -> Result<Box<Offer>> {
    let mut offer = None;
    loop {
        match upstream.poll_event() {
            Some(UpstreamEvent::Authenticated(offered)) => offer = Some(offered),
            Some(UpstreamEvent::Opened { .. }) => return Ok(offer.expect("the login precedes the session")),
            Some(UpstreamEvent::Failed(failure)) => {
                upstream.finish().await;
                return Err(error_of(*failure));
            }
            Some(_) => {}
            None => upstream.progress(true).await,
        }
    }
}

fn error_of(upstream::Failure { kind, fault, detail }: upstream::Failure) -> Error {
    let text = detail.map_or_else(|| fault.text.clone(), |detail| format!("{}; {detail}", fault.text));
    match kind {
        FailureKind::LinkLost => link_lost(&text),
        FailureKind::Timeout => Error::Unreachable(escape(&text).into_owned()),
        _ => Error::ConnectionFailed { code: fault.code, text },
    }
}

fn link_lost(reason: &str) -> Error {
    Error::Unreachable(format!("the link to the primary was lost: {}", escape(reason)))
}
