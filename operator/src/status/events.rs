//! Publishes Kubernetes events on a BrokerCluster or BrokerGroup. Delivery is best effort, and nothing depends on it.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Client, Resource};
use tokio::time::timeout;
use understudy_crds::BrokerCluster;

use crate::model::names::FIELD_MANAGER;

const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
/// The API server rejects longer notes.
const MAX_NOTE_CHARS: usize = 1_000;

pub(crate) struct EventPublisher {
    client: Client,
    reporter: Reporter,
    cluster: ObjectReference,
    /// A recorder aggregates events by reason and keeps the first message. Each new message therefore gets its own
    /// recorder, and only repeats of the last message are aggregated.
    last: Mutex<Option<(String, Recorder)>>,
}

/// A reference to the BrokerCluster with this metadata.
pub(crate) fn reference(cluster: &ObjectMeta) -> ObjectReference {
    ObjectReference {
        api_version: Some(BrokerCluster::api_version(&()).into_owned()),
        kind: Some(BrokerCluster::kind(&()).into_owned()),
        name: cluster.name.clone(),
        namespace: cluster.namespace.clone(),
        uid: cluster.uid.clone(),
        ..ObjectReference::default()
    }
}

impl EventPublisher {
    pub(crate) fn new(client: Client, cluster: ObjectReference) -> Self {
        let instance = std::env::var("POD_NAME").ok();
        let reporter = Reporter { controller: FIELD_MANAGER.into(), instance };
        Self { client, reporter, cluster, last: Mutex::new(None) }
    }

    pub(crate) fn normal(&self, reason: &str, action: &str, note: String) {
        self.publish(EventType::Normal, reason, action, note);
    }

    pub(crate) fn warning(&self, reason: &str, action: &str, note: String) {
        self.publish(EventType::Warning, reason, action, note);
    }

    fn publish(&self, type_: EventType, reason: &str, action: &str, note: String) {
        tracing::info!(
            cluster = self.cluster.name,
            namespace = self.cluster.namespace,
            reason,
            note,
            "publishing an event"
        );
        let note: String = note.chars().take(MAX_NOTE_CHARS).collect();
        let (recorder, cluster) = (self.recorder(&note), self.cluster.clone());
        let event = Event { type_, reason: reason.into(), note: Some(note), action: action.into(), secondary: None };
        tokio::spawn(async move {
            match timeout(PUBLISH_TIMEOUT, recorder.publish(&event, &cluster)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!(%error, "failed to publish an event"),
                Err(_) => tracing::debug!("timed out publishing an event"),
            }
        });
    }

    fn recorder(&self, note: &str) -> Recorder {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        match &*last {
            Some((said, recorder)) if said == note => recorder.clone(),
            _ => {
                let recorder = Recorder::new(self.client.clone(), self.reporter.clone());
                *last = Some((note.to_owned(), recorder.clone()));
                recorder
            }
        }
    }
}
