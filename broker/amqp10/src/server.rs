//! Serves AMQP 0-9-1 and AMQP 1.0 on one port.

use std::time::Duration;

use bytes::BytesMut;
use understudy_protocol::{Event, MethodId, Output, ReplyCode, ServerConfig, ServerConnection};

use crate::Translator;
use crate::codec::frame::{AMQP_HEADER, SASL_HEADER};

/// What a connection's first bytes ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Amqp10,
    /// AMQP 0-9-1, or something that its server refuses.
    Other,
}

impl Protocol {
    /// `None` if that takes more bytes.
    pub fn detect(input: &[u8]) -> Option<Self> {
        let start = &input[..input.len().min(SASL_HEADER.len())];
        match [SASL_HEADER, AMQP_HEADER].iter().find(|header| header.starts_with(start)) {
            Some(header) => (header == start).then_some(Self::Amqp10),
            None => Some(Self::Other),
        }
    }
}

/// A [`ServerConnection`] that gives way to a [`Translator`] if the client asks for AMQP 1.0. It has the methods that the two
/// share.
pub struct Server {
    amqp091: ServerConnection,
    translator: Option<Box<Translator>>,
    open_guest: bool,
}

/// Each method takes the arguments of the [`ServerConnection`]'s. Those for the translator follow the arrow.
macro_rules! delegate {
    ($($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)? => ($($passed:ident),*);)*) => {$(
        #[inline]
        pub fn $name(&mut self, $($argument: $type),*) $(-> $result)? {
            match &mut self.translator {
                None => self.amqp091.$name($($argument),*),
                Some(translator) => translator.$name($($passed),*),
            }
        }
    )*};
}

impl Server {
    pub fn new(now: Duration, config: ServerConfig, open_guest: bool) -> Self {
        Self { amqp091: ServerConnection::new(now, config), translator: None, open_guest }
    }

    #[inline]
    pub fn translator(&mut self) -> Option<&mut Translator> {
        self.translator.as_deref_mut()
    }

    /// It is unused if there is a translator.
    #[inline]
    pub fn amqp091(&mut self) -> &mut ServerConnection {
        &mut self.amqp091
    }

    pub fn handle_bytes(&mut self, now: Duration, buffer: &mut BytesMut) {
        if self.translator.is_none() && self.amqp091.awaits_header() {
            let Some(protocol) = Protocol::detect(buffer) else { return };
            let translator =
                || Box::new(Translator::new(now, std::mem::take(self.amqp091.config_mut()), self.open_guest));
            self.translator = (protocol == Protocol::Amqp10).then(translator);
        }
        match &mut self.translator {
            None => self.amqp091.handle_bytes(now, buffer),
            Some(translator) => translator.handle_bytes(now, buffer),
        }
    }

    pub fn handle_eof(&mut self, now: Duration) {
        match &mut self.translator {
            None => self.amqp091.handle_eof(),
            Some(translator) => translator.handle_eof(now),
        }
    }

    pub fn refuse_close(&mut self, code: ReplyCode, text: &str) {
        match &mut self.translator {
            None => self.amqp091.refuse_close(code, text),
            Some(translator) => translator.close_connection(code, text),
        }
    }

    delegate! {
        config_mut() -> &mut ServerConfig => ();
        output() -> &mut Output => ();
        is_closed() -> bool => ();
        is_closed_by_peer() -> bool => ();
        assembling_bytes() -> usize => ();
        wanted_bytes(buffer: &BytesMut) -> usize => (buffer);
        handle_unread(now: Duration) => (now);
        handle_timeout(now: Duration) => (now);
        poll_event() -> Option<Event> => ();
        poll_timeout() -> Option<Duration> => ();
        accept_authentication(now: Duration) => ();
        refuse_authentication(now: Duration, text: &str) => ();
        open_connection(now: Duration) => (now);
        close_connection(now: Duration, code: ReplyCode, text: &str, cause: MethodId) => (code, text);
        connection_closed() => ();
        probe() => ();
        shrink_to_fit() => ();
    }
}
