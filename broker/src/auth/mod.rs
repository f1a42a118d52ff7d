//! Authentication by password, token or client certificate, for every protocol. The core checks permissions.

mod passwords;
mod peer;
mod throttle;
mod tokens;
mod users_file;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use understudy_core::{Account, Principal};
use understudy_management::{Client, Person};
use understudy_node::Shared;
use understudy_protocol::sasl;

use self::passwords::Passwords;
pub(crate) use self::passwords::{check_hash, check_hash_cost};
pub(crate) use self::peer::Peer;
pub(crate) use self::throttle::FailureLog;
use self::throttle::Throttle;
pub(crate) use self::tokens::TokenMetrics;
use self::tokens::{People, Tokens};
use crate::config::{Config, Mechanisms};
use crate::metrics::Metrics;

/// The log target of logins. `docs/logging.md` lists them under `understudy_broker::amqp`.
const LOG_TARGET: &str = "understudy_broker::amqp::login";

/// The core would give such a user the roles in its name.
const RESERVED_NAME: &str = "names that end in (roles: ...) are reserved for single sign-on; rename the user";

pub(crate) struct Authenticator {
    passwords: Arc<Passwords>,
    tokens: Tokens,
    people: People,
    throttle: Throttle,
    mechanisms: Mechanisms,
    loopback_users: Vec<String>,
    hashing_timeout: Duration,
    refused_logins: prometheus::IntCounter,
}

/// A successful login.
pub(crate) struct Admitted {
    pub(crate) user: String,
    pub(crate) account: Account,
    pub(crate) proof: Proof,
}

#[derive(Clone, Copy)]
pub(crate) enum Proof {
    /// A password or a client certificate, which is checked only at login and does not expire.
    Lasting,
    Token {
        expires: Option<Instant>,
    },
}

/// A refused login, for the log.
pub(crate) struct Refused {
    /// Empty if the credentials name no user.
    pub(crate) user: String,
    pub(crate) reason: String,
}

impl Proof {
    pub(crate) fn expires(self) -> Option<Instant> {
        if let Self::Token { expires } = self { expires } else { None }
    }
}

impl Authenticator {
    /// Reads the users file, and starts the tasks that reload it and fetch the keys of token issuers.
    pub(crate) fn start(config: &Config, shared: &Shared, metrics: &Metrics) -> anyhow::Result<Self> {
        let passwords = Arc::new(Passwords::read(&config.users, shared.login.subscribe())?);
        tokio::spawn(passwords.clone().reload_on_change());
        Ok(Self {
            passwords,
            tokens: Tokens::start(&config.tokens, &TokenMetrics::register(metrics.registry())?)?,
            people: People::default(),
            throttle: Throttle::new(config.clients.login_failure_delay),
            mechanisms: config.clients.mechanisms.clone(),
            loopback_users: config.clients.loopback_users.clone(),
            hashing_timeout: config.clients.handshake_timeout,
            refused_logins: metrics.refused_logins.clone(),
        })
    }

    /// Checks an HTTP client's password or token under the rules for AMQP logins. Returns the user's name and account.
    pub(crate) async fn verify_http(&self, client: &Client, user: &str, password: &[u8]) -> Option<(String, Account)> {
        let peer = Peer::of_http(client);
        let refused = |reason: &str| Refused { user: user.to_owned(), reason: reason.to_owned() };
        let Refused { user, reason } = if self.mechanisms.on(client.tls, false).next().is_some() {
            let [user, password] = [user.as_bytes(), password].map(Bytes::copy_from_slice);
            match self
                .verify(&peer, sasl::Credentials { user, password })
                .await
                .map(|it| self.check_address(&peer, it?))
            {
                Some(Ok(Admitted { user, account, .. })) => return Some((user, account)),
                Some(Err(refused)) => refused,
                None => refused("too many passwords are waiting to be checked"),
            }
        } else {
            refused("--sasl-mechanisms or --sasl-tls-only forbids passwords and tokens on this port")
        };
        self.refuse(&peer, &user, &reason).await;
        None
    }

    /// The last step of every login, whatever its credentials.
    pub(crate) fn check_address(&self, peer: &Peer, admitted: Admitted) -> Result<Admitted, Refused> {
        let (person, is_local) =
            (Principal::parse(&admitted.user).person(), peer.ip().is_some_and(|ip| ip.to_canonical().is_loopback()));
        if is_local || !self.loopback_users.iter().any(|user| user == person) {
            return Ok(admitted);
        }
        let reason = "this user can log in only from a loopback address; use another, or remove it from --loopback-user \
                      (in a container, set loopback_users = none)";
        Err(Refused { user: admitted.user, reason: reason.to_owned() })
    }

    /// Counts and logs a refused login, and waits for the delay that slows down guessing.
    pub(crate) async fn refuse(&self, peer: &Peer, user: &str, reason: &str) {
        self.refused_logins.inc();
        self.throttle.refuse(peer, user, reason).await;
    }

    /// Like [`Self::refuse`], for a login without readable credentials. The metric does not count those.
    pub(crate) async fn refuse_malformed(&self, peer: &Peer, reason: &str) {
        self.throttle.refuse(peer, "", reason).await;
    }

    pub(crate) fn is_file_user(&self, user: &str) -> bool {
        self.passwords.account_of(user) == Some(Account::Elsewhere)
    }

    /// Checks a password or a token. Returns `None` if the wait for a hashing slot exceeds the handshake timeout.
    pub(crate) async fn verify(
        &self,
        peer: &Peer,
        credentials: sasl::Credentials,
    ) -> Option<Result<Admitted, Refused>> {
        let sasl::Credentials { user, password } = credentials;
        let is_token = sasl::is_token(&password);
        if is_token && self.tokens.is_enabled() {
            return Some(self.verify_token(&password).await);
        }
        let (passwords, name) = (self.passwords.clone(), String::from_utf8_lossy(&user).into_owned());
        let account = if passwords.is_quick(&user, &password) {
            passwords.verify(&user, &password)
        } else {
            let turn = tokio::time::timeout(self.hashing_timeout, self.throttle.turn(peer)).await.ok()?;
            // The thread holds the slot, because hashing continues if the client disconnects.
            tokio::task::spawn_blocking(move || (passwords.verify(&user, &password), turn).0).await.unwrap_or(None)
        };
        let reason = match is_token {
            true => "the password looks like a token, but login by token is not enabled",
            false => "wrong user or password",
        };
        let unusable = account.is_none().then(|| self.passwords.unusable_hash(&name)).flatten();
        Some(Self::admit(name, account, unusable.as_deref().unwrap_or(reason)))
    }

    pub(crate) fn people(&self) -> Vec<Person> {
        self.people.list()
    }

    pub(crate) fn verify_certificate(&self, name: &str) -> Result<Admitted, Refused> {
        let reason = "the user named in the client certificate does not exist";
        Self::admit(name.to_owned(), self.passwords.account_of(name), reason)
    }

    pub(crate) async fn verify_token(&self, token: &[u8]) -> Result<Admitted, Refused> {
        let verified = self.tokens.verify(token).await.map_err(|reason| Refused { user: String::new(), reason })?;
        self.people.note_login(&verified);
        let (user, proof) = (verified.user, Proof::Token { expires: verified.expires });
        if Principal::parse(&user).has_roles() {
            return Err(Refused { user, reason: RESERVED_NAME.to_owned() });
        }
        let reason: String = match self.passwords.account_of(&user) {
            Some(account @ Account::Recorded) if !self.passwords.has_stored_password(&user) => {
                return Ok(Admitted { user, account, proof });
            }
            Some(Account::Elsewhere) => "is in the users file, and needs its password".into(),
            Some(_) => "has a password; tokens are only for users without one".into(),
            None => match verified.by_groups {
                Some(Ok((user, account))) if account == Account::Elsewhere || self.has_stored_role(&user) => {
                    return Ok(Admitted { user, account, proof });
                }
                Some(Ok((name, _))) => {
                    format!("would be {name:?}, but none of these roles is a stored user; create them")
                }
                Some(Err(reason)) => reason,
                None => "does not exist; create it without a password".into(),
            },
        };
        // Repeat the name, because the log truncates its `user` field and a ServiceAccount's name can be long.
        Err(Refused { reason: format!("the token's user {user:?} {reason}"), user })
    }

    fn has_stored_role(&self, name: &str) -> bool {
        Principal::parse(name).grantees().any(|role| self.passwords.is_stored(&role))
    }

    pub(crate) fn token_endpoint(&self) -> Option<http::Uri> {
        self.tokens.token_endpoint()
    }

    /// Returns the user that the credentials name, if it exists and has a password. Does not check the password.
    pub(crate) fn password_user(&self, sasl::Credentials { user, password }: &sasl::Credentials) -> Option<Admitted> {
        let user =
            std::str::from_utf8(user).ok().filter(|_| !(sasl::is_token(password) && self.tokens.is_enabled()))?;
        let account = self.passwords.account_of(user).filter(|_| !Principal::parse(user).has_roles())?;
        let has_password = account != Account::Recorded || self.passwords.has_stored_password(user);
        has_password.then(|| Admitted { user: user.to_owned(), account, proof: Proof::Lasting })
    }

    fn admit(user: String, account: Option<Account>, reason: &str) -> Result<Admitted, Refused> {
        match account {
            _ if Principal::parse(&user).has_roles() => Err(Refused { user, reason: RESERVED_NAME.to_owned() }),
            Some(account) => Ok(Admitted { user, account, proof: Proof::Lasting }),
            None => Err(Refused { user, reason: reason.to_owned() }),
        }
    }
}
