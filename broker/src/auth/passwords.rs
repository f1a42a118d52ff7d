//! Verifies passwords, and never stores them. A name is looked up in the users file (Argon2 hashes), then among the
//! stored users of the replicated log. Without a users file, `guest` can log in with the password `guest` until a
//! record names that user.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use argon2::password_hash::PasswordHash;
use argon2::{Argon2, Params, PasswordVerifier};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256, Sha512};
use tokio::sync::watch;
use understudy_core::{Account, GUEST, Login};
use understudy_record::{HashAlgorithm, ShortStr};

use super::users_file::{UsersError, UsersFile};
use crate::config::Users;

/// The size of the cache of verified logins, which keeps mass reconnects from repeating the Argon2 work. The cache
/// holds keyed digests, and the key is random for each process.
const MAX_CACHED_LOGINS: usize = 4096;

/// The memory limit for a stored Argon2 hash (RFC 9106's advice for small machines), and for memory times passes.
const MAX_HASH_KIB: u64 = 64 << 10;
const MAX_HASH_PASSES_KIB: u64 = 16 * MAX_HASH_KIB;

/// The length of the salt that precedes the digest in RabbitMQ's hashes.
const SALT_BYTES: usize = 4;

pub(crate) struct Passwords {
    file: Option<UsersFile>,
    open_guest: bool,
    /// The stored users, from the replicated log.
    login: watch::Receiver<Arc<Login>>,
    key: [u8; 32],
    verified: Mutex<HashMap<[u8; 32], ()>>,
}

impl Passwords {
    pub(crate) fn read(users: &Users, login: watch::Receiver<Arc<Login>>) -> Result<Self, UsersError> {
        let file = match users {
            Users::OpenGuest => None,
            Users::File(path) => Some(UsersFile::read(path)?),
        };
        Ok(Self { open_guest: file.is_none(), file, login, key: rand::random(), verified: Mutex::default() })
    }

    /// Reloads the users file for as long as the process runs.
    pub(crate) async fn reload_on_change(self: Arc<Self>) {
        if let Some(file) = &self.file {
            file.reload_on_change().await;
        }
    }

    /// The user's hash in the users file.
    fn hash_of(&self, name: &str) -> Option<String> {
        self.file.as_ref()?.users().get(name).cloned()
    }

    /// Returns where the user is defined, without checking a password. `Account::Elsewhere` means the users file.
    pub(crate) fn account_of(&self, user: &str) -> Option<Account> {
        if self.hash_of(user).is_some() {
            return Some(Account::Elsewhere);
        }
        let login = self.login.borrow();
        if ShortStr::try_from(user).is_ok_and(|name| login.users.contains_key(&name)) {
            return Some(Account::Recorded);
        }
        (self.open_guest && login.has_open_guest && user == GUEST).then_some(Account::OpenGuest)
    }

    pub(crate) fn is_stored(&self, user: &ShortStr) -> bool {
        self.login.borrow().users.contains_key(user)
    }

    /// Whether a stored user of this name has a password.
    pub(crate) fn has_stored_password(&self, user: &str) -> bool {
        let login = self.login.borrow();
        ShortStr::try_from(user).is_ok_and(|name| login.users.get(&name).is_some_and(|hash| !hash.text.is_empty()))
    }

    /// Explains why no password works for a stored user whose hash, accepted before 0.2.0, is too expensive.
    pub(crate) fn unusable_hash(&self, user: &str) -> Option<String> {
        let login = self.login.borrow();
        let hash = login.users.get(&ShortStr::try_from(user).ok()?).filter(|_| self.hash_of(user).is_none())?;
        check_hash_cost(&hash.text).err().map(|why| format!("the user has {why}"))
    }

    /// Whether [`Self::verify`] will return quickly, because the login is cached or needs no Argon2 hash.
    pub(crate) fn is_quick(&self, user: &[u8], password: &[u8]) -> bool {
        let Ok(name) = std::str::from_utf8(user) else { return true };
        let is_remembered = |hash: &str| self.remembered().contains_key(&self.digest(hash, password));
        if let Some(hash) = self.hash_of(name) {
            return is_remembered(&hash);
        }
        let login = self.login.borrow().clone();
        match ShortStr::try_from(name).ok().and_then(|name| login.users.get(&name)) {
            Some(hash) if hash.algorithm == HashAlgorithm::Argon2id => is_remembered(&hash.text),
            _ => true,
        }
    }

    /// Returns where the user is defined, if the password is correct. Unless [`Self::is_quick`], this takes tens of
    /// milliseconds, and must run on a blocking thread.
    pub(crate) fn verify(&self, user: &[u8], password: &[u8]) -> Option<Account> {
        let name = std::str::from_utf8(user).ok()?;
        if let Some(hash) = self.hash_of(name) {
            return self.is_argon2(&hash, password).then_some(Account::Elsewhere);
        }
        let login = self.login.borrow().clone();
        if let Some(hash) = ShortStr::try_from(name).ok().and_then(|name| login.users.get(&name)) {
            // An imported hash may be that of an empty password, which is never accepted.
            return (!password.is_empty() && self.matches_hash(hash, password)).then_some(Account::Recorded);
        }
        let open_guest = self.open_guest && login.has_open_guest;
        (open_guest && name == GUEST && password == GUEST.as_bytes()).then_some(Account::OpenGuest)
    }

    fn matches_hash(&self, hash: &understudy_record::PasswordHash, password: &[u8]) -> bool {
        match hash.algorithm {
            HashAlgorithm::Argon2id => check_hash_cost(&hash.text).is_ok() && self.is_argon2(&hash.text, password),
            HashAlgorithm::RabbitSha256 => is_salted::<Sha256>(&hash.text, password),
            HashAlgorithm::RabbitSha512 => is_salted::<Sha512>(&hash.text, password),
        }
    }

    fn is_argon2(&self, hash: &str, password: &[u8]) -> bool {
        let digest = self.digest(hash, password);
        if self.remembered().contains_key(&digest) {
            return true;
        }
        let right =
            PasswordHash::new(hash).is_ok_and(|parsed| Argon2::default().verify_password(password, &parsed).is_ok());
        if right {
            let mut remembered = self.remembered();
            if remembered.len() >= MAX_CACHED_LOGINS {
                remembered.clear();
            }
            remembered.insert(digest, ());
        }
        right
    }

    fn digest(&self, hash: &str, password: &[u8]) -> [u8; 32] {
        let mut digest = Sha256::new();
        digest.update(self.key);
        digest.update((hash.len() as u64).to_le_bytes());
        digest.update(hash);
        digest.update(password);
        digest.finalize().into()
    }

    fn remembered(&self) -> std::sync::MutexGuard<'_, HashMap<[u8; 32], ()>> {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks a hash in RabbitMQ's format: Base64 of the salt followed by the digest of the salt and the password.
fn is_salted<D: Digest>(hash: &str, password: &[u8]) -> bool {
    let Ok(bytes) = STANDARD.decode(hash) else { return false };
    let Some((salt, digest)) = bytes.split_at_checked(SALT_BYTES) else { return false };
    let found = D::new().chain_update(salt).chain_update(password).finalize();
    // Compare in constant time.
    digest.len() == found.len() && digest.iter().zip(&found).fold(0, |differ, (one, other)| differ | (one ^ other)) == 0
}

/// Limits the cost of a hash, because anyone can make the broker compute it by trying to log in.
///
/// # Errors
/// If it is an Argon2 hash that takes too much memory or time.
pub(crate) fn check_hash_cost(hash: &str) -> Result<(), String> {
    let Some(params) = PasswordHash::new(hash).ok().and_then(|hash| Params::try_from(&hash).ok()) else {
        return Ok(());
    };
    let (memory, passes) = (u64::from(params.m_cost()), u64::from(params.t_cost()));
    if memory <= MAX_HASH_KIB && memory * passes <= MAX_HASH_PASSES_KIB {
        return Ok(());
    }
    Err(format!(
        "a password hash that is too expensive (m={memory}, t={passes}): m may be at most {MAX_HASH_KIB}, and m times t at \
         most {MAX_HASH_PASSES_KIB}; set the password again"
    ))
}

/// Checks the format of a hash.
///
/// # Errors
/// If the hash is malformed for its algorithm.
pub(crate) fn check_hash(hash: &understudy_record::PasswordHash) -> Result<(), String> {
    let check_length = |digest_bytes: usize| match STANDARD.decode(&hash.text) {
        Ok(bytes) if bytes.len() == SALT_BYTES + digest_bytes => Ok(()),
        Ok(bytes) => Err(format!("a password hash of {} bytes; expected {}", bytes.len(), SALT_BYTES + digest_bytes)),
        Err(error) => Err(format!("a password hash that is not valid Base64: {error}")),
    };
    match hash.algorithm {
        _ if hash.text.is_empty() => Ok(()), // a user without a password
        HashAlgorithm::Argon2id => match PasswordHash::new(&hash.text) {
            Ok(parsed) if parsed.algorithm.as_str().starts_with("argon2") => Ok(()),
            Ok(parsed) => Err(format!("a password hash that uses {} instead of Argon2", parsed.algorithm)),
            Err(error) => Err(format!("an invalid password hash: {error}")),
        },
        HashAlgorithm::RabbitSha256 => check_length(32),
        HashAlgorithm::RabbitSha512 => check_length(64),
    }
}

#[cfg(test)]
mod tests {
    use argon2::PasswordHasher;
    use argon2::password_hash::SaltString;

    use super::*;

    fn hash(password: &str) -> String {
        let salt = SaltString::from_b64("c29tZXNhbHRzb21l").unwrap();
        Argon2::default().hash_password(password.as_bytes(), &salt).unwrap().to_string()
    }

    fn passwords(file: &str, open_guest: bool, login: Login) -> Passwords {
        let file = (!file.is_empty()).then(|| UsersFile::of(file));
        let (_, login) = watch::channel(Arc::new(login));
        Passwords { file, open_guest, login, key: [7; 32], verified: Mutex::default() }
    }

    fn recorded(users: &[(&str, HashAlgorithm, &str)]) -> Login {
        let users = users.iter().map(|(name, algorithm, text)| {
            let hash = understudy_record::PasswordHash { algorithm: *algorithm, text: (*text).to_owned() };
            (ShortStr::try_from(*name).unwrap(), hash)
        });
        Login { users: users.collect(), has_open_guest: true }
    }

    #[test]
    fn the_right_password_logs_in_with_and_without_the_cache() {
        let file = format!("# people\n\nanna:{}\n", hash("secret"));
        let passwords = passwords(&file, false, recorded(&[]));
        for _ in 0..2 {
            assert_eq!(passwords.verify(b"anna", b"secret"), Some(Account::Elsewhere));
            assert_eq!(passwords.verify(b"anna", b"wrong"), None);
            assert_eq!(passwords.verify(b"guest", b"guest"), None, "there is a file");
            assert_eq!(passwords.verify(b"\xff", b"secret"), None);
        }
        assert_eq!(passwords.remembered().len(), 1);
    }

    /// RabbitMQ 3.10.8 produced these hashes, of `secret`, an empty password and `guest`.
    #[test]
    fn stored_users_log_in_and_the_users_file_overrides_them() {
        let argon2 = hash("secret");
        let users = [
            ("anna", HashAlgorithm::RabbitSha256, "ue2y00e/o4F4ukIPIdP/sTfcnRMBYCt0WbuKAuIaQwg+qffz"),
            ("bob", HashAlgorithm::RabbitSha256, "TBdNVaBFLdJclGxsAy7mW62a632Fv7hlNi5TIZJlWvFKXhD8"),
            ("carl", HashAlgorithm::Argon2id, &argon2),
            ("dora", HashAlgorithm::Argon2id, ""),
            ("erna", HashAlgorithm::RabbitSha512, "ue2y00e/o4F4ukIPIdP/sTfcnRMBYCt0WbuKAuIaQwg+qffz"),
        ];
        let alone = passwords("", true, recorded(&users));
        for (user, password, expected) in [
            ("anna", "secret", Some(Account::Recorded)),
            ("anna", "Secret", None),
            ("bob", "", None),
            ("carl", "secret", Some(Account::Recorded)),
            ("dora", "", None),
            ("dora", "secret", None),
            ("erna", "secret", None),
            ("guest", "guest", Some(Account::OpenGuest)),
            ("guest", "secret", None),
        ] {
            assert_eq!(alone.verify(user.as_bytes(), password.as_bytes()), expected, "{user} {password}");
        }
        let beside = passwords(&format!("anna:{}", hash("other")), false, recorded(&users));
        assert_eq!(beside.verify(b"anna", b"secret"), None);
        assert_eq!(beside.verify(b"anna", b"other"), Some(Account::Elsewhere));
        assert_eq!(beside.verify(b"carl", b"secret"), Some(Account::Recorded));
        let guest = [("guest", HashAlgorithm::RabbitSha256, "Rllq/a44LNw5CQgvD9T8b2DQnOPV4K3i0S41vEZ2AkEauyU0")];
        assert_eq!(passwords("", true, recorded(&guest)).verify(b"guest", b"guest"), Some(Account::Recorded));
        let gone = Login { has_open_guest: false, ..recorded(&[]) };
        assert_eq!(passwords("", true, gone).verify(b"guest", b"guest"), None);
    }

    #[test]
    fn a_stored_hash_that_is_too_expensive_is_not_computed() {
        for costs in ["m=268435455,t=1", "m=65536,t=4000000000"] {
            let hash = format!("$argon2id$v=19${costs},p=1$c29tZXNhbHRzb21l${}", "A".repeat(43));
            let passwords = passwords("", true, recorded(&[("big", HashAlgorithm::Argon2id, &hash)]));
            assert_eq!(passwords.verify(b"big", b"wrong"), None);
            assert!(passwords.unusable_hash("big").unwrap().contains("too expensive"));
        }
        assert_eq!(check_hash_cost(&hash("x")), Ok(()));
    }

    #[test]
    fn malformed_hashes_are_refused() {
        let check =
            |algorithm, text: &str| check_hash(&understudy_record::PasswordHash { algorithm, text: text.into() });
        let sha256 = "TBdNVaBFLdJclGxsAy7mW62a632Fv7hlNi5TIZJlWvFKXhD8";
        assert!(check(HashAlgorithm::RabbitSha256, sha256).is_ok());
        assert!(check(HashAlgorithm::Argon2id, &hash("x")).is_ok());
        assert!(check(HashAlgorithm::RabbitSha512, "").is_ok());
        for (algorithm, text, why) in [
            (HashAlgorithm::RabbitSha512, sha256, "36 bytes; expected 68"),
            (HashAlgorithm::RabbitSha256, "no base 64!", "not valid Base64"),
            (HashAlgorithm::Argon2id, sha256, "invalid password hash"),
        ] {
            let error = check(algorithm, text).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
