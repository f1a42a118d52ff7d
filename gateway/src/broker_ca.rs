//! The CA certificates that verify the brokers, reloaded when their file changes. Existing links are not affected.

use std::path::{Path, PathBuf};

use understudy_client::Tls;

pub(crate) struct BrokerCa {
    path: PathBuf,
    tls: Tls,
    /// The file's content when it was last read, or why it could not be read.
    seen: Result<Vec<u8>, String>,
}

impl BrokerCa {
    pub(crate) fn read(path: &Path, server_name: &str) -> Result<Self, String> {
        let pem = std::fs::read(path).map_err(|error| error.to_string())?;
        let tls = Tls::new(&pem, server_name).map_err(|error| error.to_string())?;
        Ok(Self { path: path.into(), tls, seen: Ok(pem) })
    }

    /// Settings that follow every reload.
    pub(crate) fn tls(&self) -> Tls {
        self.tls.clone()
    }

    pub(crate) async fn reload(mut self) {
        understudy_net::reload::periodically("the brokers' CA certificate", move || self.reload_once()).await;
    }

    fn reload_once(&mut self) {
        let read = std::fs::read(&self.path).map_err(|error| error.to_string());
        if read == self.seen {
            return;
        }
        self.seen = read;
        let path = self.path.display();
        match self.seen.clone().and_then(|pem| self.tls.replace_ca(&pem).map_err(|error| error.to_string())) {
            Ok(()) => tracing::info!("loaded new CA certificates for the brokers from {path}"),
            Err(error) => tracing::error!("cannot use --broker-ca {path}; keeping the previous certificates: {error}"),
        }
    }
}
