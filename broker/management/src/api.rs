//! The way of a request: find the route, check its origin, log in, reserve memory, check access, run the handler, and log a change.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, Request};
use tokio::time::{Instant, timeout_at};
use understudy_core::Account;

use crate::error::{ApiError, Result};
use crate::request::budget::Reservation;
use crate::request::call::Call;
use crate::request::context::{ApiContext, Settings};
use crate::request::load::{Growth, Load};
use crate::request::logins::Logins;
use crate::request::warnings::Warnings;
use crate::request::{body, cross_site, sending, unread};
use crate::response::Response;
use crate::routes::Routes;
use crate::sets::{Asked, Routed, Sets};
use crate::state::access::{User, access_of};
use crate::state::connections::Connections;
use crate::state::events::EventLog;
use crate::state::host::{Caller, Client, Host, NodeReport};
use crate::state::primary::Replica;
use crate::state::statistics::{QueueMetrics, Totals};

/// The largest request body, as in RabbitMQ. The caller of [`Api::handle`] enforces it while reading.
pub const MAX_BODY_BYTES: usize = 10 << 20;

/// How long a request may wait, mostly for its commit.
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Api {
    context: Arc<ApiContext>,
    sets: Box<dyn Sets>,
    logins: Logins,
    routes: Routes,
}

/// A backup's progress in copying one primary's statistics.
pub struct StatisticsPull {
    api: Arc<Api>,
    marks_after: u64,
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
        let context = Arc::new(ApiContext::new(host, replica, settings, connections));
        let (checker, sampler) = (context.clone(), context.clone());
        tokio::spawn(async move { checker.monitor().keep_up(checker.host(), checker.primary()).await });
        tokio::spawn(async move { sampler.statistics().keep_up(sampler.primary()).await });
        Arc::new(Self { context, sets, logins: Logins::default(), routes: Routes::new() })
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
        self.context.report()
    }

    /// The figures of at most `limit` queues, preferring stuck and deep ones. Empty unless this replica is the primary.
    pub async fn queue_metrics(&self, limit: usize) -> Arc<QueueMetrics> {
        self.context.statistics().queue_metrics(self.context.primary(), limit).await
    }

    /// The cluster's totals. `None` unless this replica is the primary, and answers promptly.
    pub async fn totals(&self) -> Option<Totals> {
        Totals::read(self.context.primary(), self.context.connections().len()).await
    }

    /// Waits until a user who has logged in may send a body of this size. This works in any role.
    ///
    /// # Errors
    /// If the user has too many requests.
    pub async fn reserve_upload(&self, user: &str, bytes: usize) -> std::result::Result<Reservation, ApiError> {
        let _waiting = self.context.budget().admit(user)?;
        Ok(self.context.budget().reserve_upload(user, bytes).await)
    }

    /// This process's problems and events, for another replica's [`Host::peer_health`].
    pub fn health(&self) -> serde_json::Value {
        serde_json::json!(self.context.monitor().health(self.context.primary()))
    }

    /// Takes the operator's report on this cluster. Returns whether it is valid.
    pub fn note_operator_report(&self, json: &[u8]) -> bool {
        self.context.monitor().note_operator(self.context.primary().status().epoch, json)
    }

    pub fn event_log(&self) -> Arc<EventLog> {
        self.context.monitor().event_log().clone()
    }

    /// The bytes of memory that requests have reserved.
    pub fn reserved_bytes(&self) -> usize {
        self.context.budget().reserved_bytes()
    }

    /// Answers a [`StatisticsPull::request`]. `None` if it is malformed.
    pub fn share_statistics(&self, request: &[u8]) -> Option<Vec<u8>> {
        self.context.statistics().share(request)
    }

    /// The times of messages, for [`Self::restore_message_times`]. `saved` is the index up to which they were returned
    /// last. `None` if nothing has been committed since.
    pub fn save_message_times(&self, saved: &mut u64) -> Option<Vec<u8>> {
        self.context.statistics().save_message_times(saved)
    }

    pub fn restore_message_times(&self, saved: &[u8]) {
        self.context.statistics().restore_message_times(saved);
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
            let admitted = self.context.budget().admit(user.name())?;
            let reservation =
                self.context.budget().reserve(user.name(), self.load_of(&user, &request).await?, asked.is_some()).await;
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
            let mut response =
                outcome.unwrap_or_else(|_| Err(api.timed_out(&method))).unwrap_or_else(ApiError::into_response);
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
            Some(growth) => self.context.primary().inspect(move |core| growth.bytes(core)).await?,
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
        let user: User = user.acting_as(route.need);
        // The original keeps its reservation.
        let _upload = request.body().clone();
        let request = if request.method().is_safe() { request } else { body::normalise(request, &warnings).await? };
        let members = self.sets.members().await.map(Arc::new);
        let call = Call::new(self.context.clone(), user, caller, parameters, request, members.clone(), warnings);
        let vhost = call.optional("vhost");
        call.user().check(route.need, vhost.as_ref())?;
        if let Some(vhost) = vhost
            && !self.context.primary().inspect(move |core| core.has_vhost(&vhost)).await?
        {
            return Err(ApiError::not_found());
        }
        if asked.is_none() {
            unread::warn(&call, route.path);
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
        let (name, account) = self.context.host().authenticate(client, &name, &password).await.ok_or_else(refused)?;
        if attempt.succeed() {
            tracing::info!(user = ?name, %client, "logged in to the management API");
        }
        if account == Account::OpenGuest {
            cross_site::check_host_is_local(headers)?;
        }
        let asked: String = name.clone();
        let access = self.context.primary().inspect(move |core| access_of(core, &asked, account)).await?;
        if access.is_empty() { Err(refused()) } else { Ok(User::new(name, account, access)) }
    }

    fn timed_out(&self, method: &Method) -> ApiError {
        let cause = self.context.primary().confirms_held().map(|held| format!(" ({held})")).unwrap_or_default();
        let seconds = TIMEOUT.as_secs();
        let remedy: &str = if method.is_safe() { "try again later" } else { "a change may still be applied" };
        ApiError::unavailable(format!("no answer within {seconds} s{cause}; {remedy}"))
    }
}

impl StatisticsPull {
    pub fn new(api: Arc<Api>) -> Self {
        Self { api, marks_after: 0 }
    }

    /// For the primary's [`Api::share_statistics`].
    pub fn request(&self) -> Vec<u8> {
        self.api.context.statistics().pull_request(self.api.context.primary(), self.marks_after)
    }

    /// Returns whether the primary may have more.
    pub fn accept(&mut self, reply: &[u8]) -> bool {
        self.api.context.statistics().accept(&mut self.marks_after, reply)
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
