//! Encodes and decodes the PLAIN and AMQPLAIN responses to `connection.start`. It does not verify credentials. With
//! EXTERNAL, the response is ignored and the transport identifies the client.

use bytes::Bytes;
use understudy_record::ShortStr;

use crate::table::FieldTable;
use crate::wire::{Field, Reader};

pub const EXTERNAL: &str = "EXTERNAL";

/// The longest token that a broker accepts. Tokens with many group claims exceed 8 KiB.
pub const MAX_TOKEN_BYTES: usize = 16 << 10;

/// The encoded length of `{"alg":"none"}`, the shortest header of a token.
const MIN_HEADER_BYTES: usize = 19;

/// Unverified credentials. `Debug` does not show the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    pub user: Bytes,
    pub password: Bytes,
}

/// The server capability that says that a response may begin with a [`SessionLogin`].
pub const SESSION_LOGIN_CAPABILITY: &str = "understudy.session-login";

/// The prefix of a [`SessionLogin`]. No PLAIN response that this broker accepts starts with it.
const SESSION_LOGIN_PREFIX: &[u8] = b"understudy-session";

/// Names the session that a client will resume. It precedes the PLAIN response. `Debug` does not show the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct SessionLogin {
    secret: [u8; 32],
    virtual_host: ShortStr,
}

impl SessionLogin {
    pub fn new(secret: [u8; 32], virtual_host: ShortStr) -> Self {
        Self { secret, virtual_host }
    }

    /// Splits a PLAIN response into the session that it names, if any, and the rest.
    pub fn split(response: Bytes) -> (Option<Self>, Bytes) {
        let read = || {
            let (secret, rest) = response.strip_prefix(SESSION_LOGIN_PREFIX)?.split_first_chunk::<32>()?;
            let (length, rest) = rest.split_first()?;
            let (virtual_host, rest) = rest.split_at_checked(usize::from(*length))?;
            Some((
                Some(Self::new(*secret, ShortStr::new(Bytes::copy_from_slice(virtual_host))?)),
                response.slice_ref(rest),
            ))
        };
        read().unwrap_or((None, response))
    }

    pub fn secret(&self) -> &[u8] {
        &self.secret
    }

    pub fn virtual_host(&self) -> &ShortStr {
        &self.virtual_host
    }

    pub(crate) fn before(&self, response: &[u8]) -> Bytes {
        let name = self.virtual_host.as_bytes();
        let length = [u8::try_from(name.len()).unwrap_or(u8::MAX)];
        [SESSION_LOGIN_PREFIX, &self.secret[..], &length[..], name, response].concat().into()
    }
}

impl std::fmt::Debug for SessionLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SessionLogin").field("virtual_host", &self.virtual_host).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaslError {
    #[error("unknown authentication mechanism {0:?}")]
    UnknownMechanism(String),
    #[error("malformed {0} response")]
    Malformed(&'static str),
}

/// Decodes the response in `connection.start-ok`.
///
/// # Errors
/// If the mechanism is neither PLAIN nor AMQPLAIN, or the response is malformed.
pub fn parse(mechanism: &[u8], response: &Bytes) -> Result<Credentials, SaslError> {
    match mechanism {
        b"PLAIN" => parse_plain(response).ok_or(SaslError::Malformed("PLAIN")),
        b"AMQPLAIN" => parse_amqplain(response).ok_or(SaslError::Malformed("AMQPLAIN")),
        other => Err(SaslError::UnknownMechanism(String::from_utf8_lossy(other).into_owned())),
    }
}

/// A PLAIN response (RFC 4616), without an authorization identity.
pub fn plain(user: &str, password: &str) -> Bytes {
    Bytes::from(format!("\0{user}\0{password}"))
}

/// Whether a password has the form of a JSON Web Token: three Base64url parts, the first a JSON object. White space
/// around it is ignored.
pub fn is_token(password: &[u8]) -> bool {
    let password = password.trim_ascii();
    // The encodings of `{` before a quote or a space, and before a tab or a line break.
    (password.starts_with(b"ey") || password.starts_with(b"ew"))
        && password.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
        && password.split(|byte| *byte == b'.').count() == 3
        && password.iter().position(|byte| *byte == b'.').is_some_and(|header| header >= MIN_HEADER_BYTES)
}

/// Parses `[authorization identity] NUL user NUL password`. The identity must be empty: there is no impersonation.
fn parse_plain(response: &Bytes) -> Option<Credentials> {
    let mut parts = response.split(|octet| *octet == 0);
    match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some([]), Some(user), Some(password), None) => {
            Some(Credentials { user: response.slice_ref(user), password: response.slice_ref(password) })
        }
        _ => None,
    }
}

/// Parses the entries of a field table that has no length prefix.
fn parse_amqplain(response: &Bytes) -> Option<Credentials> {
    let length = u32::try_from(response.len()).ok()?;
    let with_length = Bytes::from([&length.to_be_bytes(), response.as_ref()].concat());
    let table = FieldTable::read(&mut Reader::new(&with_length)).ok()?;
    let entry = |name| table.get(name)?.as_bytes().cloned();
    Some(Credentials { user: entry("LOGIN")?, password: entry("PASSWORD")? })
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_and_amqplain_say_the_same() {
        let expected = Credentials { user: "guest".into(), password: "säkret".into() };
        assert_eq!(parse(b"PLAIN", &plain("guest", "säkret")), Ok(expected.clone()));
        let table = FieldTable::new().with("LOGIN", "guest").with("PASSWORD", "säkret");
        assert_eq!(parse(b"AMQPLAIN", &table.to_bytes().slice(4..)), Ok(expected.clone()));
        assert!(!format!("{expected:?}").contains("kret"));
    }

    #[test]
    fn a_session_login_is_split_from_the_response_unless_it_is_cut_short() {
        let (login, response) = (SessionLogin::new([7; 32], ShortStr::from_static("shop")), plain("anna", "old"));
        let whole = login.before(&response);
        assert_eq!(SessionLogin::split(whole.clone()), (Some(login.clone()), response.clone()));
        assert_eq!(SessionLogin::split(response.clone()), (None, response.clone()));
        for length in 0..whole.len() - response.len() {
            assert_eq!(SessionLogin::split(whole.slice(..length)), (None, whole.slice(..length)));
        }
        assert!(!format!("{login:?}").contains('7'));
    }

    #[test]
    fn tokens_are_told_from_passwords() {
        for token in ["eyJhbGciOiJSUzI1NiJ9.e30.a-_b", "eyJhbGciOiJub25lIn0.e30.\r\n", "ewogImFsZyI6IlJTMjU2In0.e30.a"]
        {
            assert!(is_token(token.as_bytes()), "{token}");
        }
        for password in ["", "guest", "eye.of.newt", "eyJhbGciOiJSUzI1NiJ9.e30", "eyJhbGciOiJSUzI1NiJ9.e30.a!"] {
            assert!(!is_token(password.as_bytes()), "{password}");
        }
    }

    #[test]
    fn what_is_neither_is_refused() {
        for response in ["", "guest", "\0guest", "\0a\0b\0c", "other\0guest\0guest"] {
            assert_eq!(parse(b"PLAIN", &Bytes::from(response)), Err(SaslError::Malformed("PLAIN")), "{response:?}");
        }
        for response in [&b""[..], b"\x05LOGIN", b"\x05LOGINS\0\0\0\x09x"] {
            assert_eq!(parse(b"AMQPLAIN", &Bytes::from(response)), Err(SaslError::Malformed("AMQPLAIN")));
        }
        assert_eq!(parse(b"EXTERNAL", &Bytes::new()), Err(SaslError::UnknownMechanism("EXTERNAL".into())));
    }
}
