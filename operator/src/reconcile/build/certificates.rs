//! The certificates that the operator issues: one for mutual TLS between the brokers and the operator, and one that is
//! presented to clients unless the spec provides it. Each has its own CA, so neither is accepted in place of the other.
//!
//! A CA's key is in a separate Secret that no pod mounts. Certificates are renewed after two thirds of their lifetime.
//! Pods receive updated files at different times, so a new CA is trusted alongside the old one for a while before it
//! issues anything. A pod with the oldest files therefore accepts the newest certificate. The old CA stays trusted
//! until the next rotation. Renewal times and issuers are stored in annotations, so this module does not parse X.509.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use sha2::{Digest, Sha256};
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};
use understudy_crds::ValidatedCluster;

use super::ca_rotation::{self, RETIRE_AFTER_ANNOTATION, ROTATE_ANNOTATION};
use crate::model::assignment::TlsMaterial;
use crate::model::names::{Names, metadata};
use crate::reconcile::dereference::{Observed, StandbySecrets};

const DEFAULT_CLUSTER_DOMAIN: &str = "cluster.local";

const AUTHORITY_LIFE: Duration = Duration::days(10 * 365);
const CERTIFICATE_LIFE: Duration = Duration::days(365);
/// Certificates are backdated because a node's clock may be behind the operator's by an unknown amount.
const BACKDATED: Duration = Duration::days(1);

/// How long a new CA is trusted before it issues certificates. Kubelets need only minutes, but the trust stores of
/// clients may be updated manually.
const TRUSTED_FIRST: Duration = Duration::days(7);

const BOTH_ENDS: &[ExtendedKeyUsagePurpose] =
    &[ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];

const RENEW_AFTER_ANNOTATION: &str = "understudy.dev/renew-after";
/// On a CA Secret that already contains the next CA: the time at which that CA starts to issue.
const NEXT_AFTER_ANNOTATION: &str = "understudy.dev/next-authority-after";
/// On the certificate's Secret: the fingerprint of the CA that issued it.
const ISSUER_ANNOTATION: &str = "understudy.dev/issuer";
/// On the certificate's Secret: the names it was issued for.
const HOSTS_ANNOTATION: &str = "understudy.dev/hosts";

pub(super) const AUTHORITY_CERTIFICATE: &str = "ca.crt";
const AUTHORITY_KEY: &str = "ca.key";
const NEXT_CERTIFICATE: &str = "next.crt";
const NEXT_KEY: &str = "next.key";
pub(super) const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("cannot generate a certificate: {0}")]
    Make(#[from] rcgen::Error),
    #[error("Secret {secret}: {key} is missing or is not valid PEM; delete the Secret to have it regenerated")]
    Unreadable { secret: String, key: &'static str },
    #[error("cannot format a certificate's renewal time: {0}")]
    Date(#[from] time::error::Format),
}

pub(super) struct Certificates {
    pub(super) authority_secret: Secret,
    pub(super) tls_secret: Secret,
    pub(super) material: TlsMaterial,
}

struct Authority {
    certificate: String,
    /// The certificate of the previous CA, which is still trusted.
    previous: Option<String>,
    key: KeyPair,
    renew_after: String,
    /// The next CA, which is already trusted but does not issue yet.
    next: Option<NextAuthority>,
}

struct NextAuthority {
    certificate: String,
    key: KeyPair,
    issues_after: String,
}

/// The certificate for mutual TLS between the brokers and the operator.
pub(super) fn build(
    cluster: &ValidatedCluster,
    observed: &Observed,
    now: OffsetDateTime,
) -> Result<Certificates, CertificateError> {
    let names = Names::of(&cluster.name);
    let purpose = Purpose {
        authority_name: names.authority_secret(),
        tls_name: names.tls_secret(),
        hosts: hosts(cluster, DEFAULT_CLUSTER_DOMAIN),
        kept_authority: observed.authority_secret.as_ref(),
        kept_tls: observed.tls_secret.as_ref(),
        secret_type: "Opaque",
        usages: BOTH_ENDS,
    };
    purpose.build(cluster, now)
}

/// The server certificate that is presented to clients. It covers the Services' names and the DNS names in the spec.
pub(super) fn for_clients(
    cluster: &ValidatedCluster,
    observed: &Observed,
    now: OffsetDateTime,
) -> Result<Certificates, CertificateError> {
    let names = Names::of(&cluster.name);
    let purpose = Purpose {
        authority_name: names.client_authority_secret(),
        tls_name: names.client_tls_secret(),
        hosts: client_hosts(cluster),
        kept_authority: observed.client_authority_secret.as_ref(),
        kept_tls: observed.client_tls_secret.as_ref(),
        secret_type: "kubernetes.io/tls",
        usages: BOTH_ENDS,
    };
    purpose.build(cluster, now)
}

/// The certificate for mutual TLS between the brokers of a group. They verify one name, whatever address they use.
pub(super) fn for_group(
    group: &ValidatedCluster,
    observed: &Observed,
    now: OffsetDateTime,
) -> Result<Certificates, CertificateError> {
    let names = Names::of(&group.name);
    let purpose = Purpose {
        authority_name: names.group_authority_secret(),
        tls_name: names.group_tls_secret(),
        hosts: vec!["localhost".into()],
        kept_authority: observed.authority_secret.as_ref(),
        kept_tls: observed.tls_secret.as_ref(),
        secret_type: "Opaque",
        usages: BOTH_ENDS,
    };
    purpose.build(group, now)
}

/// The Secrets of the standby port: its CA, the brokers' certificate, and the certificate for standbys. A standby's
/// certificate is valid only for clients, so that its holder cannot pose as the source.
pub(super) fn for_standbys(
    cluster: &ValidatedCluster,
    kept: &StandbySecrets,
    now: OffsetDateTime,
) -> Result<[Secret; 3], CertificateError> {
    let names = Names::of(&cluster.name);
    let server = Purpose {
        authority_name: names.standby_authority_secret(),
        tls_name: names.standby_tls_secret(),
        // A standby verifies this name, whatever address it uses.
        hosts: vec!["localhost".into()],
        kept_authority: kept.authority.as_ref(),
        kept_tls: kept.server.as_ref(),
        secret_type: "Opaque",
        usages: &[ExtendedKeyUsagePurpose::ServerAuth],
    };
    let server = server.build(cluster, now)?;
    let client = Purpose {
        authority_name: names.standby_authority_secret(),
        tls_name: names.standby_client_secret(),
        hosts: vec!["standby".into()],
        kept_authority: Some(&server.authority_secret),
        kept_tls: kept.client.as_ref(),
        secret_type: "Opaque",
        usages: &[ExtendedKeyUsagePurpose::ClientAuth],
    };
    let client = client.build(cluster, now)?;
    Ok([server.authority_secret, server.tls_secret, client.tls_secret])
}

/// The description of one certificate and its CA.
struct Purpose<'a> {
    authority_name: String,
    tls_name: String,
    hosts: Vec<String>,
    kept_authority: Option<&'a Secret>,
    kept_tls: Option<&'a Secret>,
    /// The type of the certificate's Secret.
    secret_type: &'static str,
    usages: &'static [ExtendedKeyUsagePurpose],
}

impl Purpose<'_> {
    fn build(self, cluster: &ValidatedCluster, now: OffsetDateTime) -> Result<Certificates, CertificateError> {
        let mut authority = match self.kept_authority {
            Some(secret) => kept_authority(secret, now)?,
            None => first_authority(now)?,
        };
        let progress = self.kept_authority.map(|secret| rotate(&mut authority, secret, now)).transpose()?;
        let issuer = fingerprint(&authority.certificate);
        let hosts = self.hosts.join(",");
        let kept = self.kept_tls.filter(|secret| {
            annotation(secret, ISSUER_ANNOTATION) == Some(issuer.as_str())
                && annotation(secret, HOSTS_ANNOTATION) == Some(hosts.as_str())
                && !is_due(annotation(secret, RENEW_AFTER_ANNOTATION), now)
        });
        let (certificate, key, renew_after) = match kept {
            Some(secret) => (
                text(secret, CERTIFICATE)?,
                text(secret, KEY)?,
                annotation(secret, RENEW_AFTER_ANNOTATION).unwrap_or_default().to_owned(),
            ),
            None => issue(&authority, &self.hosts, self.usages, now)?,
        };
        let next = authority.next.as_ref();
        let trusted = [Some(&authority.certificate), next.map(|next| &next.certificate), authority.previous.as_ref()];
        let authorities = trusted.into_iter().flatten().map(String::as_str).collect::<String>();
        let (own_key, next_key) = (authority.key.serialize_pem(), next.map(|next| next.key.serialize_pem()));
        let mut data = vec![(AUTHORITY_CERTIFICATE, authorities.as_str()), (AUTHORITY_KEY, own_key.as_str())];
        let mut annotations = vec![(RENEW_AFTER_ANNOTATION, authority.renew_after.as_str())];
        if let (Some(next), Some(key)) = (next, &next_key) {
            data.extend([(NEXT_CERTIFICATE, next.certificate.as_str()), (NEXT_KEY, key.as_str())]);
            annotations.push((NEXT_AFTER_ANNOTATION, &next.issues_after));
        }
        annotations.extend(progress.iter().flatten().map(|(key, value)| (*key, value.as_str())));
        let authority_secret = secret(cluster, self.authority_name, &data, &annotations);
        let mut tls_secret = secret(
            cluster,
            self.tls_name,
            &[(AUTHORITY_CERTIFICATE, &authorities), (CERTIFICATE, &certificate), (KEY, &key)],
            &[(RENEW_AFTER_ANNOTATION, &renew_after), (ISSUER_ANNOTATION, &issuer), (HOSTS_ANNOTATION, &hosts)],
        );
        tls_secret.type_ = Some(self.secret_type.into());
        Ok(Certificates { authority_secret, tls_secret, material: TlsMaterial { authorities, certificate, key } })
    }
}

/// Names that clients reach the brokers and the gateways by.
pub(super) fn client_hosts(cluster: &ValidatedCluster) -> Vec<String> {
    let tls = cluster.clients.tls.clone().unwrap_or_default();
    if tls.only_dns_names {
        return tls.dns_names;
    }
    let names = Names::of(&cluster.name);
    let domain = tls.cluster_domain.as_deref().unwrap_or(DEFAULT_CLUSTER_DOMAIN);
    let mut hosts = hosts(cluster, domain);
    // Clients in the same namespace can use the short names.
    hosts.extend([names.failover_service(), names.any_service()]);
    let gateway = cluster.gateway.as_ref().map(|_| names.gateway());
    for service in gateway.into_iter().chain(cluster.first_set.as_ref().map(|_| names.management_service())) {
        let host = format!("{service}.{}.svc", cluster.namespace);
        hosts.extend([format!("{host}.{domain}"), host, service]);
    }
    hosts.extend(tls.dns_names);
    hosts
}

/// Every host name at which a broker can be reached.
fn hosts(cluster: &ValidatedCluster, domain: &str) -> Vec<String> {
    let names = Names::of(&cluster.name);
    let mut hosts = vec!["localhost".to_owned()];
    for service in [format!("*.{}", names.nodes_service()), names.failover_service(), names.any_service()] {
        let full = format!("{service}.{}.svc", cluster.namespace);
        hosts.push(format!("{full}.{domain}"));
        hosts.push(full);
    }
    hosts
}

fn kept_authority(secret: &Secret, now: OffsetDateTime) -> Result<Authority, CertificateError> {
    let bundle = text(secret, AUTHORITY_CERTIFICATE)?;
    let mut certificates = split_pem(&bundle);
    if certificates.is_empty() {
        return Err(unreadable(secret, AUTHORITY_CERTIFICATE));
    }
    let certificate = certificates.remove(0);
    let next = kept_next(secret)?;
    if let Some(next) = next.as_ref().filter(|next| is_due(Some(&next.issues_after), now)) {
        let key = KeyPair::from_pem(&next.key.serialize_pem())?;
        let renew_after = renew_after(now - TRUSTED_FIRST, AUTHORITY_LIFE)?;
        let previous = Some(certificate);
        return Ok(Authority { certificate: next.certificate.clone(), previous, key, renew_after, next: None });
    }
    let key = key(secret, AUTHORITY_KEY)?;
    let renew_after = annotation(secret, RENEW_AFTER_ANNOTATION).unwrap_or_default().to_owned();
    let previous = certificates.into_iter().rfind(|other| next.as_ref().is_none_or(|next| next.certificate != *other));
    let next = match next {
        None if is_due(Some(&renew_after), now) => Some(next_authority(now, now + TRUSTED_FIRST)?),
        next => next,
    };
    Ok(Authority { certificate, previous, key, renew_after, next })
}

/// Advances a requested rotation. Returns the annotations that record its progress.
fn rotate(
    authority: &mut Authority,
    secret: &Secret,
    now: OffsetDateTime,
) -> Result<Vec<(&'static str, String)>, CertificateError> {
    let Some(request) = annotation(secret, ROTATE_ANNOTATION) else { return Ok(Vec::new()) };
    // An empty value, because a field that an administrator has edited stays when the operator omits it.
    let progress = |request: &str, retire_after: &str| {
        Ok(vec![(ROTATE_ANNOTATION, request.to_owned()), (RETIRE_AFTER_ANNOTATION, retire_after.to_owned())])
    };
    let step_at: OffsetDateTime = match ca_rotation::interval(request) {
        Ok(interval) => now + interval,
        Err(answer) => return progress(answer, ""),
    };
    if authority.next.is_none() && kept_next(secret)?.is_some() {
        // The new CA has just begun to issue.
        return progress(request, &date(step_at)?);
    }
    match annotation(secret, RETIRE_AFTER_ANNOTATION).filter(|at| !at.is_empty()) {
        Some(at) if is_due(Some(at), now) => {
            authority.previous = None;
            progress(ca_rotation::DONE, "")
        }
        Some(at) => progress(request, at),
        None => {
            let mut next: NextAuthority = authority.next.take().map_or_else(|| next_authority(now, step_at), Ok)?;
            if !is_due(Some(&next.issues_after), step_at) {
                next.issues_after = date(step_at)?;
            }
            authority.next = Some(next);
            progress(request, "")
        }
    }
}

fn kept_next(secret: &Secret) -> Result<Option<NextAuthority>, CertificateError> {
    // The annotation does not prove that there is a next CA: if it was edited manually, it stays after the operator
    // stops setting it.
    if secret.data.as_ref().is_none_or(|data| !data.contains_key(NEXT_CERTIFICATE)) {
        return Ok(None);
    }
    let issues_after = annotation(secret, NEXT_AFTER_ANNOTATION).unwrap_or_default();
    let certificate = text(secret, NEXT_CERTIFICATE)?;
    Ok(Some(NextAuthority { certificate, key: key(secret, NEXT_KEY)?, issues_after: issues_after.to_owned() }))
}

fn key(secret: &Secret, name: &'static str) -> Result<KeyPair, CertificateError> {
    KeyPair::from_pem(&text(secret, name)?).map_err(|_| unreadable(secret, name))
}

fn first_authority(now: OffsetDateTime) -> Result<Authority, CertificateError> {
    let (certificate, key) = new_authority(now)?;
    let renew_after = renew_after(now, AUTHORITY_LIFE)?;
    Ok(Authority { certificate, previous: None, key, renew_after, next: None })
}

fn next_authority(now: OffsetDateTime, issues_after: OffsetDateTime) -> Result<NextAuthority, CertificateError> {
    let (certificate, key) = new_authority(now)?;
    Ok(NextAuthority { certificate, key, issues_after: date(issues_after)? })
}

fn new_authority(now: OffsetDateTime) -> Result<(String, KeyPair), CertificateError> {
    let key = KeyPair::generate()?;
    let mut params = authority_params();
    (params.not_before, params.not_after) = (now - BACKDATED, now + AUTHORITY_LIFE);
    let certificate = params.self_signed(&key)?.pem();
    Ok((certificate, key))
}

/// Every CA has the same subject. The subject and the key are all that is needed to issue a certificate.
fn authority_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name("understudy authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn issue(
    authority: &Authority,
    hosts: &[String],
    usages: &[ExtendedKeyUsagePurpose],
    now: OffsetDateTime,
) -> Result<(String, String, String), CertificateError> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = common_name("understudy broker");
    (params.not_before, params.not_after) = (now - BACKDATED, now + CERTIFICATE_LIFE);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages.to_vec();
    params.use_authority_key_identifier_extension = true;
    let issuer_params = authority_params();
    let certificate = params.signed_by(&key, &Issuer::from_params(&issuer_params, &authority.key))?;
    Ok((certificate.pem(), key.serialize_pem(), renew_after(now, CERTIFICATE_LIFE)?))
}

fn common_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn renew_after(now: OffsetDateTime, life: Duration) -> Result<String, time::error::Format> {
    date(now + life * 2 / 3)
}

fn date(date: OffsetDateTime) -> Result<String, time::error::Format> {
    date.replace_nanosecond(0).unwrap_or(date).format(&Rfc3339)
}

/// A missing or invalid date counts as due.
fn is_due(renew_after: Option<&str>, now: OffsetDateTime) -> bool {
    renew_after.and_then(|text| OffsetDateTime::parse(text, &Rfc3339).ok()).is_none_or(|date| date <= now)
}

fn fingerprint(certificate: &str) -> String {
    Sha256::digest(certificate.as_bytes()).iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}

fn split_pem(bundle: &str) -> Vec<String> {
    const END: &str = "-----END CERTIFICATE-----";
    let whole = bundle.split_inclusive(END).filter(|part| part.ends_with(END));
    whole.map(|part| format!("{}\n", part.trim_start())).collect()
}

fn annotation<'a>(secret: &'a Secret, key: &str) -> Option<&'a str> {
    secret.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

fn text(secret: &Secret, key: &'static str) -> Result<String, CertificateError> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(key));
    let text = bytes.and_then(|bytes| String::from_utf8(bytes.0.clone()).ok());
    text.filter(|text| text.contains("-----BEGIN")).ok_or_else(|| unreadable(secret, key))
}

fn unreadable(secret: &Secret, key: &'static str) -> CertificateError {
    CertificateError::Unreadable { secret: secret.metadata.name.clone().unwrap_or_default(), key }
}

fn secret(cluster: &ValidatedCluster, name: String, data: &[(&str, &str)], annotations: &[(&str, &str)]) -> Secret {
    let mut metadata = metadata(cluster, name);
    metadata.annotations = Some(annotations.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect());
    let data: BTreeMap<_, _> =
        data.iter().map(|(key, text)| ((*key).to_owned(), ByteString(text.as_bytes().to_vec()))).collect();
    Secret { metadata, data: Some(data), type_: Some("Opaque".into()), ..Secret::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> ValidatedCluster {
        crate::reconcile::validate::example("u-1").cluster
    }

    fn day(number: i64) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + Duration::days(20_000 + number)
    }

    /// Builds the certificates at `now` from the Secrets of an earlier build.
    fn again(before: &Certificates, now: OffsetDateTime) -> Certificates {
        let observed = Observed {
            authority_secret: Some(before.authority_secret.clone()),
            tls_secret: Some(before.tls_secret.clone()),
            ..Observed::default()
        };
        build(&cluster(), &observed, now).unwrap()
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
        let first = build(&cluster(), &Observed::default(), day(0)).unwrap();
        let second = again(&first, day(243));
        assert_eq!(second.authority_secret, first.authority_secret);
        assert_eq!(second.tls_secret, first.tls_secret);
        let third = again(&second, day(244));
        assert_eq!(third.authority_secret, first.authority_secret);
        assert_ne!(third.material.certificate, first.material.certificate);
        assert_eq!(third.material.authorities, first.material.authorities);
    }

    #[test]
    fn a_requested_rotation_trusts_then_issues_then_retires_once() {
        let mut state = build(&cluster(), &Observed::default(), day(0)).unwrap();
        for round in [1, 2] {
            let old = state.material.clone();
            state.authority_secret.metadata.annotations.as_mut().unwrap().insert(ROTATE_ANNOTATION.into(), "5m".into());
            // The operator is down from minute 4 to minute 60, which must not shorten the last step.
            for (minute, expected) in [
                (0, (2, true)),
                (4, (2, true)),
                (60, (2, false)),
                (64, (2, false)),
                (65, (1, false)),
                (999, (1, false)),
            ] {
                state = again(&state, day(round) + Duration::minutes(minute));
                let found =
                    (split_pem(&state.material.authorities).len(), state.material.certificate == old.certificate);
                assert_eq!(found, expected, "minute {minute}");
            }
            assert_ne!(state.material.authorities, old.authorities);
            assert_eq!(annotation(&state.authority_secret, ROTATE_ANNOTATION), Some("done"));
        }
        for wrong in ["", "true", "1m", "-5m", "65535h"] {
            assert!(ca_rotation::interval(wrong).unwrap_err().starts_with("refused"), "{wrong}");
        }
    }

    /// At each step, both the old and the new trust bundle accept both the old and the new certificate.
    #[test]
    fn a_new_ca_is_trusted_before_it_issues_and_the_old_ca_afterwards() {
        let first = build(&cluster(), &Observed::default(), day(0)).unwrap();
        let announced = again(&first, day(2_434));
        let both = split_pem(&announced.material.authorities);
        assert_eq!(both.len(), 2);
        assert_eq!(both[0], first.material.authorities);
        let annotations = announced.tls_secret.metadata.annotations.as_ref().unwrap();
        assert_eq!(Some(annotations[ISSUER_ANNOTATION].as_str()), annotation(&first.tls_secret, ISSUER_ANNOTATION));
        // The certificate was also due for renewal. The old CA has reissued it, and it stays until the new CA issues.
        for build in [&first, &announced] {
            let keys = build.authority_secret.data.as_ref().unwrap();
            assert!(
                keys.values().all(|kept| kept.0 != build.material.key.as_bytes()),
                "an authority's key is shown to pods"
            );
        }
        let kept = again(&announced, day(2_440));
        assert_eq!(kept.tls_secret, announced.tls_secret);
        assert_eq!(kept.authority_secret, announced.authority_secret);

        let issuing = again(&kept, day(2_441));
        assert_eq!(split_pem(&issuing.material.authorities), [both[1].clone(), both[0].clone()]);
        assert_ne!(issuing.material.certificate, kept.material.certificate);
        let issuer = annotation(&issuing.tls_secret, ISSUER_ANNOTATION).unwrap();
        assert_eq!(issuer, fingerprint(&both[1]));
        assert_eq!(annotation(&issuing.authority_secret, NEXT_AFTER_ANNOTATION), None);
        let mut touched = issuing.authority_secret.clone();
        let left = touched.metadata.annotations.get_or_insert_default();
        left.insert(NEXT_AFTER_ANNOTATION.into(), "2020-01-01T00:00:00Z".into());
        let observed = Observed {
            authority_secret: Some(touched),
            tls_secret: Some(issuing.tls_secret.clone()),
            ..Observed::default()
        };
        let kept = build(&cluster(), &observed, day(2_442)).unwrap();
        assert_eq!(kept.tls_secret, issuing.tls_secret);
        assert_eq!(kept.authority_secret, issuing.authority_secret);
        // In the next rotation, the first CA is trusted until the third CA starts to issue.
        let third = again(&kept, day(2 * 2_434));
        assert_eq!(split_pem(&third.material.authorities).len(), 3);
        let third = again(&third, day(2 * 2_434 + 7));
        assert_eq!(split_pem(&third.material.authorities)[1..], both[1..]);
    }

    #[test]
    fn a_damaged_secret_is_an_error_that_names_the_remedy() {
        let first = build(&cluster(), &Observed::default(), day(0)).unwrap();
        let mut damaged = first.authority_secret.clone();
        damaged.data.get_or_insert_default().insert("ca.key".into(), ByteString(b"no key".to_vec()));
        let observed = Observed { authority_secret: Some(damaged), ..Observed::default() };
        let error = build(&cluster(), &observed, day(1)).err().unwrap();
        expect_test::expect![
            "Secret orders-ca: ca.key is missing or is not valid PEM; delete the Secret to have it regenerated"
        ]
        .assert_eq(&error.to_string());
    }

    #[test]
    fn the_certificate_covers_every_host_name_of_a_broker() {
        let first = build(&cluster(), &Observed::default(), day(0)).unwrap();
        expect_test::expect!["localhost,*.orders-nodes.shop.svc.cluster.local,*.orders-nodes.shop.svc,orders.shop.svc.cluster.local,orders.shop.svc,orders-any.shop.svc.cluster.local,orders-any.shop.svc"]
            .assert_eq(annotation(&first.tls_secret, HOSTS_ANNOTATION).unwrap());
        assert_eq!(format!("{:?}", first.material), "TlsMaterial(..)");
    }
}
