//! Mounts the Secrets of `spec.links.credentialSecrets`, each in a directory of its name.

use understudy_crds::ValidatedCluster;

use super::pod::{Additions, mount, secret_volume};

const CREDENTIALS_DIR: &str = "/etc/understudy/links";

pub(super) fn add_to_pod(cluster: &ValidatedCluster, pod: &mut Additions) {
    if !cluster.link_secrets.is_empty() {
        pod.arguments.push(format!("--link-credentials-dir={CREDENTIALS_DIR}"));
    }
    for (number, secret) in cluster.link_secrets.iter().enumerate() {
        // A Secret's name may be too long for a volume, or contain dots.
        let name = format!("link-credentials-{number}");
        let mut volume = secret_volume(&name, secret.clone(), &[]);
        // A deleted Secret must stop only its links, and not the restart of a broker.
        volume.secret.iter_mut().for_each(|source| source.optional = Some(true));
        pod.volumes.push(volume);
        pod.mounts.push(mount(&name, &format!("{CREDENTIALS_DIR}/{secret}"), true));
    }
}
