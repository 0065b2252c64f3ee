//! TLS of the client: certificates that it trusts, and its own for servers that ask for one.

use std::path::Path;

use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, PrivateKeyDer},
};

use super::{ServerArgs, failure::Failure};
use crate::{http_client::verifier, pem};

/// The files of `--ca`, `--cert` and `--key`.
pub(super) struct Certificates {
    /// Instead of those of the system.
    trusted: Option<Vec<CertificateDer<'static>>>,
    own: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    /// Whether verification is skipped, for a request without credentials.
    pub(super) trusts_all: bool,
}

impl Certificates {
    /// Reads the files that the command line names. `default_ca` is that of `HOLDFAST_CA`.
    pub(super) fn read(args: &ServerArgs, default_ca: Option<&Path>) -> Result<Self, Failure> {
        let own = args.cert.as_deref().zip(args.key.as_deref()).map(|(cert, key)| {
            pem::read_key_pair(cert, key).map_err(|error| Failure::misused(format!("--cert and --key: {error}")))
        });
        let ca = args.ca.as_deref().map(|file| ("--ca", file));
        let trusted = ca
            .or(default_ca.map(|file| ("HOLDFAST_CA", file)))
            .map(|(source, file)| {
                pem::read_certificates(file).map_err(|error| Failure::misused(format!("{source}: {error}")))
            });
        Ok(Self {
            trusted: trusted.transpose()?,
            own: own.transpose()?,
            trusts_all: false,
        })
    }

    /// The configuration of connections. Only those that are `encrypted` need the certificates of the system.
    pub(super) fn config(&self, encrypted: bool) -> Result<ClientConfig, Failure> {
        let trusted = match &self.trusted {
            _ if self.trusts_all => None,
            Some(trusted) => Some(trusted.clone()),
            None if encrypted => {
                let untrusted = |error| Failure::refused("not_trusted", format!("{error}: pass a CA file with --ca"));
                Some(verifier::system_certificates().map_err(untrusted)?)
            }
            None => Some(Vec::new()),
        };
        let config = verifier::trusting(trusted).map_err(|error| Failure::misused(format!("--ca: {error}")))?;
        match &self.own {
            None => Ok(config.with_no_client_auth()),
            Some((certificates, key)) => config
                .with_client_auth_cert(certificates.clone(), key.clone_key())
                .map_err(|_| Failure::misused("--key is not the key of the certificate in --cert")),
        }
    }
}
