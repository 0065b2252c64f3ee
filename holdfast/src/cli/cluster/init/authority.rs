//! The private certificate authority of a cluster.

use std::time::Duration;

use net::clock::{Clock, SystemClock};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};

const DAY: Duration = Duration::from_hours(24);
const AUTHORITY_DAYS: u32 = 3650;
/// Apple's systems reject a server certificate that is valid for longer.
const NODE_DAYS: u32 = 825;

/// A certificate and its key, as PEM.
pub(super) struct Issued {
    pub(super) certificate: String,
    pub(super) key: String,
}

pub(super) struct Authority(Issuer<'static, KeyPair>);

/// The parameters of a certificate that is valid from yesterday, for clocks that are behind.
fn valid_for(days: u32, names: Vec<String>, common_name: &str) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names)?;
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(SystemClock.now_ms() / 1000) - DAY;
    params.not_after = params.not_before + DAY * days;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}

fn authority_params() -> Result<CertificateParams, Error> {
    let mut params = valid_for(AUTHORITY_DAYS, Vec::new(), "Holdfast cluster CA")?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

impl Authority {
    /// The root certificate of a new authority.
    pub(super) fn generate() -> Result<Issued, Error> {
        let key = KeyPair::generate()?;
        Ok(Issued {
            certificate: authority_params()?.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// The authority that [`Authority::generate`] made. `None` if the key is invalid, or not that of the certificate.
    pub(super) fn open(root: &Issued) -> Option<Self> {
        let key = KeyPair::from_pem(&root.key).ok()?;
        let (_, pem) = x509_parser::pem::parse_x509_pem(root.certificate.as_bytes()).ok()?;
        let matches = *pem.parse_x509().ok()?.public_key().subject_public_key.data == *key.public_key_raw();
        matches.then_some(Self(Issuer::new(authority_params().ok()?, key)))
    }

    /// A server certificate for a host, which is also valid on that machine's loopback interface.
    pub(super) fn issue(&self, host: &str) -> Result<Issued, Error> {
        let local = ["localhost", "127.0.0.1", "::1"]
            .into_iter()
            .filter(|name| *name != host);
        let names = [host].into_iter().chain(local).map(str::to_owned).collect();
        let mut params = valid_for(NODE_DAYS, names, "Holdfast node")?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        Ok(Issued {
            certificate: params.signed_by(&key, &self.0)?.pem(),
            key: key.serialize_pem(),
        })
    }
}
