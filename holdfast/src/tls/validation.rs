//! The one validation of a node's certificates, for startup, reload and `config check`. It is pure: files and time are passed in.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use rustls::{
    CertificateError, RootCertStore,
    client::verify_server_name,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
    server::{ParsedCertificate, WebPkiClientVerifier},
};
use x509_parser::prelude::{ASN1Time, ParsedExtension, X509Certificate};

use super::error::{TlsError, ValidityError};
use crate::crypto::provider;
use crate::pem::{self, Named};

/// The contents of the files that the settings name.
#[derive(Clone, Copy)]
pub(super) struct Files<'a> {
    pub(super) certificate: &'a [u8],
    pub(super) key: &'a [u8],
    pub(super) client_ca: Option<&'a [u8]>,
    pub(super) cluster_ca: Option<&'a [u8]>,
}

/// Certificates that a node can use.
#[derive(Debug)]
pub(super) struct Validated {
    /// The leaf first.
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    pub(super) client_roots: Option<Arc<RootCertStore>>,
    pub(super) cluster_roots: Option<Arc<RootCertStore>>,
    /// The validity period of the leaf, in Unix milliseconds.
    pub(super) valid_from_ms: u64,
    pub(super) expires_ms: u64,
    /// The CA certificates in all files, with their validity periods.
    pub(super) authorities: Vec<(String, Range<u64>)>,
    /// Defects that some clients tolerate.
    pub(super) warnings: Vec<String>,
}

/// Validates the files at the time `now_ms`. `advertised` is the host by which peers reach this node.
///
/// # Errors
/// The first defect that would make clients or peers reject the certificate.
pub(super) fn validate(files: Files<'_>, advertised: Option<&str>, now_ms: u64) -> Result<Validated, TlsError> {
    let named = |name, content| Named { name, content };
    let (chain, key) = pem::key_pair(named("tls.certificate", files.certificate), named("tls.key", files.key))?;
    let parsed = pem::parse(&chain);
    let leaf = &parsed[0];
    if let Some(error) = outside_validity(leaf, now_ms) {
        return Err(TlsError::Validity(error));
    }
    check_usage(leaf, files.cluster_ca.is_some())?;
    let mut warnings = check_chain(&parsed, now_ms)?;
    if !matches!(leaf.subject_alternative_name(), Ok(Some(_))) {
        warnings.push(
            "tls.certificate has no subjectAltName, so most clients reject it: issue it with the node's names".into(),
        );
    }
    let mut roots = |name, file: Option<&[u8]>| file.map(|file| roots(name, file, now_ms, &mut warnings)).transpose();
    let client_roots = roots("tls.client_ca", files.client_ca)?;
    let cluster_roots = roots("cluster.ca", files.cluster_ca)?;
    if let Some(roots) = &cluster_roots {
        check_as_peer(&chain, roots, advertised, now_ms)?;
    }
    let valid_from_ms = unix_ms(leaf.validity().not_before);
    let expires_ms = unix_ms(leaf.validity().not_after);
    let mut authorities = authorities_in("tls.certificate", &chain[1..], now_ms);
    for (name, file) in [("tls.client_ca", files.client_ca), ("cluster.ca", files.cluster_ca)] {
        let roots = file.and_then(|file| pem::certificates(file).ok()).unwrap_or_default();
        authorities.extend(authorities_in(name, &roots, now_ms));
    }
    Ok(Validated {
        chain,
        key,
        client_roots,
        cluster_roots,
        valid_from_ms,
        expires_ms,
        authorities,
        warnings,
    })
}

/// The certificate that expires last for each subject, unless it has expired: those are reported as defects.
fn authorities_in(setting: &str, certificates: &[CertificateDer<'_>], now_ms: u64) -> Vec<(String, Range<u64>)> {
    let mut parsed = pem::parse(certificates);
    parsed.sort_by_key(|certificate| unix_ms(certificate.validity().not_after));
    let described = parsed.iter().map(|certificate| {
        let (subject, validity) = (certificate.subject().to_string(), certificate.validity());
        let period = unix_ms(validity.not_before)..unix_ms(validity.not_after);
        (format!("the CA certificate {subject:?} in {setting}"), period)
    });
    let latest: BTreeMap<_, _> = described.filter(|(_, period)| now_ms < period.end).collect();
    latest.into_iter().collect()
}

/// Rejects a replacement that has lost its intermediate certificate, as when `cert.pem` is installed instead of `fullchain.pem`. The
/// roots of clients are unknown, so only the chain in use shows that they need one.
pub(super) fn check_replacement(current: &[CertificateDer<'_>], next: &[CertificateDer<'_>]) -> Result<(), TlsError> {
    let (current, next) = (pem::parse(current), pem::parse(next));
    let Some(top) = intermediates(&current).last() else {
        return Ok(());
    };
    let is_issued_by_root = next[0].issuer().as_raw() == top.issuer().as_raw();
    if is_issued_by_root || !lacks_issuer(&next) {
        return Ok(());
    }
    Err(TlsError::IntermediateLost {
        issuer: next[0].issuer().to_string(),
    })
}

fn unix_ms(time: ASN1Time) -> u64 {
    u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000)
}

/// Why a certificate is not valid at this time.
fn outside_validity(certificate: &X509Certificate<'_>, now_ms: u64) -> Option<ValidityError> {
    let validity = certificate.validity();
    if unix_ms(validity.not_after) <= now_ms {
        return Some(ValidityError::Expired(validity.not_after));
    }
    (now_ms < unix_ms(validity.not_before)).then_some(ValidityError::NotYetValid(validity.not_before))
}

fn check_usage(leaf: &X509Certificate<'_>, authenticates_peers: bool) -> Result<(), TlsError> {
    // Without the extension, every use is permitted.
    let Ok(Some(usage)) = leaf.extended_key_usage() else {
        return Ok(());
    };
    let usage = usage.value;
    if authenticates_peers && !(usage.client_auth && usage.server_auth) {
        let missing = if usage.client_auth { "serverAuth" } else { "clientAuth" };
        return Err(TlsError::PeerUsage { missing });
    }
    if !usage.server_auth && !usage.any {
        return Err(TlsError::ServerUsage);
    }
    Ok(())
}

/// The certificates of an ordered chain between the leaf and the root.
fn intermediates<'a, 'der>(chain: &'a [X509Certificate<'der>]) -> impl Iterator<Item = &'a X509Certificate<'der>> {
    let links = chain.windows(2);
    let links = links.take_while(|link| pem::is_issuer(&link[1], &link[0]) && !pem::is_self_issued(&link[1]));
    links.map(|link| &link[1])
}

fn lacks_issuer(chain: &[X509Certificate<'_>]) -> bool {
    !pem::is_self_issued(&chain[0]) && !chain.get(1).is_some_and(|next| pem::is_issuer(next, &chain[0]))
}

/// Returns the warnings about an ordered chain.
fn check_chain(chain: &[X509Certificate<'_>], now_ms: u64) -> Result<Vec<String>, TlsError> {
    let mut warnings = Vec::new();
    for (depth, intermediate) in intermediates(chain).enumerate() {
        let Some(error) = outside_validity(intermediate, now_ms) else {
            continue;
        };
        let subject = intermediate.subject().to_string();
        let error = TlsError::IntermediateValidity { subject, error };
        // Further up it may be a cross-signed root, which clients that trust that root ignore.
        if depth == 0 {
            return Err(error);
        }
        warnings.push(error.to_string());
    }
    // A leaf that a private root has signed needs no chain. Public authorities link to their intermediate.
    let links_to_issuer = chain[0]
        .iter_extensions()
        .any(|extension| matches!(extension.parsed_extension(), ParsedExtension::AuthorityInfoAccess(_)));
    if lacks_issuer(chain) && (chain.len() > 1 || links_to_issuer) {
        warnings.push(format!(
            "the chain in tls.certificate lacks the certificate of its issuer {:?}: append it, unless clients trust that issuer directly",
            chain[0].issuer().to_string()
        ));
    }
    Ok(warnings)
}

fn roots(
    name: &'static str,
    file: &[u8],
    now_ms: u64,
    warnings: &mut Vec<String>,
) -> Result<Arc<RootCertStore>, TlsError> {
    let certificates = pem::certificates(file).map_err(|defect| defect.in_file(name))?;
    let parsed = pem::parse(&certificates);
    // Trust anchors work whatever their dates are.
    if parsed.iter().all(|root| outside_validity(root, now_ms).is_some()) {
        warnings.push(format!(
            "no certificate in {name} is within its validity period: renew the CA certificate"
        ));
    }
    let mut roots = RootCertStore::empty();
    for (der, root) in certificates.iter().zip(&parsed) {
        let unusable = |_| TlsError::MalformedRoot {
            setting: name,
            subject: root.subject().to_string(),
        };
        roots.add(der.clone()).map_err(unusable)?;
    }
    Ok(Arc::new(roots))
}

/// Verifies the chain as the other nodes will.
fn check_as_peer(
    chain: &[CertificateDer<'_>],
    roots: &Arc<RootCertStore>,
    advertised: Option<&str>,
    now_ms: u64,
) -> Result<(), TlsError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).build()?;
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
    if let Err(error) = verifier.verify_client_cert(&chain[0], &chain[1..], now) {
        let leaf = &pem::parse(chain)[0];
        let reason = match &error {
            _ if leaf.is_ca() => "it is a CA certificate (CA:TRUE); issue a leaf certificate for this node".to_owned(),
            rustls::Error::InvalidCertificate(error) => describe(error, "cluster.ca"),
            other => other.to_string(),
        };
        let issuer = leaf.issuer().to_string();
        return Err(TlsError::UntrustedByPeers { issuer, reason });
    }
    let Some(host) = advertised else { return Ok(()) };
    let name = ServerName::try_from(host).ok();
    let leaf = ParsedCertificate::try_from(&chain[0]).ok();
    if leaf
        .zip(name)
        .is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
    {
        return Ok(());
    }
    Err(TlsError::HostMismatch { host: host.to_owned() })
}

/// Why a certificate fails the verification against the roots in the setting `ca`.
pub(super) fn describe(error: &CertificateError, ca: &str) -> String {
    use CertificateError as E;
    match error {
        E::UnknownIssuer | E::BadSignature => {
            format!(
                "its chain does not lead to a certificate in {ca}; append the intermediate certificates, or add its root there"
            )
        }
        E::Expired | E::ExpiredContext { .. } => "it or an intermediate certificate has expired".to_owned(),
        E::NotValidYet | E::NotValidYetContext { .. } => {
            "it or an intermediate certificate is not yet valid".to_owned()
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "it or an intermediate certificate lacks the extended key usage clientAuth or serverAuth".to_owned()
        }
        E::UnsupportedSignatureAlgorithmContext { .. } | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "it is signed with an unsupported algorithm, such as SHA-1 or the curve P-521".to_owned()
        }
        E::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::UnsupportedCertVersion) => {
                "it is an X.509 v1 certificate; issue a v3 certificate, with extensions".to_owned()
            }
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "it is a CA certificate (CA:TRUE); issue a leaf certificate".to_owned()
            }
            _ => error.to_string(),
        },
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, ExtendedKeyUsagePurpose as Usage, IsCa, date_time_ymd};

    use super::*;
    use crate::pem::tests::Issued;

    /// In 2025.
    const NOW_MS: u64 = 1_750_000_000_000;

    fn check(chain: &[&Issued], cluster_ca: Option<&Issued>, host: &str) -> Result<Validated, TlsError> {
        let certificate: String = chain.iter().map(|it| it.pem.as_str()).collect();
        let files = Files {
            certificate: certificate.as_bytes(),
            key: chain[0].key.as_bytes(),
            client_ca: None,
            cluster_ca: cluster_ca.map(|ca| ca.pem.as_bytes()),
        };
        validate(files, Some(host), NOW_MS)
    }

    #[test]
    fn a_certificate_that_clients_or_peers_would_reject_is_an_error() {
        let (root, stranger) = (Issued::authority("root", None), Issued::authority("stranger", None));
        let middle = Issued::authority("middle", Some(&root));
        let old_middle = Issued::new("old", Some(&root), |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = date_time_ymd(2021, 1, 1);
        });
        let under_old = Issued::authority("under old", Some(&old_middle));
        let below = |issuer| Issued::new("leaf", Some(issuer), |_| {});
        let (leaf, deep, stale, cross) = (below(&root), below(&middle), below(&old_middle), below(&under_old));
        let only = |usage| Issued::new("leaf", Some(&root), |params| params.extended_key_usages = vec![usage]);
        let (server, client) = (only(Usage::ServerAuth), only(Usage::ClientAuth));
        let expired = Issued::new("leaf", Some(&root), |params| {
            params.not_after = date_time_ymd(2021, 1, 1)
        });
        let early = Issued::new("leaf", Some(&root), |params| {
            params.not_before = date_time_ymd(2029, 1, 1)
        });
        let nameless = Issued::new("leaf", Some(&root), |params| {
            params.subject_alt_names.clear();
            params.extended_key_usages = vec![Usage::ServerAuth];
        });
        let ca = Some(&root);
        // The chain, cluster.ca, and the warning or the error.
        type Case<'a> = (&'a [&'a Issued], Option<&'a Issued>, Result<&'a str, &'a str>);
        let table: [Case<'_>; 17] = [
            (&[&leaf], None, Ok("")),
            (&[&root], None, Ok("")),
            (&[&server], None, Ok("")),
            (&[&leaf], ca, Ok("")),
            (&[&deep, &root, &middle], ca, Ok("")),
            (&[&nameless], None, Ok("subjectAltName")),
            (&[&deep, &stranger], None, Ok("lacks the certificate of its issuer")),
            (&[&cross, &under_old, &old_middle], None, Ok("expired on")),
            (&[&expired], None, Err("expired on")),
            (&[&early], None, Err("not yet valid")),
            (&[&stale, &old_middle], None, Err("intermediate certificate \"CN=old\"")),
            (&[&client], None, Err("serverAuth")),
            (&[&server], ca, Err("usage clientAuth")),
            (&[&client], ca, Err("usage serverAuth")),
            (&[&deep], ca, Err("does not lead to a certificate in cluster.ca")),
            (
                &[&leaf],
                Some(&stranger),
                Err("does not lead to a certificate in cluster.ca"),
            ),
            (&[&root], ca, Err("CA:TRUE")),
        ];
        for (row, (chain, ca, expected)) in table.into_iter().enumerate() {
            let checked = check(chain, ca, "localhost").map_err(|error| error.to_string());
            match (checked.map(|it| it.warnings.concat()), expected) {
                (Ok(found), Ok("")) => assert_eq!(found, "", "row {row}"),
                (Ok(found), Ok(part)) | (Err(found), Err(part)) => assert!(found.contains(part), "row {row}: {found}"),
                (found, _) => panic!("row {row}: {found:?}"),
            }
        }
        let error = check(&[&leaf], ca, "node1").unwrap_err().to_string();
        assert!(error.contains("not valid for node1"), "{error}");
        assert!(check(&[&leaf], None, "node1").is_ok());
    }

    #[test]
    fn a_ca_certificate_from_a_client_is_explained() {
        let root = Issued::authority("root", None);
        let roots = roots("tls.client_ca", root.pem.as_bytes(), NOW_MS, &mut Vec::new()).unwrap();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
            .build()
            .unwrap();
        let presented = pem::certificates(root.pem.as_bytes()).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_millis(NOW_MS));
        let Err(rustls::Error::InvalidCertificate(error)) = verifier.verify_client_cert(&presented[0], &[], now) else {
            panic!("the certificate is not rejected as invalid");
        };
        assert!(describe(&error, "tls.client_ca").contains("CA:TRUE"), "{error}");
    }

    #[test]
    fn a_replacement_must_not_lose_the_intermediate_certificate() {
        let root = Issued::authority("root", None);
        let [first, second] = ["first", "second"].map(|name| Issued::authority(name, Some(&root)));
        let [of_root, of_first, of_second] = [&root, &first, &second].map(|it| Issued::new("leaf", Some(it), |_| {}));
        let table: [(&[&Issued], &[&Issued], bool); 7] = [
            (&[&of_first, &first], &[&of_second, &second], true),
            (&[&of_first, &first], &[&of_root], true),
            (&[&of_root, &root], &[&of_root], true),
            (&[&of_first], &[&of_second], true),
            (&[&of_first, &first], &[&of_first], false),
            (&[&of_first, &first], &[&of_second], false),
            (&[&of_first, &first, &root], &[&of_second, &first], false),
        ];
        for (row, (current, next, is_accepted)) in table.into_iter().enumerate() {
            let [current, next] = [current, next].map(|chain| check(chain, None, "localhost").unwrap().chain);
            assert_eq!(check_replacement(&current, &next).is_ok(), is_accepted, "row {row}");
        }
    }
}
