//! Replaces the token of a session, on its current link and for later logins.

use understudy_protocol::{ChannelId, connection};
use understudy_record::ShortStr;

use super::Upstream;

/// What the current link has not done yet with the latest token. A new link logs in with that token, and starts afresh.
#[derive(Default)]
pub(super) struct Renewal {
    /// The token was replaced after the link's login began.
    is_unsent: bool,
    /// `connection.update-secret` methods without an answer.
    unanswered: usize,
}

impl Renewal {
    pub(super) fn is_unsent(&self) -> bool {
        self.is_unsent
    }

    pub(super) fn handle_answer(&mut self) {
        self.unanswered = self.unanswered.saturating_sub(1);
    }
}

impl Upstream {
    /// Replaces the token, with or without a link. Afterwards [`Self::is_secret_accepted`] becomes true, or the session
    /// fails.
    ///
    /// Returns `false` and does nothing if the session logged in with a password. The broker would accept any new secret
    /// without checking it, and the next resume would fail.
    pub fn update_secret(&mut self, secret: String) -> bool {
        if !self.uses_token {
            return false;
        }
        self.tunnels().for_each(|tunnel| _ = tunnel.update_secret(secret.clone()));
        (self.config.password, self.renewal.is_unsent) = (secret, true);
        self.send_secret();
        true
    }

    /// Whether the broker has accepted the latest secret, in an update or in a login.
    pub fn is_secret_accepted(&self) -> bool {
        self.is_attached() && !self.renewal.is_unsent && self.renewal.unanswered == 0
    }

    /// The secret for the next login.
    pub(crate) fn secret(&self) -> &str {
        &self.config.password
    }

    pub(super) fn send_secret(&mut self) {
        if self.renewal.is_unsent
            && self.is_attached()
            && let Some(link) = self.session.link()
        {
            let new_secret = self.config.password.clone().into();
            let update = connection::UpdateSecret { new_secret, reason: ShortStr::from_static("token renewal") };
            link.send_method(ChannelId::CONNECTION, &update.into());
            self.renewal = Renewal { is_unsent: false, unanswered: self.renewal.unanswered + 1 };
        }
    }
}
