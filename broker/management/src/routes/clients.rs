//! Connections, channels, consumers and sessions.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde_json::{Map, Value, json};
use understudy_core::{
    AdminCommand, ChannelId, ConnectionDescription, ConnectionId, ConsumerDescription, ConsumerProgress, Core,
    Principal, SessionDescription,
};
use understudy_definitions::from_arguments;
use understudy_record::ShortStr;

use crate::error::{ApiError, Result};
use crate::model::{ConsumerView, Field, rounded};
use crate::request::call::Call;
use crate::request::list::{self, Row};
use crate::response::{self, Response};
use crate::state::connections::Registered;

/// Characters of a close reason. With its prefix it has to fit AMQP's 255 bytes.
const MAX_REASON: usize = 200;

/// Characters of a client's name, which is repeated for each of its channels, consumers and deliveries.
const MAX_CLIENT_NAME: usize = 200;

/// A connection as both its task and the core know it.
pub(super) struct Connection {
    entry: Arc<Registered>,
    state: ConnectionDescription,
    node: String,
    client_name: OnceLock<Option<String>>,
}

/// A connection, and the place of one of its channels.
struct Channel(Arc<Connection>, usize);

/// With its queue's timeout for acknowledgements.
struct Consumer(Arc<Connection>, ConsumerDescription, Option<Duration>, ConsumerProgress);

/// A row that the `name` filter also finds by its client's name.
struct WithClient<T>(Arc<Connection>, T);

pub(super) async fn connections(call: Call) -> Result<Response> {
    respond(&call, selected(&call).await?, Arc::clone).await
}

pub(super) async fn connection(call: Call) -> Result<Response> {
    let connection = selected(&call).await?.pop().ok_or_else(ApiError::not_found)?;
    let (id, mut object): (ConnectionId, Value) = (connection.state.id, connection.to_json());
    let consumers = call.primary().inspect(move |core| core.consumers_of_connection(id)).await?;
    object["consumer_details"] = consumer_details(&call, consumers).await?.into();
    Ok(list::respond_with_one(&call, object))
}

/// Closes one connection, or all of one user.
pub(super) async fn close(call: Call) -> Result<Response> {
    let (connections, user) = (selected(&call).await?, call.user());
    let may_close = |owner: &str| user.is_administrator() || user.is(owner);
    if !connections.iter().all(|connection| may_close(&connection.state.user)) {
        return Err(not_the_owner());
    }
    let reason: String =
        call.header("x-reason").unwrap_or("Closed via management plugin").chars().take(MAX_REASON).collect();
    let close = |id| AdminCommand::CloseConnection { id, reason: reason.clone() };
    let mut requests: Vec<AdminCommand> = connections.iter().map(|connection| close(connection.state.id)).collect();
    // Sessions without a connection are not listed, and would resume even after a password change.
    let name: Option<String> = call.optional_text("user")?.filter(|name| may_close(name));
    let name = name.and_then(|name| ShortStr::try_from(Principal::parse(&name).person()).ok());
    requests.extend(name.map(|user| AdminCommand::DisconnectUser { user, reason }));
    call.primary().administer(requests).await?;
    Ok(response::no_content())
}

pub(super) async fn channels(call: Call) -> Result<Response> {
    let channels: Vec<Channel> = selected(&call).await?.iter().flat_map(channels_of).collect();
    respond(&call, channels, |channel| channel.0.clone()).await
}

pub(super) async fn channel(call: Call) -> Result<Response> {
    let name = call.text("channel")?;
    let (connection, _) = name.rsplit_once(" (").ok_or_else(ApiError::not_found)?;
    let connection = named(&call, connection).await?;
    let channel = channels_of(&connection).find(|channel| channel.name() == name).ok_or_else(ApiError::not_found)?;
    let (id, number) = (connection.state.id, connection.state.channels[channel.1].number);
    let mut consumers = call.primary().inspect(move |core| core.consumers_of_connection(id)).await?;
    consumers.retain(|consumer| consumer.channel == number);
    let mut object = channel.to_json();
    object["consumer_details"] = consumer_details(&call, consumers).await?.into();
    Ok(list::respond_with_one(&call, object))
}

/// Users see all consumers in their virtual hosts, as they do in a queue's details.
pub(super) async fn consumers(call: Call) -> Result<Response> {
    let ids: Vec<_> = call.api().connections().all().into_iter().map(|(id, _)| id).collect();
    let (mut consumers, vhost) =
        (call.primary().describe(&ids, Core::consumers_of_connection).await?, call.optional("vhost"));
    consumers.retain(|it| {
        (call.user().is_monitor() || call.user().sees(it.vhost.as_bytes()))
            && vhost.as_ref().is_none_or(|vhost| *vhost == it.vhost)
    });
    list::respond(&call, with_connections(&call, consumers).await?).await
}

pub(super) async fn sessions(call: Call) -> Result<Response> {
    let ids = call.primary().inspect(Core::session_ids).await?;
    let sessions = call.primary().describe(&ids, Core::describe_session).await?;
    let is_visible = |session: &&SessionDescription| {
        session.connection.as_ref().map_or(call.user().is_monitor(), |it| call.user().sees_clients_of(&it.user))
    };
    let describe = |SessionDescription { id, timeout_ms, connection, is_detached }: &SessionDescription| {
        let channels = || connection.iter().flat_map(|connection| &connection.channels);
        let entry = connection.as_ref().and_then(|connection| call.api().connections().get(connection.id));
        json!({
            "id": id.0.to_string(),
            "state": if connection.is_none() { "awaited" } else if *is_detached { "detached" } else { "attached" },
            "user": connection.as_ref().map(|connection| &connection.user),
            "vhost": connection.as_ref().map(|connection| connection.vhost.to_text()),
            "timeout_ms": timeout_ms,
            "connection": entry.map(|entry| entry.name()),
            "channels": channels().count(),
            "consumers": channels().map(|channel| channel.consumers).sum::<usize>(),
            "messages_unacknowledged": channels().map(|channel| channel.unacknowledged).sum::<usize>(),
        })
    };
    list::respond(&call, sessions.iter().filter(is_visible).map(describe).collect()).await
}

/// The numbers of connections, channels and consumers that the user may see.
pub(super) async fn totals(call: &Call) -> Result<[usize; 3]> {
    let connections = selected(call).await?;
    let channels = || connections.iter().flat_map(|connection| &connection.state.channels);
    Ok([connections.len(), channels().count(), channels().map(|channel| channel.consumers).sum()])
}

pub(super) async fn consumer_details(call: &Call, consumers: Vec<ConsumerDescription>) -> Result<Vec<ConsumerView>> {
    Ok(with_connections(call, consumers).await?.iter().map(Consumer::view).collect())
}

pub(super) fn connection_details(entry: &Registered) -> Value {
    // A link's connection has no peer, and rabbitmqadmin cannot read `null` here.
    let (host, port) = entry.connection().peer.map(|peer| (peer.ip().to_string(), peer.port())).unwrap_or_default();
    json!({"name": entry.name(), "peer_host": host, "peer_port": port})
}

pub(super) async fn by_id(call: &Call, ids: BTreeSet<ConnectionId>) -> Result<BTreeMap<ConnectionId, Arc<Connection>>> {
    Ok(describe(call, ids.into_iter().collect()).await?.into_iter().map(|it| (it.state.id, it)).collect())
}

async fn respond<T: Row>(call: &Call, rows: Vec<T>, connection: fn(&T) -> Arc<Connection>) -> Result<Response> {
    if !call.flag("match_client") {
        return list::respond(call, rows).await;
    }
    list::respond(call, rows.into_iter().map(|row| WithClient(connection(&row), row)).collect()).await
}

/// The connections that the user may see, narrowed by the connection, user or virtual host in the path.
async fn selected(call: &Call) -> Result<Vec<Arc<Connection>>> {
    if let Some(name) = call.optional_text("connection")? {
        return Ok(vec![named(call, &name).await?]);
    }
    let (user, vhost) = (call.optional_text("user")?, call.optional("vhost"));
    if user.as_ref().is_some_and(|user| !call.user().sees_clients_of(user)) {
        return Err(not_the_owner());
    }
    let mut all = describe(call, call.api().connections().all().into_iter().map(|(id, _)| id).collect()).await?;
    let person: Option<&str> = user.as_deref().map(|user| Principal::parse(user).person());
    all.retain(|connection| {
        call.user().sees_clients_of(&connection.state.user)
            && person.is_none_or(|person| person == Principal::parse(&connection.state.user).person())
            && vhost.as_ref().is_none_or(|vhost| *vhost == connection.state.vhost)
    });
    Ok(all)
}

async fn named(call: &Call, name: &str) -> Result<Arc<Connection>> {
    let connection = describe(call, Vec::from_iter(call.api().connections().named(name)))
        .await?
        .pop()
        .ok_or_else(ApiError::not_found)?;
    if call.user().sees_clients_of(&connection.state.user) { Ok(connection) } else { Err(not_the_owner()) }
}

async fn describe(call: &Call, ids: Vec<ConnectionId>) -> Result<Vec<Arc<Connection>>> {
    let (states, node) = (call.primary().describe(&ids, Core::describe_connection).await?, call.primary().name());
    let join = |state: ConnectionDescription| {
        Some(Arc::new(Connection {
            entry: call.api().connections().get(state.id)?,
            state,
            node: node.clone(),
            client_name: OnceLock::new(),
        }))
    };
    Ok(states.into_iter().filter_map(join).collect())
}

/// Leaves out the consumers of a session that has no connection at present.
async fn with_connections(call: &Call, consumers: Vec<ConsumerDescription>) -> Result<Vec<Consumer>> {
    let connections = by_id(call, consumers.iter().map(|consumer| consumer.connection).collect()).await?;
    let read = |core: &Core, it: ConsumerDescription| {
        [(core.consumer_timeout(&it.vhost, &it.queue), core.consumer_progress(&it).unwrap_or_default())]
    };
    let details: Vec<(Option<Duration>, ConsumerProgress)> = call.primary().describe(&consumers, read).await?;
    let join = |(it, (timeout, progress)): (ConsumerDescription, _)| {
        Some(Consumer(connections.get(&it.connection)?.clone(), it, timeout, progress))
    };
    Ok(consumers.into_iter().zip(details).filter_map(join).collect())
}

fn channels_of(connection: &Arc<Connection>) -> impl Iterator<Item = Channel> + use<> {
    let connection = connection.clone();
    (0..connection.state.channels.len()).map(move |place| Channel(connection.clone(), place))
}

fn not_the_owner() -> ApiError {
    ApiError::unauthorised("User not authorised to access object")
}

impl Connection {
    /// The name that the client gave its connection, or else its AMQP 1.0 container ID.
    pub(super) fn client_name(&self) -> Option<&str> {
        let read = || {
            let mut properties = from_arguments(&self.entry.connection().client_properties);
            properties.extend(self.entry.later_properties().map(from_arguments).unwrap_or_default());
            let text = |key: &str| properties.get(key)?.as_str().filter(|name| !name.is_empty());
            Some(text("connection_name").or(text("container_id"))?.chars().take(MAX_CLIENT_NAME).collect())
        };
        self.client_name.get_or_init(read).as_deref()
    }

    /// The text in which a filter finds both the client and `name`.
    pub(super) fn with_client(&self, name: &str) -> String {
        self.client_name().map_or_else(|| name.to_owned(), |client| format!("{client} {name}"))
    }

    pub(super) fn channel_details(&self, ChannelId(number): ChannelId) -> Value {
        let (name, peer) = (self.entry.name(), self.entry.connection().peer);
        json!({
            "name": format!("{name} ({number})"), "number": number, "node": self.node, "user": self.state.user,
            "connection_name": name, "peer_host": peer.map(|peer| peer.ip()), "peer_port": peer.map(|peer| peer.port()),
        })
    }
}

impl<T: Row> Row for WithClient<T> {
    fn to_json(&self) -> Value {
        self.1.to_json()
    }

    fn name(&self) -> Cow<'_, str> {
        self.0.with_client(&self.1.name()).into()
    }
}

impl Row for Arc<Connection> {
    fn to_json(&self) -> Value {
        let (Connection { entry, state, node, .. }, details) = (&**self, self.entry.connection());
        let mut object = json!({
            "node": node, "vhost": state.vhost.to_text(), "user": state.user,
            "state": if entry.is_blocked() { "blocked" } else { "running" },
            "type": "network", "protocol": "AMQP 0-9-1",
            "host": details.entry_node, "port": details.port,
            "ssl": details.tls, "peer_cert_subject": details.certificate_name, "auth_mechanism": details.mechanism,
            "channels": state.channels.len(), "channel_max": details.channel_max, "frame_max": details.frame_max,
            "timeout": details.heartbeat_seconds, "connected_at": entry.connected_at(),
            "client_properties": from_arguments(&details.client_properties),
            "session": state.session.map(|session| session.0.to_string()),
        });
        if object["client_properties"][understudy_protocol::envelope::TRANSLATOR_PROPERTY] == true {
            object["protocol"] = "AMQP 1-0".into();
            if let Some(Value::Object(later)) = entry.later_properties().map(|encoded| json!(from_arguments(encoded))) {
                later.into_iter().for_each(|(name, value)| object["client_properties"][name] = value);
            }
            object["container_id"] = object["client_properties"]["container_id"].clone();
            object["links"] = entry.links().iter().map(|link| json!(from_arguments(link))).collect();
        }
        if let Some(name) = object["client_properties"]["connection_name"].as_str() {
            object["user_provided_name"] = name.into();
        }
        for (field, value) in connection_details(entry).as_object().into_iter().flatten() {
            object[field] = value.clone();
        }
        object
    }

    fn name(&self) -> Cow<'_, str> {
        self.entry.name().into()
    }
}

impl Row for Channel {
    fn to_json(&self) -> Value {
        let Connection { entry, state, node, .. } = &*self.0;
        let channel = &state.channels[self.1];
        json!({
            "name": self.name(), "number": channel.number.0, "node": node, "user": state.user,
            "vhost": state.vhost.to_text(), "state": "running",
            "confirm": channel.confirms, "transactional": channel.transactional, "consumer_count": channel.consumers,
            "prefetch_count": channel.prefetch, "global_prefetch_count": channel.shared_prefetch,
            "messages_unacknowledged": channel.unacknowledged, "messages_unconfirmed": channel.unconfirmed,
            "messages_uncommitted": channel.uncommitted_publishes, "acks_uncommitted": channel.uncommitted_settlements,
            "connection_details": connection_details(entry), "client_name": self.0.client_name(),
        })
    }

    fn name(&self) -> Cow<'_, str> {
        format!("{} ({})", self.0.entry.name(), self.0.state.channels[self.1].number.0).into()
    }
}

impl Consumer {
    fn view(&self) -> ConsumerView {
        let Self(connection, consumer, timeout, progress) = self;
        ConsumerView {
            consumer_tag: Field::text(consumer.tag.to_text()),
            client_name: Field::nullable(connection.client_name().map(str::to_owned)),
            queue: json!({"name": consumer.queue.to_text(), "vhost": consumer.vhost.to_text()}).into(),
            channel_details: connection.channel_details(consumer.channel).into(),
            arguments: if consumer.priority == 0 { json!({}) } else { json!({"x-priority": consumer.priority}) }.into(),
            ack_required: (!consumer.no_ack).into(),
            exclusive: consumer.exclusive.into(),
            active: (consumer.is_single_active != Some(false)).into(),
            activity_status: Field::text(match consumer.is_single_active {
                None => "up",
                Some(true) => "single_active",
                Some(false) => "waiting",
            }),
            consumer_timeout: timeout.map_or(0, |timeout| timeout.as_millis() as u64).into(),
            prefetch_count: u64::from(consumer.prefetch).into(),
            messages_unacknowledged: u64::from(consumer.unacknowledged).into(),
            deliver_rate: rounded(progress.deliver_rate).into(),
            ack_rate: rounded(progress.ack_rate).into(),
            requeue_rate: rounded(progress.requeue_rate).into(),
            stalled_seconds: Field::nullable(progress.stalled.map(|it| it.as_secs())),
            limited_by: Field::nullable(progress.limited_by.map(str::to_owned)),
            has_selector: progress.has_selector.into(),
            lag: Field::nullable(progress.lag),
            stuck: Field::Absent,
            rest: Map::new(),
        }
    }
}

impl Row for Consumer {
    fn to_json(&self) -> Value {
        self.view().into()
    }

    fn name(&self) -> Cow<'_, str> {
        self.1.tag.to_text()
    }
}
