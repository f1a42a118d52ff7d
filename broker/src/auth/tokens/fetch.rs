//! Fetches an issuer's keys once: from the API server, over HTTPS or from a file. It follows no redirects.

use std::error::Error;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use http::header::{ACCEPT, USER_AGENT};
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper::body::Body;
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use understudy_lease::with_causes;

use super::claims::Rules;
use super::keys::KeySet;
use crate::config::{KeyLocation, Oidc, https_url};

/// The timeout for fetching the discovery document and the keys together.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The size limit of a fetched document. A key with its certificate chain takes a few kilobytes.
const MAX_DOCUMENT_BYTES: usize = 1 << 20;

pub(super) async fn fetch(rules: &Rules) -> Result<KeySet, String> {
    let fetched = async {
        match rules {
            #[cfg(feature = "kubernetes")]
            Rules::Kubernetes { .. } => from_api_server().await,
            #[cfg(not(feature = "kubernetes"))]
            Rules::Kubernetes { .. } => Err("this build has no Kubernetes client".to_owned()),
            Rules::Oidc(oidc) => from_issuer(oidc).await,
        }
    };
    let timed_out = |_| format!("no answer within {} s", TIMEOUT.as_secs());
    tokio::time::timeout(TIMEOUT, fetched).await.map_err(timed_out)?
}

/// Checks the configured files at startup, to report mistakes that no retry would fix.
pub(super) fn check_files(oidc: &Oidc) -> anyhow::Result<()> {
    trusted_roots(oidc.ca_file.as_deref()).map_err(|error| anyhow!("--token-ca-file is unusable: {error}"))?;
    if let KeyLocation::File(path) = &oidc.keys {
        match read_json(path).and_then(|document| KeySet::parse(String::new(), &document)).map(|keys| keys.len()) {
            Ok(0) => Err(anyhow!("--token-jwks-file {} contains no public signing key", path.display()))?,
            Ok(_) => {}
            Err(error) => Err(anyhow!("--token-jwks-file is unusable: {error}"))?,
        }
    }
    Ok(())
}

/// Ignores `jwks_uri`, which on managed Kubernetes points outside the cluster and may be unreachable.
#[cfg(feature = "kubernetes")]
async fn from_api_server() -> Result<KeySet, String> {
    let client = kube::Client::try_default().await;
    let client = client.map_err(|error| format!("no access to the Kubernetes API: {}", with_causes(&error)))?;
    let get = async |path: &'static str| {
        let failed = |reason| format!("GET {path} on the API server: {reason}");
        let response = client.send(request(Uri::from_static(path), kube::client::Body::empty())).await;
        let response = response.map_err(|error| failed(with_causes(&error)))?;
        let remedy = match response.status() {
            StatusCode::FORBIDDEN => {
                "; bind the ClusterRole system:service-account-issuer-discovery to the brokers' ServiceAccount"
            }
            StatusCode::NOT_FOUND => "; the API server's --service-account-issuer must be an https URL",
            _ => "",
        };
        read_response(response).await.map_err(|reason| failed(reason + remedy))
    };
    let discovery = get("/.well-known/openid-configuration").await?;
    let issuer = discovery["issuer"].as_str().ok_or("the API server's discovery document names no issuer")?;
    KeySet::parse(issuer.to_owned(), &get("/openid/v1/jwks").await?)
}

async fn from_issuer(oidc: &Oidc) -> Result<KeySet, String> {
    let mut token_endpoint: Option<Uri> = None;
    let document = match &oidc.keys {
        KeyLocation::File(path) => {
            let path = path.clone();
            blocking(move || read_json(&path)).await?
        }
        KeyLocation::Url(url) => get_https(url, oidc).await?,
        KeyLocation::Discovered(url) => {
            let discovery = get_https(url, oidc).await?;
            let (issuer, keys) = (&discovery["issuer"], &discovery["jwks_uri"]);
            if *issuer != oidc.issuer {
                return Err(format!("the discovery document names the issuer {issuer}; --token-issuer must equal it"));
            }
            token_endpoint = discovery["token_endpoint"].as_str().and_then(https_url);
            let url = keys.as_str().and_then(https_url);
            let url = url.ok_or_else(|| format!("the discovery document's jwks_uri, {keys}, is not an https URL"))?;
            get_https(&url, oidc).await?
        }
    };
    Ok(KeySet::parse(oidc.issuer.clone(), &document)?.with_token_endpoint(token_endpoint))
}

/// Reads the CA file on every call, so that it can be replaced without a restart.
async fn get_https(url: &Uri, oidc: &Oidc) -> Result<Value, String> {
    let ca_file = oidc.ca_file.clone();
    let roots = blocking(move || trusted_roots(ca_file.as_deref())).await?;
    let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_only().enable_http1().build();
    let client = Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector);
    let failed = |reason| format!("GET {url}: {reason}");
    let response = client.request(request(url.clone(), Empty::<Bytes>::new())).await;
    read_response(response.map_err(|error| failed(with_causes(&error)))?).await.map_err(failed)
}

fn request<B>(url: Uri, body: B) -> Request<B> {
    let mut request = Request::new(body);
    *request.uri_mut() = url;
    let headers = request.headers_mut();
    headers.insert(ACCEPT, HeaderValue::from_static("application/json, application/jwk-set+json"));
    headers.insert(USER_AGENT, HeaderValue::from_static(concat!("understudy/", env!("CARGO_PKG_VERSION"))));
    request
}

async fn read_response<B>(response: Response<B>) -> Result<Value, String>
where
    B: Body<Error: Into<Box<dyn Error + Send + Sync>>>,
{
    if response.status() != StatusCode::OK {
        return Err(format!("status {}", response.status()));
    }
    let body =
        Limited::new(response.into_body(), MAX_DOCUMENT_BYTES).collect().await.map_err(|error| match error
            .is::<LengthLimitError>(
        ) {
            true => format!("the response is larger than {MAX_DOCUMENT_BYTES} bytes"),
            false => with_causes(&*error),
        })?;
    serde_json::from_slice(&body.to_bytes()).map_err(|error| format!("the response is not JSON: {error}"))
}

fn trusted_roots(ca_file: Option<&Path>) -> Result<RootCertStore, String> {
    let Some(path) = ca_file else { return Ok(webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect()) };
    let invalid = |error: &dyn Error| format!("{} contains an invalid certificate: {error}", path.display());
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(read_text(path)?.as_bytes()) {
        roots.add(certificate.map_err(|error| invalid(&error))?).map_err(|error| invalid(&error))?;
    }
    if roots.is_empty() {
        return Err(format!("{} contains no PEM certificate", path.display()));
    }
    Ok(roots)
}

fn read_json(path: &Path) -> Result<Value, String> {
    serde_json::from_str(&read_text(path)?).map_err(|error| format!("{} is not JSON: {error}", path.display()))
}

fn read_text(path: &Path) -> Result<String, String> {
    let unreadable = |error: &dyn Error| format!("cannot read {}: {error}", path.display());
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_DOCUMENT_BYTES as u64 + 1).read_to_end(&mut bytes));
    if read.map_err(|error| unreadable(&error))? > MAX_DOCUMENT_BYTES {
        return Err(format!("{} is larger than {MAX_DOCUMENT_BYTES} bytes", path.display()));
    }
    understudy_text::decode_lossy(&bytes).map_err(|error| unreadable(&error))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}
