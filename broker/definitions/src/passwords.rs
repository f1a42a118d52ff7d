//! Keeps an import of plain-text passwords idempotent. Every hash has a new salt, so the broker would see each import as a
//! password change. The importer therefore sends the stored hash again if the password still matches it.

use std::collections::HashMap;
use std::fmt;

use argon2::password_hash::PasswordHash;
use argon2::{Argon2, Params, PasswordVerifier};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use understudy_proto::admin_change::Change;
use understudy_proto::{AdminChange, HashAlgorithm, UserDefinition};

use crate::{HashError, OWN_ALGORITHM};

const ARGON2: &str = "$argon2";

/// RabbitMQ's hashes, with four bytes of salt.
const MD5_BYTES: usize = 20;
const SHA512_BYTES: usize = 68;

/// A password of a file that has not been hashed yet.
pub struct PlainPassword {
    /// The position of its user's change in the plan.
    pub(crate) change: usize,
    pub(crate) user: String,
    pub(crate) password: String,
}

pub struct HashedPassword {
    pub(crate) change: usize,
    pub(crate) hash: String,
}

impl fmt::Debug for PlainPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PlainPassword(of {:?})", self.user)
    }
}

/// The plain-text passwords of a file, by the hash that the plan made of each.
#[derive(Clone, Default)]
pub struct PlainPasswords(HashMap<String, String>);

impl PlainPasswords {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// In the plan's `changes`, replaces a new hash with the user's `stored` one if both are of the same password. Costs one
    /// Argon2 computation, tens of milliseconds, per password.
    pub fn reuse_stored_hashes(&self, changes: &mut [AdminChange], stored: &[UserDefinition]) {
        let stored: HashMap<_, _> = stored.iter().map(|user| (&user.name, &user.password_hash)).collect();
        for change in changes {
            if let Some(Change::PutUser(user)) = &mut change.change
                && let Some(password) = self.0.get(&user.password_hash)
                && let Some(hash) = stored.get(&user.name)
                && is_hash_of(hash, password)
            {
                user.password_hash.clone_from(hash);
            }
        }
    }

    pub(crate) fn insert(&mut self, hash: String, password: String) {
        self.0.insert(hash, password);
    }
}

impl fmt::Debug for PlainPasswords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PlainPasswords({} redacted)", self.0.len())
    }
}

impl PlainPassword {
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Keeps the user's `stored` hash if it is of this password. Takes tens of milliseconds and 19 MiB.
    ///
    /// # Errors
    /// If the password is too long.
    pub fn hash(&self, stored: Option<&str>) -> Result<HashedPassword, HashError> {
        let kept = stored.filter(|hash| is_hash_of(hash, &self.password)).map(str::to_owned);
        Ok(HashedPassword { change: self.change, hash: kept.map_or_else(|| crate::hash(&self.password), Ok)? })
    }
}

/// A hash as it is stored, with its algorithm. An Argon2 hash is recognised whatever algorithm is `named`, because tools send a
/// hash back without it, or with their default. Invalid text is left for the broker to refuse.
pub(crate) fn stored_form(hash: String, named: Option<&str>) -> Result<(HashAlgorithm, String), String> {
    let decoded = understudy_text::decode_base64(&hash);
    let text = decoded.as_deref().and_then(|bytes| str::from_utf8(bytes).ok()).filter(|it| it.starts_with(ARGON2));
    if let Some(text) = text.or(Some(hash.trim()).filter(|it| it.starts_with(ARGON2))) {
        return Ok((HashAlgorithm::Argon2id, text.to_owned()));
    }
    let plain = named.map(|name| name.to_ascii_lowercase().replace("rabbit_password_hashing_", "").replace('-', ""));
    let algorithm = match (plain.as_deref(), decoded.as_ref().map(Vec::len)) {
        (Some(OWN_ALGORITHM), _) => return Ok((HashAlgorithm::Argon2id, hash)),
        (Some("sha512"), _) | (None, Some(SHA512_BYTES)) => HashAlgorithm::RabbitSha512,
        (None | Some("sha256"), Some(MD5_BYTES)) => {
            return Err("the password hash is an MD5 hash, which is not supported; set the password again".to_owned());
        }
        (None | Some("sha256"), _) => HashAlgorithm::RabbitSha256,
        (Some(_), _) => return Err(format!("unsupported password hashing algorithm {}", named.unwrap_or_default())),
    };
    Ok((algorithm, decoded.map_or(hash, |bytes| STANDARD.encode(bytes))))
}

/// Only a hash with the costs of [`crate::hash`] is checked: an imported one could demand any amount of memory and time.
fn is_hash_of(hash: &str, password: &str) -> bool {
    let costs = |params: &Params| (params.m_cost(), params.t_cost(), params.p_cost());
    PasswordHash::new(hash).is_ok_and(|hash| {
        Params::try_from(&hash).is_ok_and(|params| costs(&params) == costs(&Params::default()))
            && Argon2::default().verify_password(password.as_bytes(), &hash).is_ok()
    })
}
