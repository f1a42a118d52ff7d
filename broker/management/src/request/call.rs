//! A request as its handler sees it: the user, the decoded path and query, and the body.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use serde_json::{Map, Value};
use understudy_definitions::{Entry, to_arguments};
use understudy_proto::admin_change::Change;
use understudy_proto::admin_outcome::Kind;
use understudy_proto::{AdminChange, AdminOutcome};
use understudy_record::ShortStr;

use crate::error::{ApiError, Result};
use crate::request::bounds::{MAX_OBJECT_BYTES, MAX_TABLE_BYTES};
use crate::request::context::ApiContext;
use crate::request::warnings::{Fields, Warnings};
use crate::state::access::User;
use crate::state::direct::Direct;
use crate::state::host::{Caller, Client};
use crate::state::members::Members;
use crate::state::placement::Placements;
use crate::state::primary::Primary;

/// The decoded values of a path's placeholders.
pub(crate) type Parameters = BTreeMap<String, Bytes>;

/// The decoded query.
#[derive(Clone)]
pub(crate) struct QueryPairs(BTreeMap<String, String>);

#[derive(Clone)]
pub(crate) struct Call {
    api: Arc<ApiContext>,
    user: User,
    caller: Caller,
    parameters: Parameters,
    query: QueryPairs,
    request: Request<Bytes>,
    /// `None` outside a group.
    members: Option<Arc<Members>>,
    /// The objects in the answer get a field `set`.
    names_set: bool,
    /// The answer will be merged with those of other sets.
    part: Option<Arc<Placements>>,
    warnings: Warnings,
}

impl Call {
    pub(crate) fn new(
        api: Arc<ApiContext>,
        user: User,
        caller: Caller,
        parameters: Parameters,
        request: Request<Bytes>,
        members: Option<Arc<Members>>,
        warnings: Warnings,
    ) -> Self {
        let query = QueryPairs::parse(request.uri().query().unwrap_or_default());
        Self { api, user, caller, parameters, query, request, members, names_set: false, part: None, warnings }
    }

    pub(crate) fn api(&self) -> &Arc<ApiContext> {
        &self.api
    }

    pub(crate) fn primary(&self) -> &Primary {
        self.api.primary()
    }

    pub(crate) fn user(&self) -> &User {
        &self.user
    }

    /// The name of the broker that the client is connected to.
    pub(crate) fn entry_node(&self) -> String {
        match &self.caller {
            Caller::Client(Client { via: Some(via), .. }) => via.clone(),
            _ => self.primary().name(),
        }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// `None` for a gRPC caller.
    pub(crate) fn client_address(&self) -> Option<SocketAddr> {
        if let Caller::Client(client) = &self.caller { Some(client.address) } else { None }
    }

    pub(crate) fn request(&self) -> &Request<Bytes> {
        &self.request
    }

    /// Connects as the user to the virtual host in the path.
    pub(crate) async fn connect(&self) -> Result<Direct> {
        match self.primary().connect(self.user.connection_info(self.name("vhost")?)).await {
            Err(_) if self.members.is_some() && self.primary().has_left(vec![self.name("vhost")?]).await? => {
                Err(ApiError::misdirected())
            }
            outcome => outcome,
        }
    }

    /// Makes the changes in the whole group, if there is one, and waits for their commit. Fails with the first refusal.
    pub(crate) async fn administer(&self, changes: Vec<Change>) -> Result<()> {
        let changes = changes.into_iter().map(|change| AdminChange { change: Some(change) }).collect();
        let outcomes = self.try_changes(changes).await?;
        let refusal = outcomes.into_iter().find(|outcome| !matches!(outcome.kind(), Kind::Changed | Kind::Unchanged));
        refusal.map_or(Ok(()), |refusal| match refusal.kind() {
            Kind::Incomplete => Err(ApiError::unavailable(refusal.why)),
            _ => Err(ApiError::bad_request(refusal.why)),
        })
    }

    /// Deletes a user or a permission. One that does not exist is "Not Found" only once every set of a group enforces that,
    /// because clients take that answer for success.
    pub(crate) async fn revoke(&self, exists: bool, deletion: Change) -> Result<()> {
        if exists {
            return self.administer(vec![deletion]).await;
        }
        self.revoke_absent(deletion).await.and(Err(ApiError::not_found()))
    }

    /// For the deletion of something that this set does not have. Fails if another set of the group may still have it.
    pub(crate) async fn revoke_absent(&self, deletion: Change) -> Result<()> {
        if self.members.is_none() {
            return Ok(());
        }
        let outcomes: Vec<AdminOutcome> = self.try_changes(vec![AdminChange { change: Some(deletion) }]).await?;
        let incomplete = outcomes.into_iter().find(|outcome| outcome.kind() == Kind::Incomplete);
        incomplete.map_or(Ok(()), |outcome| Err(ApiError::unavailable(outcome.why)))
    }

    /// The same, with one outcome for each change.
    pub(crate) async fn try_changes(&self, changes: Vec<AdminChange>) -> Result<Vec<AdminOutcome>> {
        self.api.host().administer(self.user.name(), self.client_address(), changes).await
    }

    /// Runs parsing or sorting on another thread, when it is this user's turn.
    pub(crate) async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        self.api.budget().compute(self.user.name(), work).await
    }

    /// The same for hashing one password.
    pub(crate) async fn hash<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        self.api.budget().hash(self.user.name(), work).await
    }

    /// Reports something that has no effect, if the request succeeds.
    pub(crate) fn warn(&self, warning: &str) {
        self.warnings.add(warning);
    }

    // ---- the group

    pub(crate) fn members(&self) -> Option<&Members> {
        self.members.as_deref()
    }

    /// The same request, about objects that belong to one set.
    pub(crate) fn for_set(&self, part: Option<Arc<Placements>>) -> Self {
        Self { names_set: true, part, ..self.clone() }
    }

    /// The same route with another query or body.
    pub(crate) fn with_request(&self, request: Request<Bytes>) -> Self {
        Self { query: QueryPairs::parse(request.uri().query().unwrap_or_default()), request, ..self.clone() }
    }

    /// The value for the field `set` of the objects in the answer.
    pub(crate) fn answering_set(&self) -> Option<&str> {
        self.members().filter(|_| self.names_set).map(|members| members.own.as_str())
    }

    pub(crate) fn name_set(&self, object: &mut Value) {
        self.answering_set().into_iter().for_each(|set| object["set"] = set.into());
    }

    pub(crate) fn part(&self) -> Option<&Arc<Placements>> {
        self.part.as_ref()
    }

    /// Whether the virtual host and its objects belong in this answer, and not in another set's.
    pub(crate) fn lists(&self, vhost: &[u8]) -> bool {
        self.part.as_ref().is_none_or(|placements| placements.lists(vhost))
    }

    // ---- the path

    /// A name, if the route has that placeholder. The router has checked the length of `vhost`.
    pub(crate) fn optional(&self, placeholder: &str) -> Option<ShortStr> {
        ShortStr::new(self.parameters.get(placeholder)?.clone())
    }

    pub(crate) fn name(&self, placeholder: &str) -> Result<ShortStr> {
        self.optional(placeholder).ok_or_else(|| too_long(placeholder))
    }

    /// In paths, the default exchange is called `amq.default`.
    pub(crate) fn exchange(&self, placeholder: &str) -> Result<ShortStr> {
        self.name(placeholder).map(|name| if name.as_bytes() == b"amq.default" { ShortStr::EMPTY } else { name })
    }

    pub(crate) fn optional_text(&self, placeholder: &str) -> Result<Option<String>> {
        let decode = |bytes: &Bytes| String::from_utf8(bytes.to_vec());
        let text = self.parameters.get(placeholder).map(decode).transpose();
        text.map_err(|_| ApiError::bad_request(format!("'{placeholder}' in the path is not valid UTF-8")))
    }

    pub(crate) fn text(&self, placeholder: &str) -> Result<String> {
        self.optional_text(placeholder)?.ok_or_else(ApiError::not_found)
    }

    // ---- the query and the headers

    pub(crate) fn parsed_query(&self) -> &QueryPairs {
        &self.query
    }

    pub(crate) fn query(&self, name: &str) -> Option<&str> {
        self.query.text(name)
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.query.flag(name)
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        self.query.number(name)
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.request.headers().get(name)?.to_str().ok()
    }

    // ---- the body

    pub(crate) fn body(&self) -> &Bytes {
        self.request.body()
    }

    /// The body as a JSON object. An empty body, `null` and `[]` count as an empty object.
    pub(crate) fn object(&self) -> Result<Map<String, Value>> {
        if matches!(self.body().trim_ascii(), b"" | b"null" | b"[]" | b"\"\"") {
            Ok(Map::new())
        } else {
            parse_object(self.body())
        }
    }

    /// Call it once. Each field that is not read gets a warning.
    pub(crate) fn fields(&self) -> Result<Fields> {
        Ok(self.watch(self.object()?))
    }

    /// Many clients repeat the path's values in the body.
    pub(crate) fn watch(&self, mut fields: Map<String, Value>) -> Fields {
        fields.retain(|name, value| {
            let of_user = || self.parameters.get("user").filter(|_| name == "name");
            let Some(in_path) = self.parameters.get(name).or_else(of_user) else { return true };
            if value.as_str().is_some_and(|text| !text.is_empty() && text.as_bytes() != in_path) {
                self.warn(&format!("field '{name}' has no effect: the path takes precedence"));
            }
            false
        });
        self.watch_nested(fields)
    }

    /// For an object inside the body.
    pub(crate) fn watch_nested(&self, fields: Map<String, Value>) -> Fields {
        self.warnings.watch(Entry::new(fields))
    }

    /// A condition of a deletion, such as `if-empty`, in the query or the body. A value that is unclear must not delete anything.
    pub(crate) fn condition(&self, fields: &mut Entry, name: &str) -> Result<bool> {
        let is_spelling = |given: &str| given.replace(['-', '_'], "").eq_ignore_ascii_case(&name.replace('-', ""));
        let in_body = |field: &String| fields.flag_or(field, false);
        let names: Vec<_> = self.object()?.into_iter().map(|(field, _)| field).filter(|it| is_spelling(it)).collect();
        let mut is_set = names.iter().map(in_body).collect::<std::result::Result<Vec<_>, _>>()?.contains(&true);
        let query = form_urlencoded::parse(self.request.uri().query().unwrap_or_default().as_bytes());
        for (_, value) in query.filter(|(given, _)| is_spelling(given)) {
            is_set |= match value.to_ascii_lowercase().as_str() {
                "true" | "1" => true,
                "false" | "0" => false,
                _ => return Err(format!("parameter '{name}' must be true or false").into()),
            };
        }
        Ok(is_set)
    }
}

impl QueryPairs {
    pub(crate) fn parse(query: &str) -> Self {
        Self(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// An empty value counts as absent.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.text(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let invalid = |_| ApiError::bad_request(format!("parameter '{name}' must be a non-negative integer"));
        self.text(name).map(|value| value.parse().map_err(invalid)).transpose()
    }
}

fn parse_object(text: &[u8]) -> Result<Map<String, Value>> {
    if text.len() > MAX_OBJECT_BYTES {
        return Err(format!("the JSON object is larger than {MAX_OBJECT_BYTES} bytes").into());
    }
    Ok(serde_json::from_slice(text).map_err(|error| format!("the body must be a JSON object: {error}"))?)
}

pub(crate) fn short(field: &str, text: &str) -> Result<ShortStr> {
    ShortStr::try_from(text).map_err(|_| too_long(field))
}

/// The field `arguments` as an encoded AMQP table.
pub(crate) fn arguments(fields: &mut Entry) -> Result<Bytes> {
    let encoded = to_arguments(&fields.table("arguments")?)?;
    match encoded.len() > MAX_TABLE_BYTES {
        true => Err(ApiError::bad_request(format!("the arguments are larger than {MAX_TABLE_BYTES} bytes"))),
        false => Ok(encoded),
    }
}

pub(crate) fn too_long(field: &str) -> ApiError {
    ApiError::bad_request(format!("'{field}' is longer than {} bytes", ShortStr::MAX_BYTES))
}
