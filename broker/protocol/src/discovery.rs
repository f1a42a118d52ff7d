//! The watch protocol, by which a client finds the primary. It needs no login and does not involve the primary.
//!
//! The client sends [`WATCH_HEADER`] instead of the AMQP header, and nothing after it. The broker answers with a stream
//! of field tables, each with a four-byte length: an [`Announcement`] at once and after every change, and an empty
//! table as a keep-alive. Unknown fields are ignored. A broker without this protocol sends the AMQP header and closes.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use understudy_record::ShortStr;

use crate::frame::PROTOCOL_HEADER;
use crate::reply::short_str_cut;
use crate::table::{FieldTable, FieldValue};
use crate::wire::DecodeError;

/// Starts a watch. The last byte is the version of this protocol.
pub const WATCH_HEADER: [u8; 8] = *b"AMQPUSW\x01";

/// An empty field table.
pub const KEEP_ALIVE: [u8; 4] = [0; 4];

/// A broker sends something at least this often.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The client capability that shovels and federation links announce. The broker does not count their requeues as failed
/// deliveries.
pub const LINK_CAPABILITY: &str = "understudy.link";

/// Marks a message that a federated queue has pulled from another federated queue. It may be returning to a queue that
/// remembers its deduplication key, although it is the only copy.
pub const PULLED_AGAIN_HEADER: &str = "x-understudy-pulled-again";

/// The server capability of a broker that has client sessions.
pub const SESSIONS_CAPABILITY: &str = "understudy.sessions";

/// The server capability that lets a session declare a server-named queue as [`numbered_declaration`].
pub const NUMBERED_DECLARATIONS_CAPABILITY: &str = "understudy.numbered-declarations";

const NUMBERED_DECLARATION_PREFIX: &str = "amq.declaration.";

/// Replaces the empty name in a session's `queue.declare`. In a spread virtual host, the same number gives the same queue.
pub fn numbered_declaration(number: u64) -> ShortStr {
    short_str_cut(&format!("{NUMBERED_DECLARATION_PREFIX}{number}"))
}

/// The inverse of [`numbered_declaration`].
pub fn declaration_number(name: &ShortStr) -> Option<u64> {
    str::from_utf8(name.as_bytes().strip_prefix(NUMBERED_DECLARATION_PREFIX.as_bytes())?).ok()?.parse().ok()
}

/// The client capability of a session that follows redirects when it resumes, and understands a
/// [`Relocation`](crate::Relocation).
pub const SESSION_MOVES_CAPABILITY: &str = "understudy.session-moves";

/// The client property that is true on the sessions that a gateway carries.
pub const GATEWAY_PROPERTY: &str = "understudy.gateway";

/// The reply text with which a set of a group refuses a virtual host that `set` serves. The set's name comes first,
/// because reply texts are truncated to 255 bytes.
pub fn redirect(set: &str, vhost: &str) -> String {
    format!("set '{set}' serves vhost '{vhost}'; connect through the group's gateway")
}

/// The set that the reply text of a [`redirect`] names.
pub fn redirected_set(text: &str) -> Option<&str> {
    Some(text.strip_prefix("NOT_ALLOWED - set '")?.split_once("' serves vhost '")?.0)
}

/// The reply text with which the source of a move closes and refuses clients.
pub fn moving(vhost: &str, to: &str) -> String {
    format!("vhost '{vhost}' is moving to set '{to}'; connect again")
}

/// Whether a reply text is that of [`moving`].
pub fn is_moving(text: &str) -> bool {
    text.starts_with("CONNECTION_FORCED - vhost '") && text.contains("' is moving to set '")
}

/// Nine replicas with the longest host names need less than 8 KiB.
const MAX_UPDATE_BYTES: usize = 64 << 10;

/// What one broker knows about its cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Announcement {
    /// The cluster's name, preceded by `NAMESPACE/` in Kubernetes.
    pub cluster: String,
    /// This broker's replica name.
    pub name: String,
    /// The highest epoch that this broker knows.
    pub epoch: u64,
    /// The primary of that epoch, if this broker is that primary or is connected to it.
    pub primary: Option<String>,
    /// A client that connects to this broker is served, directly or by proxy.
    pub accepts_clients: bool,
    /// The broker has client sessions.
    pub sessions: bool,
    /// This broker's entry in `known_hosts`.
    pub host: Option<String>,
    /// `HOST:PORT` of each replica, for the kind of listener (plain or TLS) that the client has connected to. A replica
    /// may be listed both by name and by IP address.
    pub known_hosts: Vec<String>,
    /// What this broker would send in `connection.start`.
    pub server_properties: FieldTable,
    /// The broker has too many watchers and closes the socket after this announcement. Ask again later.
    pub is_last: bool,
}

/// One item of a watch.
#[derive(Clone, Debug, PartialEq)]
pub enum Update {
    Announcement(Announcement),
    KeepAlive,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    #[error("the broker does not support the watch protocol")]
    Unsupported,
    #[error("the server is not an AMQP broker, or expects TLS: its answer starts with {0:02x?}")]
    Foreign([u8; 4]),
    #[error("malformed announcement: {0}")]
    Malformed(#[from] DecodeError),
    #[error("the announcement has no valid field {0:?}")]
    Field(&'static str),
}

impl Announcement {
    /// Whether the broker that sent this is the primary.
    pub fn is_primary(&self) -> bool {
        self.primary.as_ref() == Some(&self.name)
    }

    pub fn encode(&self) -> Bytes {
        let hosts = self.known_hosts.iter().map(|host| FieldValue::from(host.as_str())).collect();
        let mut table = FieldTable::new()
            .with("cluster", self.cluster.as_str())
            .with("name", self.name.as_str())
            .with("epoch", FieldValue::I64(self.epoch.cast_signed()))
            .with("accepts_clients", self.accepts_clients)
            .with("sessions", self.sessions)
            .with("known_hosts", FieldValue::Array(hosts))
            .with("server_properties", FieldValue::Table(self.server_properties.clone()))
            .with("last", self.is_last);
        for (name, value) in [("primary", &self.primary), ("host", &self.host)] {
            if let Some(value) = value {
                table = table.with(name, value.as_str());
            }
        }
        table.to_bytes()
    }

    fn from_table(table: &FieldTable) -> Result<Self, WatchError> {
        let text = |name| table.get(name).and_then(FieldValue::as_str).map(str::to_owned);
        let flag = |name| table.get(name).and_then(FieldValue::as_bool).unwrap_or(false);
        let epoch = table.get("epoch").and_then(FieldValue::as_int).ok_or(WatchError::Field("epoch"))?;
        let hosts = table.get("known_hosts").and_then(FieldValue::as_array).unwrap_or_default();
        let properties = table.get("server_properties").and_then(FieldValue::as_table);
        Ok(Self {
            cluster: text("cluster").ok_or(WatchError::Field("cluster"))?,
            name: text("name").ok_or(WatchError::Field("name"))?,
            epoch: epoch.cast_unsigned(),
            primary: text("primary"),
            accepts_clients: flag("accepts_clients"),
            sessions: flag("sessions"),
            host: text("host"),
            known_hosts: hosts.iter().filter_map(FieldValue::as_str).map(str::to_owned).collect(),
            server_properties: properties.map(FieldTable::detached).unwrap_or_default(),
            is_last: flag("last"),
        })
    }
}

impl Update {
    /// Takes the first update out of `buffer`. Returns `None` if it is incomplete.
    ///
    /// # Errors
    /// If the bytes are not an update. The stream cannot continue then.
    pub fn decode(buffer: &mut BytesMut) -> Result<Option<Self>, WatchError> {
        let Some(&head) = buffer.first_chunk::<4>() else { return Ok(None) };
        if PROTOCOL_HEADER.starts_with(&head) {
            return Err(WatchError::Unsupported);
        }
        let length = u32::from_be_bytes(head) as usize;
        if length > MAX_UPDATE_BYTES {
            return Err(WatchError::Foreign(head));
        }
        if buffer.len() < head.len() + length {
            return Ok(None);
        }
        let table = FieldTable::from_bytes(&buffer.split_to(head.len() + length).freeze())?;
        if table.is_empty() {
            return Ok(Some(Self::KeepAlive));
        }
        Announcement::from_table(&table).map(Self::Announcement).map(Some)
    }
}

/// The known-hosts string of `connection.open-ok`: the hosts that fit into 255 bytes, separated by commas.
pub(crate) fn short_host_list(hosts: &[String]) -> String {
    let mut list = String::new();
    for host in hosts {
        let separator = if list.is_empty() { "" } else { "," };
        if list.len() + separator.len() + host.len() <= usize::from(u8::MAX) {
            list.extend([separator, host]);
        }
    }
    list
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample() -> Announcement {
        Announcement {
            cluster: "shop/orders".into(),
            name: "orders-1".into(),
            epoch: 7,
            primary: Some("orders-0".into()),
            accepts_clients: true,
            sessions: true,
            host: Some("b:5672".into()),
            known_hosts: vec!["a:5672".into(), "b:5672".into()],
            server_properties: FieldTable::new().with("node", "orders-1"),
            is_last: true,
        }
    }

    #[test]
    fn updates_are_decoded_however_the_stream_is_split() {
        let stream = [&sample().encode()[..], &KEEP_ALIVE, &Announcement::default().encode()].concat();
        for size in [1, 3, stream.len()] {
            let (mut buffer, mut updates) = (BytesMut::new(), Vec::new());
            for chunk in stream.chunks(size) {
                buffer.extend_from_slice(chunk);
                updates.extend(std::iter::from_fn(|| Update::decode(&mut buffer).unwrap()));
            }
            let blank = Update::Announcement(Announcement::default());
            assert_eq!(updates, [Update::Announcement(sample()), Update::KeepAlive, blank]);
        }
    }

    #[test]
    fn other_answers_are_told_apart() {
        let error = |octets: &[u8]| Update::decode(&mut octets.into()).unwrap_err();
        assert_eq!(error(&PROTOCOL_HEADER), WatchError::Unsupported);
        assert_eq!(error(b"HTTP/1.1 400"), WatchError::Foreign(*b"HTTP"));
        assert_eq!(error(&FieldTable::new().with("name", "a").to_bytes()), WatchError::Field("epoch"));
        assert!(matches!(error(&[0, 0, 0, 1, 9]), WatchError::Malformed(_)));
    }

    #[test]
    fn the_short_list_has_only_whole_hosts() {
        let hosts = |lengths: &[usize]| lengths.iter().map(|length| "h".repeat(*length)).collect::<Vec<_>>();
        assert_eq!(short_host_list(&hosts(&[1, 2])), "h,hh");
        assert_eq!(short_host_list(&hosts(&[127, 127, 1])).len(), 255);
        assert_eq!(short_host_list(&hosts(&[127, 128])).len(), 127);
        assert_eq!(short_host_list(&hosts(&[256])), "");
    }

    proptest! {
        #[test]
        fn a_damaged_announcement_is_an_error_or_is_consumed(at in any::<prop::sample::Index>(), octet: u8) {
            let mut buffer = BytesMut::from(&sample().encode()[..]);
            let length = buffer.len();
            buffer[at.index(length)] = octet;
            match Update::decode(&mut buffer) {
                Ok(Some(_)) => prop_assert!(buffer.len() < length),
                Ok(None) => prop_assert_eq!(buffer.len(), length),
                Err(error) => prop_assert_ne!(error, WatchError::Unsupported),
            }
        }
    }
}
