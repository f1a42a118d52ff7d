//! The settings of a TLS listener.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::ValueEnum;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    pub listen: SocketAddr,
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// Whose certificates clients may show; `None`: none is asked for.
    pub client_authority: Option<PathBuf>,
    pub client_certificates: ClientCertificates,
    pub min_version: TlsVersion,
    pub login_from: LoginFrom,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ClientCertificates {
    /// Also accept clients without a certificate.
    Optional,
    /// Reject clients without a certificate.
    Required,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TlsVersion {
    /// Accept TLS 1.2 and 1.3.
    #[value(name = "1.2")]
    Tls12,
    /// Accept only TLS 1.3.
    #[value(name = "1.3")]
    Tls13,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LoginFrom {
    /// The subject's common name (CN).
    CommonName,
    /// The whole subject, last component first, such as CN=orders,O=Shop.
    DistinguishedName,
    /// The first DNS subject alternative name.
    SanDns,
    /// The first email subject alternative name.
    SanEmail,
    /// The first URI subject alternative name.
    SanUri,
}
