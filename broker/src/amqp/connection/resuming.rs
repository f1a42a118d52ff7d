//! The login of a client that is about to resume a session.
//!
//! A session counts as an open connection. Its secret therefore replaces the password, which may have changed, and
//! connection limits do not refuse it. In return, the connection can only resume a session, and must do so promptly.

use std::time::Instant;

use understudy_core::{ConnectionId, ConnectionInfo};
use understudy_protocol::sasl::{Credentials, SessionLogin};
use understudy_protocol::{MethodId, ReplyCode};

use super::Connection;
use crate::auth::{Admitted, Refused};

impl Connection {
    /// Accepts the session's secret in place of a password, and falls back to `Authenticator::verify` if there is no
    /// such session. A token is always verified, because it expires.
    pub(super) async fn verify_resume(
        &mut self,
        credentials: Credentials,
        login: SessionLogin,
    ) -> Option<Result<Admitted, Refused>> {
        let admitted = match self.amqp.auth.password_user(&credentials) {
            Some(admitted) if self.admit_to_session(&admitted, login.clone()).await? => return Some(Ok(admitted)),
            Some(_) => return self.amqp.auth.verify(&self.peer, credentials).await,
            None => self.amqp.auth.verify(&self.peer, credentials).await?,
        };
        if let Ok(admitted) = &admitted {
            self.admit_to_session(admitted, login).await?;
        }
        Some(admitted)
    }

    pub(super) fn is_resuming(&self) -> bool {
        self.attach_by.is_some()
    }

    /// When to call [`Self::close_if_unattached`].
    pub(super) fn attach_deadline(&self) -> Option<Instant> {
        self.attach_by.filter(|_| !self.traffic.is_session() && self.protocol.is_open())
    }

    pub(super) fn close_if_unattached(&mut self) {
        if self.attach_deadline().is_some_and(|at| at <= Instant::now()) {
            let text = "the login named a session, but session.attach did not follow in time";
            self.protocol.close_connection(self.now(), ReplyCode::ConnectionForced, text, MethodId::NONE);
        }
    }

    /// Returns whether the session exists, or `None` if this broker is no longer the primary. In that case the
    /// connection is dropped, because the client would treat a refusal as final.
    async fn admit_to_session(&mut self, admitted: &Admitted, login: SessionLogin) -> Option<bool> {
        let (user, vhost) = (admitted.user.clone(), login.virtual_host().clone());
        let info = ConnectionInfo { user, account: admitted.account, vhost, consumer_cancel_notify: false };
        let exists = self.amqp.core.inspect(move |core| core.has_session(&info, login.secret())).await;
        match exists {
            Some(true) => {
                self.id.0 += ConnectionId::FIRST_RESUMING.0;
                self.attach_by = Some(Instant::now() + self.amqp.config.clients.handshake_timeout);
            }
            Some(false) => {}
            None => self.protocol.handle_eof(),
        }
        exists
    }
}
