//! Token renewal and expiry. `connection.update-secret` replaces a connection's token, and expiry closes it.

use std::time::Instant;

use understudy_core::{Command, Principal, SessionCommand};
use understudy_protocol::{ChannelId, MethodId, ReplyCode, connection};

use super::Connection;
use crate::auth::{Proof, Refused};

impl Connection {
    /// As in RabbitMQ, the new secret is accepted and ignored if the client did not log in with a token.
    pub(super) async fn update_secret(&mut self, secret: &[u8]) {
        // Stop once the connection is closing: one read can hold thousands of these frames, each slow to refuse.
        self.close_if_expired();
        if !self.protocol.is_open() {
            return;
        }
        if let Proof::Token { .. } = self.proof {
            let (auth, token) = (self.amqp.auth.clone(), secret.to_vec());
            let verifying = self.amqp.runtimes.listeners.spawn(async move { auth.verify_token(&token).await });
            let Ok(verified) = verifying.await else { return }; // the process is exiting
            // Waiting for keys may have taken seconds, which must not count as missed heartbeats.
            self.protocol.handle_unread(self.now());
            match verified {
                // A person who has left a group must not keep its access by renewing.
                Ok(admitted) if admitted.user == self.user && admitted.account == self.account => {
                    self.proof = admitted.proof
                }
                Ok(other) if Principal::parse(&other.user).person() == Principal::parse(&self.user).person() => {
                    return self.refuse_secret("the token gives other access").await;
                }
                Ok(other) => return self.refuse_secret(&format!("the token is for the user {:?}", other.user)).await,
                Err(Refused { reason, .. }) => return self.refuse_secret(&reason).await,
            }
        }
        self.protocol.send_method(ChannelId::CONNECTION, &connection::UpdateSecretOk {}.into());
    }

    /// When to call [`Self::close_if_expired`].
    pub(super) fn expires(&self) -> Option<Instant> {
        self.proof.expires().filter(|_| self.protocol.is_open())
    }

    /// Closes with reply code 320, which lets a session resume if its client has a newer token.
    pub(super) fn close_if_expired(&mut self) {
        if self.expires().is_some_and(|at| at <= Instant::now()) {
            let text =
                "the token has expired; renew it in time with connection.update-secret, or connect with a new one";
            self.protocol.close_connection(self.now(), ReplyCode::ConnectionForced, text, MethodId::NONE);
        }
    }

    async fn refuse_secret(&mut self, reason: &str) {
        self.amqp.auth.refuse(&self.peer, &self.user, &format!("connection.update-secret: {reason}")).await;
        if self.traffic.is_session() {
            self.push(ChannelId::CONNECTION, Command::Session(SessionCommand::Abort));
        }
        let text = "New secret was refused. For details see the broker logfile.";
        self.protocol.close_connection(self.now(), ReplyCode::NotAllowed, text, connection::UpdateSecret::ID);
    }
}
