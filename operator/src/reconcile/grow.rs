//! Volume expansion: the claims are expanded first, and then the StatefulSet's claim templates. A StorageClass or a
//! quota can therefore refuse the new size before the StatefulSet is replaced, which cannot be undone. After a refusal
//! the templates stay unchanged, and the rest of the StatefulSet is still applied. Only the given claims are changed.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};
use understudy_lease::api_error_text;

use crate::reconcile::apply::{ApplyError, is_refusal};
use crate::reconcile::build::Prepared;

pub(crate) struct Growth<'a> {
    /// The name and new size of each claim.
    pub(crate) claims: &'a [(String, String)],
    /// The StatefulSet's current claim templates, if the spec asks for a larger size.
    pub(crate) before: Option<&'a Value>,
}

#[derive(Debug, Default)]
pub(crate) struct Grown {
    pub(crate) written: u32,
    /// The API server's message for a refusal that retrying will not resolve.
    pub(crate) refused: Option<String>,
    pub(crate) failed: Option<ApplyError>,
}

impl Growth<'_> {
    /// Expands the claims. If any expansion fails, restores the previous claim templates in `set`.
    pub(crate) async fn carry_out(&self, client: &Client, namespace: &str, set: &mut Prepared) -> Grown {
        let mut grown = Grown::default();
        for (claim, size) in self.claims {
            match grow(client, namespace, claim, size).await {
                Ok(()) => grown.written += 1,
                // The claim was deleted in the meantime. Its replacement will be created from the template.
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                Err(error) if is_refusal(&error) => {
                    let error = api_error_text(&error);
                    grown.refused.get_or_insert_with(|| format!("cannot expand {claim} to {size}: {error}"));
                }
                Err(source) => {
                    let (kind, name) = ("PersistentVolumeClaim".to_owned(), claim.clone());
                    grown.failed = Some(ApplyError::Api { verb: "expand", kind, name, source: Box::new(source) });
                    break;
                }
            }
        }
        if let (Some(before), true) = (self.before, grown.refused.is_some() || grown.failed.is_some())
            && let Some(templates) = set.value.pointer_mut("/spec/volumeClaimTemplates")
        {
            *templates = before.clone();
        }
        grown
    }
}

async fn grow(client: &Client, namespace: &str, claim: &str, size: &str) -> Result<(), kube::Error> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
    api.patch(claim, &PatchParams::default(), &Patch::Merge(&patch)).await.map(drop)
}
