//! Reads the API server's audit log from a given position, to count the writes of each user.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::faults;

/// One kind of write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Written {
    pub who: String,
    pub verb: String,
    /// With group and subresource, as `leases.coordination.k8s.io` or `pods/status`.
    pub resource: String,
    /// Empty for cluster-scoped resources.
    pub namespace: String,
}

/// A position in the audit log.
pub struct AuditMark {
    log: PathBuf,
    offset: u64,
}

impl AuditMark {
    /// # Errors
    /// If the log cannot be read.
    pub fn now() -> Result<Self> {
        let log = faults::audit_log()?;
        let offset = std::fs::metadata(&log).with_context(|| log.display().to_string())?.len();
        Ok(Self { log, offset })
    }

    /// Counts the completed writes of each kind since the mark.
    ///
    /// # Errors
    /// If the log cannot be read, or was rotated since the mark.
    pub fn writes_since(&self) -> Result<BTreeMap<Written, u64>> {
        let mut file = File::open(&self.log)?;
        ensure!(file.metadata()?.len() >= self.offset, "the audit log began anew");
        file.seek(SeekFrom::Start(self.offset))?;
        let mut table = BTreeMap::new();
        for line in BufReader::new(file).split(b'\n') {
            // The last line may still be incomplete.
            let Ok(event) = serde_json::from_slice::<Value>(&line?) else { continue };
            *table.entry(read(&event)).or_default() += 1;
        }
        Ok(table)
    }
}

fn read(event: &Value) -> Written {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let object = &event["objectRef"];
    let mut resource = text(&object["resource"]);
    if let Some(group) = object["apiGroup"].as_str() {
        resource = format!("{resource}.{group}");
    }
    if let Some(sub) = object["subresource"].as_str() {
        resource = format!("{resource}/{sub}");
    }
    let namespace = text(&object["namespace"]);
    Written { who: text(&event["user"]["username"]), verb: text(&event["verb"]), resource, namespace }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_event_is_parsed_into_user_verb_resource_and_namespace() {
        let event = json!({
            "stage": "ResponseComplete", "verb": "patch", "user": { "username": "system:node:node1" },
            "objectRef": { "resource": "pods", "namespace": "shop", "name": "orders-0", "subresource": "status" },
        });
        let Written { who, verb, resource, namespace } = read(&event);
        assert_eq!([who, verb, resource, namespace], ["system:node:node1", "patch", "pods/status", "shop"]);
        let event = json!({ "objectRef": { "resource": "leases", "apiGroup": "coordination.k8s.io" } });
        assert_eq!(read(&event).resource, "leases.coordination.k8s.io");
    }
}
