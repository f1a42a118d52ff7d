//! The login of a client that is about to resume a session.
//!
//! A session is a connection that is open already, so its secret replaces the password, which may have changed, and limits on
//! connections do not refuse it. In return the connection can only resume a session, and has to do so promptly.

use std::time::Instant;

use understudy_core::{Account, ConnectionId, ConnectionInfo};
use understudy_protocol::sasl::{self, Credentials, SessionLogin};
use understudy_protocol::{MethodId, ReplyCode};

use super::Connection;
use crate::amqp::credentials::{Admitted, Proof, Refused};

impl Connection {
    /// Like `Amqp::verify`, which decides if there is no such session. A token is always verified, because it expires.
    pub(super) async fn verify_resume(
        &mut self,
        credentials: Credentials,
        login: SessionLogin,
    ) -> Option<Result<Admitted, Refused>> {
        let admitted = match self.password_user(&credentials) {
            Some(admitted) if self.admit_to_session(&admitted, login.clone()).await? => return Some(Ok(admitted)),
            Some(_) => return self.amqp.verify(&self.peer, credentials).await,
            None => self.amqp.verify(&self.peer, credentials).await?,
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

    /// The user that the credentials name, if it exists and logs in with a password. The password is not checked.
    fn password_user(&self, Credentials { user, password }: &Credentials) -> Option<Admitted> {
        let user =
            std::str::from_utf8(user).ok().filter(|_| !(sasl::is_token(password) && self.amqp.tokens.is_enabled()))?;
        let account = self.amqp.authenticator.account_of(user)?;
        let has_password = account != Account::Recorded || self.amqp.authenticator.has_stored_password(user);
        has_password.then(|| Admitted { user: user.to_owned(), account, proof: Proof::Lasting })
    }

    /// Returns whether the session exists. `None` if this broker is no longer the primary: a refusal would be final for the
    /// client, so the connection is dropped instead.
    async fn admit_to_session(&mut self, admitted: &Admitted, login: SessionLogin) -> Option<bool> {
        let (user, vhost) = (admitted.user.clone(), login.virtual_host().clone());
        let info = ConnectionInfo { user, account: admitted.account, vhost, consumer_cancel_notify: false };
        let exists = self.amqp.inspect(move |core| core.has_session(&info, login.secret())).await;
        match exists {
            Some(true) => {
                self.id.0 += ConnectionId::FIRST_RESUMING.0;
                self.attach_by = Some(Instant::now() + self.amqp.options.handshake_timeout);
            }
            Some(false) => {}
            None => self.protocol.handle_eof(),
        }
        exists
    }
}
