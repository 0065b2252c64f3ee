//! The private certificate authority of a cluster.

use std::{net::IpAddr, time::Duration};

use net::clock::{Clock, SystemClock};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use x509_parser::{extensions::GeneralName, pem::parse_x509_pem};

const AUTHORITY_NAME: &str = "Holdfast cluster CA";
const DAY: Duration = Duration::from_hours(24);
const AUTHORITY_DAYS: u32 = 3650;
/// Apple's systems reject a server certificate that is valid for longer.
const NODE_DAYS: u32 = 825;

/// A certificate and its key, as PEM.
pub(super) struct Issued {
    pub(super) certificate: String,
    pub(super) key: String,
}

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// When its certificate expires, since the Unix epoch.
    expires: Duration,
}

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
    let mut params = valid_for(AUTHORITY_DAYS, Vec::new(), AUTHORITY_NAME)?;
    // The default follows from the key, which a renewal keeps.
    params.serial_number = Some(SystemClock.now_ms().into());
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
        let (_, pem) = parse_x509_pem(root.certificate.as_bytes()).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let matches = *certificate.public_key().subject_public_key.data == *key.public_key_raw();
        matches.then_some(Self {
            issuer: Issuer::new(authority_params().ok()?, key),
            expires: Duration::from_secs(certificate.validity().not_after.timestamp().try_into().ok()?),
        })
    }

    /// Whether it expires too soon for a node certificate of the full lifetime.
    pub(super) fn is_expiring(&self) -> bool {
        self.expires < Duration::from_millis(SystemClock.now_ms()) + DAY * NODE_DAYS
    }

    /// A new root certificate. It has the same name and key, so that both verify all node certificates.
    pub(super) fn renew(&mut self) -> Result<String, Error> {
        let params = authority_params()?;
        self.expires = Duration::from_secs(params.not_after.unix_timestamp().unsigned_abs());
        Ok(params.self_signed(self.issuer.key())?.pem())
    }

    /// A server certificate for these names, which is also valid on the loopback interface.
    pub(super) fn issue<'a>(&self, hosts: impl IntoIterator<Item = &'a String>) -> Result<Issued, Error> {
        let mut names = Vec::new();
        for name in hosts
            .into_iter()
            .cloned()
            .chain(["localhost", "127.0.0.1", "::1"].map(str::to_owned))
        {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        let mut params = valid_for(NODE_DAYS, names, "Holdfast node")?;
        // A node does not load the root, and can warn only of the expiry of its own certificate.
        params.not_after = params.not_after.min(rcgen::date_time_ymd(1970, 1, 1) + self.expires);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        Ok(Issued {
            certificate: params.signed_by(&key, &self.issuer)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

/// The host names and addresses of a node certificate. `None` if it is invalid, or from another kind of authority.
pub(super) fn names(certificate: &str) -> Option<Vec<String>> {
    let (_, pem) = parse_x509_pem(certificate.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    if certificate.issuer().iter_common_name().next()?.as_str().ok()? != AUTHORITY_NAME {
        return None;
    }
    let names = &certificate.subject_alternative_name().ok()??.value.general_names;
    let text = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(
                v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
                    .ok()?
                    .to_string(),
            )
        }
        _ => None,
    };
    Some(names.iter().filter_map(text).collect())
}
