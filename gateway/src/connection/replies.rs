//! Passes the session's events on to the client.

use understudy_client::upstream::{Failure, FailureKind, Offer, UpstreamEvent};
use understudy_protocol::{ChannelId, HeaderTooLarge, ReplyCode, connection, extension};
use understudy_session::SessionEvent;

use super::{Connection, SHUTTING_DOWN, Step, fault};
use crate::logins::{Admission, exposes_open_guest};
use crate::metrics::Counted;

/// Room for other messages and requests beside one message of the largest size.
const PARTIAL_SLACK_BYTES: usize = 1 << 20;

impl Connection {
    /// Returns whether there was any event.
    pub(super) fn handle_replies(&mut self) -> bool {
        let mut any = false;
        while let Some(event) = self.upstream.as_mut().and_then(|upstream| upstream.poll_event()) {
            any = true;
            match event {
                UpstreamEvent::Session(event) => {
                    if let Err(error) = self.forward(event) {
                        self.fail(fault(ReplyCode::FrameError, format!("{error}: reconnect with a larger frame_max")));
                    }
                }
                UpstreamEvent::Authenticated(offer) => self.adopt(&offer),
                UpstreamEvent::Redirected { set } => {
                    tracing::debug!(peer = %self.peer, set, "redirected");
                    self.shared.metrics.redirects.inc();
                }
                UpstreamEvent::Opened { session } => {
                    tracing::debug!(peer = %self.peer, session, "opened");
                    if self.step == Step::Opening {
                        self.step = Step::Open;
                        self.protocol.handle_unread(self.now());
                        self.protocol.open_connection(self.now());
                    }
                }
                UpstreamEvent::Interrupted { reason } => {
                    tracing::debug!(peer = %self.peer, "resuming the session: {reason}");
                    self.paused = Some(Counted::new(&self.shared.metrics.paused_connections));
                }
                UpstreamEvent::Resumed { pause } => {
                    tracing::debug!(peer = %self.peer, "resumed the session after {pause:?}");
                    self.paused = None;
                    self.shared.metrics.resumes.inc();
                    self.shared.metrics.pause.observe(pause.as_secs_f64());
                }
                UpstreamEvent::Closed if self.step == Step::Closing => {
                    self.step = Step::Ended;
                    self.place = None;
                    self.protocol.connection_closed();
                    self.release_session();
                }
                UpstreamEvent::Closed => self.fail(fault(ReplyCode::ConnectionForced, SHUTTING_DOWN)),
                UpstreamEvent::Failed(failure) => self.handle_failure(*failure),
            }
        }
        if self.secret_updates > 0 && self.upstream.as_ref().is_some_and(|upstream| upstream.is_secret_accepted()) {
            for _ in 0..std::mem::take(&mut self.secret_updates) {
                any = true;
                self.confirm_secret();
            }
        }
        if any {
            self.deadlines.note_activity();
        }
        any
    }

    pub(super) fn confirm_secret(&mut self) {
        _ = self.forward(SessionEvent::Method(ChannelId::CONNECTION, connection::UpdateSecretOk {}.into()));
    }

    /// Offers the client the broker's limits.
    fn adopt(&mut self, offer: &Offer) {
        if !matches!(self.step, Step::Authenticating { .. }) {
            return;
        }
        self.admission = Admission::Done;
        if exposes_open_guest(&offer.server_properties, self.peer.ip()) {
            return self.refuse_login(
                "the brokers run with --open-guest, so only clients on the gateway's loopback address may log in; give \
                 the brokers a --users-file",
            );
        }
        if self.protocol.translator().is_some() && !extension::are_supported(&offer.server_properties) {
            return self
                .fail(fault(ReplyCode::NotImplemented, "the primary does not support AMQP 1.0: upgrade all brokers"));
        }
        let config = self.protocol.config_mut();
        config.channel_max = offer.tune.channel_max;
        config.frame_max = offer.tune.frame_max;
        config.heartbeat_seconds = offer.tune.heartbeat;
        let max_message_size = offer.server_properties.get("max_message_size").and_then(|value| value.as_int());
        if let Some(bytes) = max_message_size.and_then(|bytes| u64::try_from(bytes).ok()) {
            config.max_message_bytes = bytes;
        }
        let one_message = usize::try_from(config.max_message_bytes).unwrap_or(usize::MAX);
        self.max_partial_bytes = self.max_partial_bytes.max(one_message.saturating_add(PARTIAL_SLACK_BYTES));
        self.accept_login();
    }

    fn handle_failure(&mut self, Failure { kind, fault, detail }: Failure) {
        self.admission = Admission::Done;
        if let (Step::Authenticating { amqplain }, ReplyCode::AccessRefused) = (self.step, fault.code) {
            // The link always logs in with PLAIN.
            let text = if amqplain { fault.text.replace("mechanism PLAIN", "mechanism AMQPLAIN") } else { fault.text };
            return self.refuse_login(&text);
        }
        let (peer, code) = (self.peer, fault.code.number());
        match kind {
            FailureKind::Refused | FailureKind::Error => {
                tracing::info!(%peer, code, "connection closed: {}", fault.text)
            }
            _ => tracing::warn!(%peer, code, detail, "connection closed: {}", fault.text),
        }
        if self.paused.is_some() || kind == FailureKind::SessionLost {
            self.shared.metrics.count_failure(kind);
        }
        self.fail(fault);
    }

    #[inline]
    fn forward(&mut self, event: SessionEvent) -> Result<(), HeaderTooLarge> {
        match event {
            SessionEvent::Delivery(..) | SessionEvent::GotMessage(..) | SessionEvent::Return(..) => {
                self.to_client.note_complete()
            }
            SessionEvent::Blocked { .. } => self.is_blocked = true,
            SessionEvent::Unblocked => self.is_blocked = false,
            _ => self.charge_reply(&event),
        }
        if let Some(translator) = self.protocol.translator() {
            translator.handle_session_event(event);
            return Ok(());
        }
        if let SessionEvent::ChannelClosed(channel) = &event
            && let Some(place) = self.failed_channels.iter().position(|it| it == channel)
        {
            self.failed_channels.swap_remove(place);
            return Ok(());
        }
        event.send_to(self.protocol.amqp091())
    }
}
