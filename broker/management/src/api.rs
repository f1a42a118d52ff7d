//! The way of a request: find the route, check its origin, log in, reserve memory, check access, run the handler, and log a change.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Request};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use understudy_core::Account;
use understudy_journal::LogReader;
use understudy_node::{ClientEvent, Event, Shared};
use understudy_record::ShortStr;

use crate::access::User;
use crate::budget::{Budget, Reservation};
use crate::call::Call;
use crate::connections::Connections;
use crate::error::{ApiError, Result};
use crate::events::EventLog;
use crate::host::{Client, Host, NodeReport};
use crate::load::{Growth, Load};
use crate::logins::Logins;
use crate::primary::Primary;
use crate::problems::Monitor;
use crate::response::Response;
use crate::routes::Routes;
use crate::sets::{Asked, Routed, Sets};
use crate::statistics::{QueueMetrics, Statistics, Totals};
use crate::warnings::Warnings;
use crate::{body, cross_site, sending};

/// The largest request body, as in RabbitMQ. The caller of [`Api::handle`] enforces it while reading.
pub const MAX_BODY_BYTES: usize = 10 << 20;

/// How long a request may wait, mostly for its commit.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The channels to this process's replica.
pub struct Replica {
    pub events: mpsc::Sender<Event>,
    pub clients: mpsc::Sender<ClientEvent>,
    pub shared: Arc<Shared>,
    pub reader: LogReader,
}

pub struct Settings {
    pub cluster: String,
    /// The version of RabbitMQ that clients should assume.
    pub compatible_version: &'static str,
    /// There is no users file, so the built-in user `guest` can log in.
    pub admits_guest: bool,
    pub max_message_bytes: u64,
    pub max_connections: usize,
}

/// Settings beyond [`Settings`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The bytes of memory that the process may use. The API's budget follows from it.
    pub memory_limit: u64,
    /// Also redact the passwords of a link for an administrator who reads its parameter.
    pub redacts_link_passwords: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { memory_limit: u64::MAX, redacts_link_passwords: false }
    }
}

/// The sender of a request.
#[derive(Clone, Debug)]
pub enum Caller {
    /// Logs in with the request's `Authorization` header.
    Client(Client),
    /// Has shown the cluster's gRPC certificate, and has full access. The text names it in the log.
    Administrator(String),
}

pub struct Api {
    host: Box<dyn Host>,
    sets: Box<dyn Sets>,
    primary: Primary,
    settings: Settings,
    connections: Arc<Connections>,
    statistics: Statistics,
    monitor: Monitor,
    logins: Logins,
    routes: Routes,
    options: Options,
    budget: Budget,
}

impl Api {
    /// Also starts the task that samples rates.
    pub fn start(
        host: Box<dyn Host>,
        sets: Box<dyn Sets>,
        replica: Replica,
        settings: Settings,
        connections: Arc<Connections>,
    ) -> Arc<Self> {
        Self::start_with(host, sets, replica, settings, connections, Options::default())
    }

    pub fn start_with(
        host: Box<dyn Host>,
        sets: Box<dyn Sets>,
        replica: Replica,
        settings: Settings,
        connections: Arc<Connections>,
        options: Options,
    ) -> Arc<Self> {
        let (primary, statistics, logins) = (Primary::new(replica), Statistics::default(), Logins::default());
        let api = Arc::new(Self {
            host,
            sets,
            primary,
            settings,
            connections,
            statistics,
            logins,
            monitor: Monitor::default(),
            routes: Routes::new(),
            options,
            budget: Budget::new(options.memory_limit),
        });
        let checker: Arc<Self> = api.clone();
        tokio::spawn(async move { checker.monitor.keep_up(&checker).await });
        let sampler = api.clone();
        tokio::spawn(async move { sampler.statistics.keep_up(&sampler.primary).await });
        api
    }

    /// Answers a request under `/api`. A replica that is not the primary answers 503.
    pub async fn handle(self: &Arc<Self>, caller: Caller, request: Request<Bytes>) -> Response {
        self.admit(caller, request, None).await
    }

    /// Answers a request that another set of the group has passed on, without passing it on again.
    pub async fn handle_for_set(self: &Arc<Self>, caller: Caller, request: Request<Bytes>) -> Response {
        let asked = Asked::of(request.headers());
        self.admit(caller, request, Some(asked)).await
    }

    async fn admit(self: &Arc<Self>, caller: Caller, request: Request<Bytes>, asked: Option<Asked>) -> Response {
        // The console has its own login form, and does not want the browser's.
        let challenges = !request.headers().contains_key("x-requested-with");
        let response = self.answer(caller, request, asked).await.unwrap_or_else(ApiError::into_response);
        crate::response::with_challenge(response, challenges)
    }

    /// This process's report, in any role.
    pub fn report(&self) -> NodeReport {
        NodeReport { failovers: self.statistics.failovers(), ..self.host.own_report() }
    }

    /// The figures of at most `limit` queues, the deepest first. Empty unless this replica is the primary.
    pub async fn queue_metrics(&self, limit: usize) -> Arc<QueueMetrics> {
        self.statistics.queue_metrics(&self.primary, limit).await
    }

    /// The cluster's totals. `None` unless this replica is the primary, and answers promptly.
    pub async fn totals(&self) -> Option<Totals> {
        Totals::read(&self.primary, self.connections.len()).await
    }

    /// Waits until a user who has logged in may send a body of this size. This works in any role.
    ///
    /// # Errors
    /// If the user has too many requests.
    pub async fn reserve_upload(&self, user: &str, bytes: usize) -> std::result::Result<Reservation, ApiError> {
        let _waiting = self.budget.admit(user)?;
        Ok(self.budget.reserve_upload(user, bytes).await)
    }

    /// This process's problems and events, for another replica's [`Host::peer_health`].
    pub fn health(&self) -> serde_json::Value {
        serde_json::json!(self.monitor.health(self))
    }

    /// Takes the operator's report on this cluster. Returns whether it is valid.
    pub fn note_operator_report(&self, json: &[u8]) -> bool {
        self.monitor.note_operator(self.primary.status().epoch, json)
    }

    pub fn event_log(&self) -> Arc<EventLog> {
        self.monitor.event_log().clone()
    }

    pub(crate) fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// The bytes of memory that requests have reserved.
    pub fn reserved_bytes(&self) -> usize {
        self.budget.reserved_bytes()
    }

    pub(crate) fn options(&self) -> Options {
        self.options
    }

    pub(crate) fn host(&self) -> &dyn Host {
        &*self.host
    }

    pub(crate) fn primary(&self) -> &Primary {
        &self.primary
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn connections(&self) -> &Connections {
        &self.connections
    }

    pub(crate) fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    /// Nothing outlives a client that disconnects before its request has its reservation.
    async fn answer(
        self: &Arc<Self>,
        caller: Caller,
        request: Request<Bytes>,
        asked: Option<Asked>,
    ) -> Result<Response> {
        let deadline = Instant::now() + TIMEOUT;
        let admission = async {
            let (user, client) = match &caller {
                Caller::Administrator(name) => (User::administrator(name), "gRPC".to_owned()),
                Caller::Client(client) => {
                    cross_site::check_origin(request.method(), request.headers())?;
                    (self.log_in(client, request.headers()).await?, client.to_string())
                }
            };
            let admitted = self.budget.admit(user.name())?;
            let reservation =
                self.budget.reserve(user.name(), self.load_of(&user, &request).await?, asked.is_some()).await;
            Ok::<_, ApiError>((user, client, reservation.and(admitted)))
        };
        let busy =
            |_| ApiError::unavailable("too many requests are in progress, and nothing was changed; try again later");
        let (user, client, reservation) = timeout_at(deadline, admission).await.map_err(busy)??;
        let api = self.clone();
        // A task of its own, so that a change is finished and logged even if the client disconnects.
        let task = tokio::spawn(async move {
            let (name, method, path) =
                (user.name().to_owned(), request.method().clone(), request.uri().path().to_owned());
            let warnings = Warnings::default();
            let outcome = timeout_at(deadline, api.run(user, caller, request, asked, warnings.clone())).await;
            let mut response = outcome.unwrap_or_else(|_| Err(api.timed_out())).unwrap_or_else(ApiError::into_response);
            if !method.is_safe() {
                let status = response.status().as_u16();
                tracing::info!(user = ?name, %client, %method, ?path, status, "management request");
            }
            if response.status().is_success() {
                warnings.report(&name, &method, &mut response);
            }
            sending::with_reservation(response, reservation)
        });
        Ok(task.await?)
    }

    /// A request that will be refused at once needs no memory.
    async fn load_of(&self, user: &User, request: &Request<Bytes>) -> Result<Load> {
        let found = self.routes.find(request.method(), request.uri().path()).ok();
        let route = found.map(|(route, _)| route).filter(|route| user.check(route.need, None).is_ok());
        let bytes = match route.map(|route| Growth::of(request.method(), route.path, request.body().len())) {
            Some(Growth::Known(load)) => return Ok(load),
            Some(growth) => self.primary.inspect(move |core| growth.bytes(core)).await?,
            None => 0,
        };
        Ok(Load { bytes, waits_for_commit: false })
    }

    async fn run(
        self: &Arc<Self>,
        user: User,
        caller: Caller,
        request: Request<Bytes>,
        asked: Option<Asked>,
        warnings: Warnings,
    ) -> Result<Response> {
        let (route, parameters) = self.routes.find(request.method(), request.uri().path())?;
        user.check(route.need, None)?;
        // The original keeps its reservation.
        let _upload = request.body().clone();
        let request = if request.method().is_safe() { request } else { body::normalise(request, &warnings).await? };
        let members = self.sets.members().await.map(Arc::new);
        let call = Call::new(self.clone(), user, caller, parameters, request, members.clone(), warnings);
        let vhost = call.optional("vhost");
        call.user().check(route.need, vhost.as_ref())?;
        if let Some(vhost) = vhost
            && !self.primary.inspect(move |core| core.has_vhost(&vhost)).await?
        {
            return Err(ApiError::not_found());
        }
        if asked.is_none() {
            crate::unread::warn(&call, route.path);
        }
        let Some(members) = members else { return (route.handler)(call).await };
        let routed = Routed::new(&*self.sets, &members, call, route.path, route.handler)?;
        match asked {
            Some(asked) => routed.serve(asked).await,
            None => routed.route().await,
        }
    }

    async fn log_in(&self, client: &Client, headers: &HeaderMap) -> Result<User> {
        let missing =
            || ApiError::unauthorised("Login failed: send a user name and password with HTTP Basic authentication");
        let (name, password) = credentials(headers).ok_or_else(missing)?;
        let attempt = self.logins.begin(client.address.ip(), &name, &password).await?;
        let refused = || ApiError::unauthorised("Login failed");
        let (name, account) = self.host.authenticate(client, &name, &password).await.ok_or_else(refused)?;
        if attempt.succeed() {
            tracing::info!(user = ?name, %client, "logged in to the management API");
        }
        if account == Account::OpenGuest {
            cross_site::check_host_is_local(headers)?;
        }
        // A name in the users file may be longer, and is not looked up.
        let stored = ShortStr::try_from(name.as_str()).unwrap_or_default();
        let access = self.primary.inspect(move |core| core.user_access(&stored, account)).await?;
        Ok(User::new(name, account, access.ok_or_else(refused)?))
    }

    fn timed_out(&self) -> ApiError {
        let cause = self.primary.confirms_held().map(|held| format!(" ({held})")).unwrap_or_default();
        let seconds = TIMEOUT.as_secs();
        ApiError::unavailable(format!("no answer within {seconds} s{cause}; a change may still be applied"))
    }
}

/// A bearer token counts as the password of an empty user name.
fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some((String::new(), encoded.trim().into()));
    }
    let decoded = understudy_text::decode_base64(encoded).filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let mut halves = decoded.splitn(2, |byte| *byte == b':');
    Some((String::from_utf8(halves.next()?.to_vec()).ok()?, halves.next()?.to_vec()))
}
