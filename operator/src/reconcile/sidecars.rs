//! Publishes the settings of sidecar gateways, as a Secret in each namespace of `spec.sidecars`. A failure is a warning, because
//! an application's namespace must not hold back the brokers.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use understudy_crds::sidecar::SECRET_SUFFIX;
use understudy_crds::{SecretKeyRef, ValidatedCluster};
use understudy_lease::api_error_text;

use super::build::sidecar_settings;
use super::dereference::Observed;
use crate::model::assignment::ClusterKey;
use crate::model::names::{FIELD_MANAGER, MANAGED_BY_LABEL, client_tls_secret};

/// Marks these Secrets, because an owner reference cannot cross namespaces.
pub(crate) const SETTINGS_LABEL: &str = "understudy.dev/sidecar-settings";
const CA_KEY: &str = "ca.crt";

/// The cluster or group that a labelled Secret of this name belongs to.
pub(crate) fn target(secret_name: &str) -> Option<ClusterKey> {
    let (name, namespace) = secret_name.strip_suffix(SECRET_SUFFIX)?.split_once('.')?;
    Some((namespace.to_owned(), name.to_owned()))
}

/// Call it after the certificates were applied. Returns the first failure.
pub(super) async fn publish(client: &Client, cluster: &ValidatedCluster, observed: &Observed) -> Result<(), String> {
    let Some(given) = cluster.sidecars.as_ref().filter(|_| !cluster.orders.paused) else { return Ok(()) };
    let gateway =
        cluster.sidecar_gateway(given).map_err(|it| it.to_string().replace("spec.gateway", "spec.sidecars"))?;
    let (mut settings, is_served) = sidecar_settings(cluster, &gateway, observed);
    if !is_served {
        return Err("waiting for all brokers to be updated to the new TLS settings".into());
    }
    if let Some(secret_name) = client_tls_secret(cluster) {
        let ca: SecretKeyRef = gateway.broker_ca.unwrap_or(SecretKeyRef { secret_name, key: CA_KEY.into() });
        settings.insert(CA_KEY.into(), read_ca(client, &cluster.namespace, &ca).await?);
    }
    let secret: Secret = secret(cluster, settings);
    let mut result: Result<(), String> = Ok(());
    for namespace in &given.namespaces {
        let written = write(&Api::namespaced(client.clone(), namespace), &secret).await;
        result =
            result.and(written.map_err(|why| format!("cannot write Secret {namespace}/{}: {why}", secret.name_any())));
    }
    result
}

fn secret(cluster: &ValidatedCluster, settings: BTreeMap<String, String>) -> Secret {
    let own = [(MANAGED_BY_LABEL.into(), FIELD_MANAGER.into()), (SETTINGS_LABEL.into(), "true".into())];
    let metadata = ObjectMeta {
        name: Some(format!("{}.{}{SECRET_SUFFIX}", cluster.name, cluster.namespace)),
        labels: Some(cluster.common_metadata.labels.clone().into_iter().chain(own).collect()),
        annotations: Some(cluster.common_metadata.annotations.clone()),
        ..ObjectMeta::default()
    };
    let data = settings.into_iter().map(|(key, value)| (key, ByteString(value.into_bytes()))).collect();
    Secret { metadata, data: Some(data), ..Secret::default() }
}

async fn write(api: &Api<Secret>, secret: &Secret) -> Result<(), String> {
    let (name, failed) = (secret.name_any(), |error: kube::Error| api_error_text(&error));
    match api.get_opt(&name).await.map_err(failed)? {
        None => api.create(&PostParams::default(), secret).await.map_err(failed)?,
        Some(live) if !live.labels().contains_key(SETTINGS_LABEL) => {
            return Err("it exists and was not created by the operator; delete it".into());
        }
        Some(live) if live.data == secret.data => return Ok(()),
        Some(live) => {
            let mut patch: Value = json!(secret);
            patch["metadata"]["resourceVersion"] = json!(live.resource_version());
            for key in live.data.iter().flat_map(BTreeMap::keys) {
                // A key that is no longer wanted becomes null, which removes it.
                patch["data"][key] = patch["data"][key].take();
            }
            api.patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await.map_err(failed)?
        }
    };
    crate::metrics::OBJECTS_WRITTEN.inc();
    Ok(())
}

async fn read_ca(
    client: &Client,
    namespace: &str,
    SecretKeyRef { secret_name, key }: &SecretKeyRef,
) -> Result<String, String> {
    let secret = Api::<Secret>::namespaced(client.clone(), namespace).get_opt(secret_name).await;
    let bytes = secret.map_err(|error| api_error_text(&error))?.and_then(|secret| secret.data?.remove(key));
    Some(certificates(&String::from_utf8_lossy(&bytes.unwrap_or_default().0))).filter(|pem| !pem.is_empty()).ok_or_else(
        || {
            format!(
                "the key {key} of Secret {secret_name} has no CA certificate: add one, or set spec.sidecars.brokerCa"
            )
        },
    )
}

/// Only the certificates of a PEM file, which may also hold a private key.
fn certificates(pem: &str) -> String {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let bodies = pem.split(BEGIN).skip(1).filter_map(|rest| Some(rest.split_once(END)?.0));
    bodies.filter(|body| !body.contains('-')).flat_map(|body| [BEGIN, body, END, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_private_key_is_never_copied() {
        let block = |kind: &str| format!("-----BEGIN {kind}-----\r\nAAAA\r\n-----END {kind}-----\n");
        let (key, certificate) = (block("PRIVATE KEY"), block("CERTIFICATE"));
        let pem = format!("{key}{certificate}-----BEGIN CERTIFICATE-----\n{key}{certificate}{key}");
        assert_eq!(super::certificates(&pem), certificate.repeat(2));
    }
}
