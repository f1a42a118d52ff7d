//! Checks a password or a token, for AMQP and HTTP clients alike.

use std::time::Instant;

use bytes::Bytes;
use understudy_core::Account;
use understudy_management::Client;
use understudy_protocol::sasl;

use super::{Amqp, Peer};

/// Who has logged in.
pub(super) struct Admitted {
    pub(super) user: String,
    pub(super) account: Account,
    pub(super) proof: Proof,
}

#[derive(Clone, Copy)]
pub(super) enum Proof {
    /// A password or a client certificate, which is checked only at the login.
    Lasting,
    Token {
        expires: Option<Instant>,
    },
}

/// A refused login, for the log.
pub(super) struct Refused {
    /// Empty if the credentials name no user.
    pub(super) user: String,
    pub(super) reason: String,
}

impl Proof {
    pub(super) fn expires(self) -> Option<Instant> {
        if let Self::Token { expires } = self { expires } else { None }
    }
}

impl Amqp {
    /// Checks the password or token of an HTTP client, under the rules for AMQP logins. Returns the user's name and account.
    pub(crate) async fn verify_http(&self, client: &Client, user: &str, password: &[u8]) -> Option<(String, Account)> {
        let peer = Peer::of_http(client);
        let refused = |reason: &str| Refused { user: user.to_owned(), reason: reason.to_owned() };
        let Refused { user, reason } = if self.options.mechanisms.on(client.tls, false).next().is_some() {
            let [user, password] = [user.as_bytes(), password].map(Bytes::copy_from_slice);
            match self.verify(&peer, sasl::Credentials { user, password }).await {
                Some(Ok(Admitted { user, account, .. })) => return Some((user, account)),
                Some(Err(refused)) => refused,
                None => refused("too many passwords are waiting to be checked"),
            }
        } else {
            refused("--sasl-mechanisms or --sasl-tls-only forbids passwords and tokens on this port")
        };
        self.metrics.refused_logins.inc();
        self.logins.refuse(&peer, &user, &reason).await;
        None
    }

    /// A password that has to be hashed waits for its turn. Returns `None` if that takes as long as a handshake may.
    pub(super) async fn verify(
        &self,
        peer: &Peer,
        credentials: sasl::Credentials,
    ) -> Option<Result<Admitted, Refused>> {
        let sasl::Credentials { user, password } = credentials;
        let is_token = sasl::is_token(&password);
        if is_token && self.tokens.is_enabled() {
            return Some(self.verify_token(&password).await);
        }
        let (authenticator, name) = (self.authenticator.clone(), String::from_utf8_lossy(&user).into_owned());
        let account = if authenticator.is_quick(&user, &password) {
            authenticator.verify(&user, &password)
        } else {
            let turn = tokio::time::timeout(self.options.handshake_timeout, self.logins.turn(peer)).await.ok()?;
            // The thread keeps the turn, because it continues if the client disconnects.
            tokio::task::spawn_blocking(move || (authenticator.verify(&user, &password), turn).0).await.unwrap_or(None)
        };
        let reason = match is_token {
            true => "the password looks like a token, but login by token is not enabled",
            false => "wrong user or password",
        };
        let unusable = account.is_none().then(|| self.authenticator.unusable_hash(&name)).flatten();
        Some(Self::admit(name, account, unusable.as_deref().unwrap_or(reason)))
    }

    pub(super) fn verify_certificate(&self, name: &str) -> Result<Admitted, Refused> {
        let reason = "the user named in the client certificate does not exist";
        Self::admit(name.to_owned(), self.authenticator.account_of(name), reason)
    }

    pub(super) async fn verify_token(&self, token: &[u8]) -> Result<Admitted, Refused> {
        let verified = self.tokens.verify(token).await.map_err(|reason| Refused { user: String::new(), reason })?;
        let (user, proof) = (verified.user, Proof::Token { expires: verified.expires });
        let reason = match self.authenticator.account_of(&user) {
            Some(account @ Account::Recorded) if !self.authenticator.has_stored_password(&user) => {
                return Ok(Admitted { user, account, proof });
            }
            Some(Account::Elsewhere) => "is in the users file, and needs its password",
            Some(_) => "has a password; tokens are only for users without one",
            None => "does not exist; create it without a password",
        };
        // The log shortens its `user` field, and a ServiceAccount's name can be long.
        Err(Refused { reason: format!("the token's user {user:?} {reason}"), user })
    }

    fn admit(user: String, account: Option<Account>, reason: &str) -> Result<Admitted, Refused> {
        match account {
            Some(account) => Ok(Admitted { user, account, proof: Proof::Lasting }),
            None => Err(Refused { user, reason: reason.to_owned() }),
        }
    }
}
