//! Validates labels and annotations that users add to the operator's objects.

use super::InvalidCluster;
use super::clients::is_host_name;
use crate::spec::CommonMetadata;

const RESERVED_PREFIX: &str = "understudy.dev/";
/// Selectors and watches depend on these.
const RESERVED_LABELS: [&str; 3] =
    ["app.kubernetes.io/name", "app.kubernetes.io/instance", "app.kubernetes.io/managed-by"];
const MAX_NAME_BYTES: usize = 63;

pub(super) fn is_reserved_label(key: &str) -> bool {
    RESERVED_LABELS.contains(&key) || is_reserved_annotation(key)
}

pub(super) fn is_reserved_annotation(key: &str) -> bool {
    key.starts_with(RESERVED_PREFIX)
}

/// One malformed key would make the API server refuse every object, including renewed certificates.
pub(super) fn check_common(common: &CommonMetadata) -> Result<(), InvalidCluster> {
    const LABELS: &str = "spec.commonMetadata.labels";
    const ANNOTATIONS: &str = "spec.commonMetadata.annotations";
    const RESERVED: &str = "the operator reserves this key; remove it";
    for (key, value) in &common.labels {
        if is_reserved_label(key) {
            return Err(InvalidCluster::value(LABELS, key, RESERVED));
        }
        check_label(LABELS, key, value)?;
    }
    for key in common.annotations.keys() {
        if is_reserved_annotation(key) {
            return Err(InvalidCluster::value(ANNOTATIONS, key, RESERVED));
        }
        // Kubernetes ignores case when it validates annotation keys.
        check_key(ANNOTATIONS, &key.to_ascii_lowercase())?;
    }
    Ok(())
}

pub(super) fn check_label(field: &str, key: &str, value: &str) -> Result<(), InvalidCluster> {
    check_key(field, key)?;
    if !value.is_empty() && !is_name(value) {
        let remedy =
            "a label value has at most 63 letters, digits, '-', '_' and '.', and a letter or digit at each end";
        return Err(InvalidCluster::value(field, value, remedy));
    }
    Ok(())
}

pub(super) fn check_key(field: &str, key: &str) -> Result<(), InvalidCluster> {
    let is_valid = match key.split_once('/') {
        Some((prefix, name)) => is_domain(prefix) && is_name(name),
        None => is_name(key),
    };
    let remedy = "use a Kubernetes label key, such as team or example.com/team";
    if is_valid { Ok(()) } else { Err(InvalidCluster::value(field, key, remedy)) }
}

/// The name of a Secret or a ServiceAccount.
pub(super) fn check_object_name(field: &str, name: &str) -> Result<(), InvalidCluster> {
    let is_part = |part: &str| {
        let is_plain = part.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
        is_plain && !part.is_empty() && !part.starts_with('-') && !part.ends_with('-')
    };
    match name.split('.').all(is_part) {
        true => Ok(()),
        false => Err(InvalidCluster::value(field, name, "use the name of an object in the cluster's namespace")),
    }
}

/// A lowercase DNS name without a wildcard.
pub(super) fn is_domain(text: &str) -> bool {
    is_host_name(text) && !text.contains(|c: char| c == '*' || c.is_ascii_uppercase())
}

fn is_name(text: &str) -> bool {
    let is_edge = |c: char| c.is_ascii_alphanumeric();
    text.len() <= MAX_NAME_BYTES
        && text.starts_with(is_edge)
        && text.ends_with(is_edge)
        && text.chars().all(|c| is_edge(c) || "-_.".contains(c))
}
