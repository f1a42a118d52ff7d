//! An issuer's public signing keys, read from a JSON Web Key Set (RFC 7517).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::Uri;
use jsonwebtoken::jwk::{Jwk, KeyAlgorithm, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::Value;

/// A token without a key ID is checked against every key, which takes a few milliseconds at this limit.
const MAX_KEYS: usize = 100;

pub(super) struct KeySet {
    issuer: String,
    keys: Vec<Key>,
    token_endpoint: Option<Uri>,
}

struct Key {
    id: Option<String>,
    /// The only algorithm that the issuer allows for this key, if it names one.
    algorithm: Option<KeyAlgorithm>,
    public: DecodingKey,
}

impl KeySet {
    /// Skips unusable keys, as section 5 of the RFC recommends. The result may be empty.
    pub(super) fn parse(issuer: String, document: &Value) -> Result<Self, String> {
        let listed = document["keys"].as_array().ok_or("the key set has no list named \"keys\"")?;
        let keys: Vec<_> = listed.iter().filter_map(Key::parse).collect();
        if keys.len() > MAX_KEYS {
            return Err(format!("the key set has {} signing keys; the limit is {MAX_KEYS}", keys.len()));
        }
        Ok(Self { issuer, keys, token_endpoint: None })
    }

    pub(super) fn with_token_endpoint(self, token_endpoint: Option<Uri>) -> Self {
        Self { token_endpoint, ..self }
    }

    pub(super) fn token_endpoint(&self) -> Option<&Uri> {
        self.token_endpoint.as_ref()
    }

    /// The `iss` claim of the tokens that these keys sign.
    pub(super) fn issuer(&self) -> &str {
        &self.issuer
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.keys.iter().any(|key| key.id.as_deref() == Some(id))
    }

    /// The keys that may have signed a token with this header.
    pub(super) fn candidates(&self, algorithm: Algorithm, id: Option<&str>) -> impl Iterator<Item = &DecodingKey> {
        let fits = move |key: &&Key| {
            key.public.family() == algorithm.family()
                && key.algorithm.is_none_or(|only| only == algorithm.into())
                && key.id.as_deref().zip(id).is_none_or(|(own, wanted)| own == wanted)
        };
        self.keys.iter().filter(fits).map(|key| &key.public)
    }
}

impl Key {
    fn parse(entry: &Value) -> Option<Self> {
        let mut entry = entry.clone();
        // Some providers pad these Base64 numbers, or use the standard alphabet instead of the URL-safe one.
        for (_, number) in
            entry.as_object_mut()?.iter_mut().filter(|(name, _)| ["n", "e", "x", "y"].contains(&name.as_str()))
        {
            *number = URL_SAFE_NO_PAD.encode(understudy_text::decode_base64(number.as_str()?)?).into();
        }
        let jwk: Jwk = serde_json::from_value(entry).ok()?;
        let public = DecodingKey::from_jwk(&jwk).ok()?;
        let is_usable = public.family() != AlgorithmFamily::Hmac
            && jwk.common.public_key_use.is_none_or(|usage| usage == PublicKeyUse::Signature)
            && jwk.common.key_operations.is_none_or(|operations| operations.contains(&KeyOperations::Verify));
        is_usable.then_some(Self { id: jwk.common.key_id, algorithm: jwk.common.key_algorithm, public })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(keys: &[Value]) -> Result<KeySet, String> {
        KeySet::parse(String::new(), &json!({"keys": keys}))
    }

    #[test]
    fn padded_numbers_are_accepted() {
        assert!(Key::parse(&json!({"kty": "RSA", "n": "+/8A/w==", "e": "AQAB"})).is_some());
    }

    #[test]
    fn only_public_signing_keys_are_kept() {
        let keys = parse(&[
            json!({"kid": "good", "kty": "RSA", "n": "AQAB", "e": "AQAB", "alg": "RS256"}),
            json!({"kid": "encrypts", "kty": "RSA", "n": "AQAB", "e": "AQAB", "use": "enc"}),
            json!({"kid": "wraps", "kty": "RSA", "n": "AQAB", "e": "AQAB", "key_ops": ["wrapKey"]}),
            json!({"kid": "broken", "kty": "RSA", "n": "!", "e": "AQAB"}),
            json!({"kid": "shared", "kty": "oct", "k": "AQAB"}),
            json!({"kid": "future", "kty": "AKP"}),
            json!(7),
        ]);
        let keys = keys.unwrap();
        assert!(keys.len() == 1 && keys.has("good"));
        let count = |algorithm, id| keys.candidates(algorithm, id).count();
        assert_eq!([count(Algorithm::RS256, Some("good")), count(Algorithm::RS256, None)], [1, 1]);
        assert_eq!([count(Algorithm::RS256, Some("other")), count(Algorithm::PS256, Some("good"))], [0, 0]);
    }

    #[test]
    fn other_documents_and_huge_sets_are_refused() {
        assert!(KeySet::parse(String::new(), &json!([])).is_err());
        let keys = vec![json!({"kty": "RSA", "n": "AQAB", "e": "AQAB"}); MAX_KEYS + 1];
        assert!(parse(&keys[1..]).is_ok());
        assert!(parse(&keys).is_err());
    }
}
