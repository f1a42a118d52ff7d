//! Keeps an import of plain-text passwords idempotent. Every hash has a new salt, so the broker would see each import as a
//! password change. The importer therefore sends the stored hash again if the password still matches it.

use std::collections::HashMap;
use std::fmt;

use argon2::password_hash::PasswordHash;
use argon2::{Argon2, Params, PasswordVerifier};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use understudy_proto::admin_change::Change;
use understudy_proto::{AdminChange, UserDefinition};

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

/// Decodes the Argon2id hash of an export. A PHC string is not Base64, and is returned unchanged, as is any invalid text.
pub(crate) fn stored_form(hash: String) -> String {
    STANDARD.decode(&hash).ok().and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or(hash)
}

/// Only a hash with the costs of [`crate::hash`] is checked: an imported one could demand any amount of memory and time.
fn is_hash_of(hash: &str, password: &str) -> bool {
    let costs = |params: &Params| (params.m_cost(), params.t_cost(), params.p_cost());
    PasswordHash::new(hash).is_ok_and(|hash| {
        Params::try_from(&hash).is_ok_and(|params| costs(&params) == costs(&Params::default()))
            && Argon2::default().verify_password(password.as_bytes(), &hash).is_ok()
    })
}
