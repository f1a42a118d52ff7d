//! The settings of a connection, and the first connect.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use understudy_protocol::ClientConfig;
use understudy_text::url::host_and_port;

use crate::connection::Connection;
use crate::driver::{Driver, Listener, Settings};
use crate::error::{Error, Result, short};
use crate::event::Failure;
use crate::locator::{Locator, LocatorConfig};
use crate::router::{Router, SET_PLACEHOLDER};
use crate::transport::Tls;
use crate::upstream::UpstreamConfig;
use crate::url::{Host, PLAIN_PORT, TLS_PORT, Url};

/// The longest session timeout that a broker grants.
const MAX_SESSION_TIMEOUT: Duration = Duration::from_secs(300);

/// The library's reaction to a lost link or a new primary. In every mode, it calls the
/// [failure listener](ConnectionBuilder::on_failure).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Failover {
    /// Resume the session. Calls pause and then continue; each takes effect once. Consumers, unacknowledged deliveries,
    /// exclusive queues, open transactions and direct replies survive. If the session cannot be resumed, the connection
    /// fails.
    #[default]
    Transparent,
    /// Start a new session, and recreate the channels with their modes and prefetch counts, the consumers, and the
    /// exchanges, queues and bindings that this connection declared. All handles stay valid.
    ///
    /// Unanswered calls and confirms fail with [`Error::OutcomeUnknown`], and unconfirmed publishes may be lost.
    /// Unacknowledged messages are delivered again. An open transaction fails at its commit with [`Error::RolledBack`].
    /// The messages in exclusive queues, and the direct replies to earlier requests, are lost.
    Automatic,
    /// Fail the connection. The application connects again and restores its own state.
    Application,
}

/// Configures a [`Connection`]. It can be cloned, and can connect any number of times.
///
/// ```no_run
/// # async fn example() -> understudy_client::Result<()> {
/// use understudy_client::{Connection, Failover};
///
/// let connection = Connection::builder()
///     .hosts(["broker-0:5672", "broker-1:5672"])
///     .credentials("app", "secret")
///     .failover(Failover::Automatic)
///     .on_failure(|failure| eprintln!("{} (recovering: {})", failure.error, failure.recovering))
///     .connect()
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use]
pub struct ConnectionBuilder {
    hosts: Vec<Host>,
    /// Whether the URLs, if any, start with `amqps://`.
    is_amqps: Option<bool>,
    tls: Option<Tls>,
    locator: Option<Locator>,
    router: Option<Router>,
    set_address: Option<String>,
    user: String,
    password: String,
    virtual_host: String,
    name: Option<String>,
    failover: Failover,
    connect_timeout: Duration,
    reconnect_timeout: Duration,
    session_timeout: Duration,
    max_buffered_bytes: usize,
    listener: Option<Listener>,
    /// The first bad setting, which `connect` reports.
    invalid: Option<Error>,
}

impl ConnectionBuilder {
    /// Adds the hosts of a URL, and takes its user, password and virtual host if it has them. Call it again to add more
    /// brokers of the same cluster or group.
    ///
    /// The form is `amqp[s]://[USER[:PASSWORD]@]HOST[:PORT][,HOST[:PORT]...][/VHOST]`. The default port is 5672, or 5671
    /// with TLS. Percent-encode reserved characters in the user, password and virtual host. An empty path does not
    /// change the virtual host. `amqps://` requires [`tls`](Self::tls).
    pub fn url(mut self, url: &str) -> Self {
        let url = match Url::parse(url) {
            Ok(url) => url,
            Err(error) => return self.refuse(error),
        };
        if *self.is_amqps.get_or_insert(url.is_tls) != url.is_tls {
            return self.refuse(Error::InvalidUrl("amqp:// and amqps:// cannot be mixed".to_owned()));
        }
        self.hosts.extend(url.hosts);
        self.user = url.user.unwrap_or(self.user);
        self.password = url.password.unwrap_or(self.password);
        self.virtual_host = url.virtual_host.unwrap_or(self.virtual_host);
        self
    }

    /// Adds brokers, each as `HOST` or `HOST:PORT`. A name may resolve to several brokers. One reachable broker is
    /// enough, if the client can reach the addresses that it announces for the others. In a group, add a broker of every
    /// set, or use [`set_address`](Self::set_address).
    pub fn hosts(mut self, hosts: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        for host in hosts {
            match Host::parse(host.as_ref()) {
                Ok(host) => self.hosts.push(host),
                Err(problem) => return self.refuse(Error::invalid(problem)),
            }
        }
        self
    }

    /// Sets the user and password. The default is `guest` for both.
    ///
    /// To log in with a token, pass it as the password, with any user name. Renew it with [`Connection::update_secret`].
    pub fn credentials(self, user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: password.into(), ..self }
    }

    /// Sets the virtual host. The default is `/`.
    pub fn virtual_host(self, name: impl Into<String>) -> Self {
        Self { virtual_host: name.into(), ..self }
    }

    /// Sets the name under which the broker lists the connection.
    pub fn name(self, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), ..self }
    }

    /// Encrypts the connection, and verifies the brokers' certificates.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use understudy_client::{Connection, Tls};
    ///
    /// let tls = Tls::new(&std::fs::read("ca.crt")?, "orders.shop.svc")?;
    /// let connection = Connection::builder().url("amqps://app:secret@orders.shop.svc").tls(tls).connect().await?;
    /// # Ok(()) }
    /// ```
    pub fn tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Finds the primary through `locator`, which has its own addresses and TLS settings. By default, each connection
    /// keeps one extra socket to every broker; connections that share a locator share those sockets.
    pub fn locator(self, locator: Locator) -> Self {
        Self { locator: Some(locator), ..self }
    }

    /// Sets the address of the sets of a group that are not among the hosts, as `HOST:PORT` with `{set}` for the set's name,
    /// such as `{set}-nodes.shop.svc:5672`.
    pub fn set_address(self, template: impl Into<String>) -> Self {
        let template = template.into();
        let example = template.replace(SET_PLACEHOLDER, "set");
        if example == template || !matches!(host_and_port(&example), Ok((_, Some(_)))) {
            return self.refuse(Error::invalid("the set address must be HOST:PORT with {set} in the host"));
        }
        Self { set_address: Some(template), ..self }
    }

    /// Finds the sets of a group through `router`, which has its own addresses and TLS settings for each set. Connections
    /// that share a router share its sockets, and take turns among the sets of a spread virtual host.
    pub fn router(self, router: Router) -> Self {
        Self { router: Some(router), ..self }
    }

    /// Sets the failover mode. The default is [`Failover::Transparent`].
    pub fn failover(self, failover: Failover) -> Self {
        Self { failover, ..self }
    }

    /// Sets how long [`connect`](Self::connect) tries to reach a primary. The default is 10 seconds.
    pub fn connect_timeout(self, timeout: Duration) -> Self {
        Self { connect_timeout: timeout, ..self }
    }

    /// Sets how long the library tries to reach a primary after a failure. The default is 60 seconds.
    pub fn reconnect_timeout(self, timeout: Duration) -> Self {
        Self { reconnect_timeout: timeout, ..self }
    }

    /// Sets how long the broker keeps a [transparent](Failover::Transparent) session that has no link: from 1 ms to 300
    /// seconds, by default 10 seconds. If the process dies, its unacknowledged messages are requeued only after this time.
    pub fn session_timeout(self, timeout: Duration) -> Self {
        if timeout < Duration::from_millis(1) || timeout > MAX_SESSION_TIMEOUT {
            return self.refuse(Error::invalid(format!("the session timeout is {timeout:?}; use 1 ms to 300 s")));
        }
        Self { session_timeout: timeout, ..self }
    }

    /// Sets the size of the send buffer, which holds messages until the broker has stored them. Publishing waits while
    /// it is full, or holds 8,192 requests. The default is 16 MiB. Open transactions do not count.
    pub fn max_buffered_bytes(self, bytes: usize) -> Self {
        if bytes == 0 {
            return self.refuse(Error::invalid("max_buffered_bytes is 0, so nothing could be published"));
        }
        Self { max_buffered_bytes: bytes, ..self }
    }

    /// Sets the failure listener. It is called for every failure of an open connection, in every mode, whether or not the
    /// library recovers. If recovery fails, it is called again, with [`Failure::recovering`] false.
    ///
    /// It runs on the connection's task, before any call fails because of the failure. It must not block.
    pub fn on_failure(self, listener: impl Fn(&Failure) + Send + Sync + 'static) -> Self {
        Self { listener: Some(Arc::new(listener)), ..self }
    }

    /// Connects to the primary and starts a session.
    ///
    /// # Errors
    /// [`Error::InvalidUrl`] or [`Error::InvalidArgument`] for a bad setting, [`Error::Unreachable`] if no primary answers
    /// in time, and [`Error::ConnectionFailed`] if the broker refuses the login, the virtual host or the session.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub async fn connect(&self) -> Result<Connection> {
        if let Some(error) = &self.invalid {
            return Err(error.clone());
        }
        let settings = Settings {
            virtual_host: short("virtual host", &self.virtual_host)?,
            router: self.start_router()?,
            upstream: self.upstream_config(),
            failover: self.failover,
            listener: self.listener.clone(),
        };
        Driver::start(settings, self.connect_timeout).await
    }

    fn start_router(&self) -> Result<Router> {
        let Some(router) = &self.router else {
            return Ok(Router::discovering(self.start_locator()?, self.set_address.clone()));
        };
        if !self.hosts.is_empty() || self.tls.is_some() || self.locator.is_some() || self.set_address.is_some() {
            return Err(Error::invalid(
                "a router has its own addresses and TLS settings; do not also set a URL, hosts, TLS, a locator or a set \
                 address",
            ));
        }
        Ok(router.clone())
    }

    fn start_locator(&self) -> Result<Locator> {
        let problem = match (&self.locator, self.is_amqps, &self.tls) {
            (Some(locator), None, None) if self.hosts.is_empty() => return Ok(locator.clone()),
            (Some(_), ..) => "a locator has its own addresses and TLS settings; do not also set a URL, hosts or TLS",
            _ if self.hosts.is_empty() => "no broker was given; set a URL or hosts",
            (_, Some(true), None) => "amqps:// needs the CA certificates to trust; pass them to ConnectionBuilder::tls",
            (_, Some(false), Some(_)) => "TLS is configured, but the URL starts with amqp://; use amqps://",
            _ => {
                let port = if self.tls.is_some() { TLS_PORT } else { PLAIN_PORT };
                let addresses = self.hosts.iter().map(|host| host.address(port)).collect();
                return Ok(Locator::start(LocatorConfig { addresses, tls: self.tls.clone() }));
            }
        };
        Err(Error::invalid(problem))
    }

    fn upstream_config(&self) -> UpstreamConfig {
        let mut client_properties = ClientConfig::default()
            .client_properties
            .with("product", env!("CARGO_PKG_NAME"))
            .with("version", env!("CARGO_PKG_VERSION"));
        if let Some(name) = &self.name {
            client_properties = client_properties.with("connection_name", name.as_str());
        }
        let resume = self.failover == Failover::Transparent;
        UpstreamConfig {
            user: self.user.clone(),
            password: self.password.clone(),
            client_properties,
            session_timeout: if resume { self.session_timeout } else { Duration::ZERO },
            resume_timeout: self.reconnect_timeout,
            resume,
            max_buffered_bytes: self.max_buffered_bytes,
        }
    }

    fn refuse(mut self, error: Error) -> Self {
        self.invalid.get_or_insert(error);
        self
    }
}

impl Default for ConnectionBuilder {
    fn default() -> Self {
        Self {
            hosts: Vec::new(),
            is_amqps: None,
            tls: None,
            locator: None,
            router: None,
            set_address: None,
            user: "guest".to_owned(),
            password: "guest".to_owned(),
            virtual_host: "/".to_owned(),
            name: None,
            failover: Failover::default(),
            connect_timeout: Duration::from_secs(10),
            reconnect_timeout: Duration::from_secs(60),
            session_timeout: Duration::from_secs(10),
            max_buffered_bytes: 16 << 20,
            listener: None,
            invalid: None,
        }
    }
}

impl fmt::Debug for ConnectionBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionBuilder")
            .field("hosts", &self.hosts)
            .field("user", &self.user)
            .field("virtual_host", &self.virtual_host)
            .field("failover", &self.failover)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use understudy_testkit::Authority;

    use super::*;

    /// Runs without a runtime, so a builder that went on to connect would panic.
    #[test]
    fn contradictory_settings_are_refused_before_connecting() {
        let tls = Tls::new(Authority::new().certificate.as_bytes(), "localhost").unwrap();
        let builder = Connection::builder;
        for (builder, expected) in [
            (builder(), "no broker was given"),
            (builder().url("amqps://127.0.0.1:1"), "needs the CA certificates"),
            (builder().url("amqp://127.0.0.1:1").tls(tls), "use amqps://"),
            (builder().url("amqp://127.0.0.1:1").url("amqps://127.0.0.1:2"), "cannot be mixed"),
            (builder().hosts(["127.0.0.1:port"]), "a port must be"),
            (builder().session_timeout(Duration::from_secs(301)), "use 1 ms to 300 s"),
            (builder().set_address("broker:5672"), "with {set} in the host"),
            (builder().set_address("{set}.shop.svc"), "must be HOST:PORT"),
            (builder().max_buffered_bytes(0), "nothing could be published"),
            (builder().virtual_host("v".repeat(256)), "AMQP allows 255"),
        ] {
            let error = futures::FutureExt::now_or_never(builder.connect()).unwrap().unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
