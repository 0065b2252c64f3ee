//! Certificate chains: which certificate issued which.

use x509_parser::prelude::X509Certificate;

use super::container::contains;

/// Whether `issuer` has signed `certificate`. With an algorithm that is not supported here, the names decide.
pub(crate) fn is_issuer(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    if issuer.subject().as_raw() != certificate.issuer().as_raw() {
        return false;
    }
    let (key, signed) = (issuer.public_key(), certificate.tbs_certificate.as_ref());
    // The signature algorithm follows the version and the serial number.
    let beginning = &signed[..signed.len().min(128)];
    let algorithms = crate::crypto::provider().signature_verification_algorithms.all.iter();
    let mut applicable = algorithms
        .filter(|it| contains(beginning, &it.signature_alg_id()) && contains(key.raw, &it.public_key_alg_id()))
        .peekable();
    let (key, signature) = (&key.subject_public_key.data, &certificate.signature_value.data);
    applicable.peek().is_none() || applicable.any(|it| it.verify_signature(key, signed, signature).is_ok())
}

/// Whether a certificate is a root, or a self-signed leaf.
pub(crate) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// The positions of `certificates` in the order that TLS requires: the leaf, each issuer after its subject, then all others.
pub(super) fn order(certificates: &[X509Certificate<'_>], leaf: usize) -> Vec<usize> {
    let mut ordered = vec![leaf];
    let mut others: Vec<usize> = (0..certificates.len()).filter(|at| *at != leaf).collect();
    let mut subject = leaf;
    loop {
        let issuers = others.iter().copied();
        let issuers = issuers.filter(|at| is_issuer(&certificates[*at], &certificates[subject]));
        // A renewed intermediate may be in the file beside its predecessor.
        let Some(issuer) = issuers.rev().max_by_key(|at| certificates[*at].validity().not_after) else {
            break;
        };
        others.retain(|at| *at != issuer);
        ordered.push(issuer);
        subject = issuer;
    }
    ordered.extend(others);
    ordered
}
