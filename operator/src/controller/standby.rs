//! The controller of a standby operator. It writes nothing: it reads each cluster's spec and certificate, and passes them to a
//! standby supervisor.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Secret;
use kube::runtime::controller::{self, Action};
use kube::{Api, Resource};

use super::{CONCURRENCY, Context, DEBOUNCE, Stored, last_assigned, sweep};
use crate::clients::Clients;
use crate::config::Config;
use crate::model::assignment::{Applied, Assignment, Target, TlsMaterial, Workload};
use crate::model::names::Names;
use crate::model::stored::in_effect;
use crate::reconcile::failures::RESYNC_AFTER;
use crate::reconcile::triggers;
use crate::reconcile::validate::{go_on, validate};
use crate::supervisor::Supervisors;

const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Runs until it is dropped, which also stops its supervisors.
pub(crate) async fn run(Clients { retrying: client, direct }: Clients, config: &Config) {
    let controller = triggers::for_specs_and_secrets::<Stored>(&client, config.namespace.as_deref());
    let context = Context::new(client, config, Supervisors::standby(direct));
    let clusters = controller.store();
    let reads = controller
        .with_config(controller::Config::default().debounce(DEBOUNCE).concurrency(CONCURRENCY))
        .run(assign, |_, _, _| Action::requeue(RETRY_AFTER), context.clone())
        .for_each(|result| async move {
            if let Err(error) = result {
                tracing::debug!(%error, "the standby failed to read or watch a cluster");
            }
        });
    tokio::select! {
        () = reads => {}
        () = sweep(&context, &clusters) => {}
    }
}

pub(super) async fn assign(cluster: Arc<Stored>, context: Arc<Context>) -> Result<Action, kube::Error> {
    let (object, last) = (cluster.meta(), last_assigned(cluster.meta(), &context));
    let valid = cluster.0.as_ref().ok().and_then(|cluster| validate(&in_effect(cluster), &context.defaults).ok());
    let target = valid.or_else(|| Some(go_on(last.clone()?.target, object)));
    let Some(target) = target.filter(|_| object.deletion_timestamp.is_none()) else {
        return Ok(Action::await_change());
    };
    // An annotation takes effect at once, even if the Secret cannot be read.
    if let Some(last) = last {
        context.supervisors.assign(Assignment { target: target.clone(), ..last });
    }
    if let Some(tls) = read_certificate(&context, &target).await? {
        let (certificates_end, workload) = (BTreeMap::new(), Workload::default());
        let applied = Applied { tls, certificates_end, workload, slice_version: None };
        context.supervisors.assign(Assignment::new(target, applied));
    }
    Ok(Action::requeue(RESYNC_AFTER))
}

/// `None` until the active operator has issued it.
async fn read_certificate(context: &Context, Target { cluster, .. }: &Target) -> kube::Result<Option<TlsMaterial>> {
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let data = secrets.get_opt(&Names::of(&cluster.name).tls_secret()).await?.and_then(|secret| secret.data);
    let text = |key: &str| String::from_utf8(data.as_ref()?.get(key)?.0.clone()).ok();
    let parts = text("ca.crt").zip(text("tls.crt")).zip(text("tls.key"));
    Ok(parts.map(|((authorities, certificate), key)| TlsMaterial { authorities, certificate, key }))
}
