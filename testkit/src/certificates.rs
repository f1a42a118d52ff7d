//! A test CA and the certificates that it issues, in PEM format.

use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

/// A self-signed CA.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub certificate: String,
}

/// A certificate and its private key.
#[derive(Clone)]
pub struct Pair {
    pub certificate: String,
    pub key: String,
    /// Expiry in seconds since the Unix epoch.
    pub not_after: i64,
}

/// Writes the files for mutual TLS under a new CA into `directory`.
pub fn write_certificates(directory: &Path) {
    let authority = Authority::new();
    authority.write_files(directory, &authority.certificate);
}

impl Authority {
    #[expect(clippy::new_without_default, reason = "each CA has its own random key")]
    pub fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), certificate }
    }

    /// Issues a server and client certificate for `localhost` and `127.0.0.1`, valid for `days` days from a day ago.
    pub fn issue(&self, common_name: &str, days: i64) -> Pair {
        let mut params = CertificateParams::new(["localhost", "127.0.0.1"].map(String::from)).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = OffsetDateTime::now_utc() - Duration::days(1);
        params.not_after = params.not_before + Duration::days(days);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        Pair { certificate, key: key.serialize_pem(), not_after: params.not_after.unix_timestamp() }
    }

    /// Writes a new certificate that expires in 30 days to `tls.crt` and `tls.key`, and `trusted` to `ca.crt`.
    pub fn write_files(&self, directory: &Path, trusted: &str) {
        let pair = self.issue("broker", 31);
        std::fs::create_dir_all(directory).unwrap();
        for (file, text) in [("ca.crt", trusted), ("tls.crt", &pair.certificate), ("tls.key", &pair.key)] {
            std::fs::write(directory.join(file), text).unwrap();
        }
    }
}
