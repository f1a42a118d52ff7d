//! Builds the client for a bucket from the provider's usual environment variables.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{HttpClient, HttpConnector, ReqwestConnector};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{Certificate, ClientOptions, ObjectStore, Result};

use super::url::{Provider, Url};

/// Replaces the limit on a whole request, which a large download would exceed. It also covers the upload of one part.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn build(url: &Url) -> Result<Arc<dyn ObjectStore>> {
    // Fails only if a provider is installed already.
    _ = rustls::crypto::ring::default_provider().install_default();
    let bucket = &url.bucket;
    Ok(match url.provider {
        Provider::Amazon => {
            Arc::new(AmazonS3Builder::from_env().with_bucket_name(bucket).with_http_connector(Connector).build()?)
        }
        Provider::Google => Arc::new(
            GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket).with_http_connector(Connector).build()?,
        ),
        Provider::Azure => Arc::new(
            MicrosoftAzureBuilder::from_env().with_container_name(bucket).with_http_connector(Connector).build()?,
        ),
    })
}

/// Trusts Mozilla's root CAs in addition to the system's, because the container image has none.
#[derive(Debug)]
struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient> {
        let mut options = options.clone().with_timeout_disabled().with_read_timeout(READ_TIMEOUT);
        for root in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
            options = options.with_root_certificate(Certificate::from_der(root)?);
        }
        ReqwestConnector::default().connect(&options)
    }
}
