//! The client's half of the handshake, from `connection.start` to `connection.open`.

use std::time::Duration;

use bytes::Bytes;
use understudy_record::ShortStr;

use super::{ClientConnection, Phase};
use crate::ids::ChannelId;
use crate::method::connection;
use crate::reply::short_str_cut;
use crate::sasl;
use crate::table::FieldTable;

impl ClientConnection {
    /// Makes the handshake pause after the login, until [`Self::open_virtual_host`].
    pub fn defer_open(&mut self) {
        self.defers_open = true;
    }

    /// Names a session in the login, if the server supports that. The connection can then only resume that session.
    pub fn set_session_login(&mut self, login: sasl::SessionLogin) {
        self.session_login = Some(Box::new(login));
    }

    /// Sends the whole handshake for a session's resume at once, which saves two round trips. Call it right after [`Self::new`].
    ///
    /// The server must support session logins, and offer the limits in `expected_offer`. Otherwise the connection ends with
    /// [`ClientEnd::ProtocolError`](super::ClientEnd::ProtocolError), and the caller should repeat it with [`Self::set_session_login`].
    pub fn pipeline_session_login(&mut self, login: &sasl::SessionLogin, expected_offer: connection::Tune) {
        self.send_start_ok(Some(login));
        self.send_tune_ok(&expected_offer);
        let open = connection::Open { virtual_host: login.virtual_host().clone() };
        self.output.push_method(ChannelId::CONNECTION, &open.into());
        self.expected_offer = Some(expected_offer);
    }

    /// Whether the handshake has paused after a successful login.
    pub fn is_authenticated(&self) -> bool {
        self.phase == Phase::Authenticated
    }

    /// Continues a handshake that has paused. Does nothing otherwise.
    pub fn open_virtual_host(&mut self, virtual_host: ShortStr) {
        if self.is_authenticated() {
            self.output.push_method(ChannelId::CONNECTION, &connection::Open { virtual_host }.into());
            self.phase = Phase::AwaitingOpenOk;
        }
    }

    /// The server's limits, once it has accepted the login.
    pub fn offer(&self) -> Option<&connection::Tune> {
        self.offer.as_ref()
    }

    /// Empty before `connection.start`.
    pub fn server_properties(&self) -> &FieldTable {
        &self.server_properties
    }

    pub(super) fn handle_start(&mut self, start: &connection::Start) -> Result<(), String> {
        self.server_properties = start.server_properties.detached();
        self.phase = Phase::AwaitingTune;
        let is_supported: bool = self.server_properties.has_capability(sasl::SESSION_LOGIN_CAPABILITY);
        if self.expected_offer.is_some() {
            return if is_supported { Ok(()) } else { Err("it no longer supports session logins".to_owned()) };
        }
        let login = self.session_login.take().filter(|_| is_supported);
        self.send_start_ok(login.as_deref());
        Ok(())
    }

    pub(super) fn handle_tune(&mut self, now: Duration, offer: connection::Tune) -> Result<(), String> {
        self.heartbeat.start(now, self.config.heartbeat_seconds);
        let limits = |tune: &connection::Tune| (tune.channel_max, tune.frame_max);
        match self.expected_offer.take() {
            Some(expected) if limits(&expected) != limits(&offer) => return Err("its limits have changed".to_owned()),
            Some(_) => self.phase = Phase::AwaitingOpenOk,
            None => {
                self.send_tune_ok(&offer);
                self.phase = Phase::Authenticated;
            }
        }
        self.offer = Some(offer);
        if !self.defers_open {
            self.open_virtual_host(short_str_cut(&self.config.virtual_host));
        }
        Ok(())
    }

    fn send_start_ok(&mut self, login: Option<&sasl::SessionLogin>) {
        let plain = sasl::plain(&self.config.user, &self.config.password);
        let (mechanism, response) = match login {
            _ if self.config.external => (sasl::EXTERNAL, Bytes::new()),
            Some(login) => ("PLAIN", login.before(&plain)),
            None => ("PLAIN", plain),
        };
        let start_ok = connection::StartOk {
            client_properties: self.config.client_properties.clone(),
            mechanism: ShortStr::from_static(mechanism),
            response,
            locale: ShortStr::from_static("en_US"),
        };
        self.output.push_method(ChannelId::CONNECTION, &start_ok.into());
    }

    fn send_tune_ok(&mut self, offer: &connection::Tune) {
        self.channel_max = lower(self.config.channel_max, offer.channel_max);
        self.frame_max = lower(self.config.frame_max, offer.frame_max);
        let heartbeat = self.config.heartbeat_seconds;
        let tune_ok = connection::TuneOk { channel_max: self.channel_max, frame_max: self.frame_max, heartbeat };
        self.output.push_method(ChannelId::CONNECTION, &tune_ok.into());
    }
}

/// The lower of two limits, where 0 means no limit.
fn lower<T: Ord + Default>(ours: T, theirs: T) -> T {
    let none = T::default();
    if ours == none || (theirs != none && theirs < ours) { theirs } else { ours }
}
