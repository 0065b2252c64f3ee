//! The rustls configurations of validated certificates, for clients and for peers.

use std::sync::Arc;

use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};

use super::{error::TlsError, validation::Validated};
use crate::crypto::provider;

/// The protocol of connections between nodes, by its name in the TLS handshake.
pub(super) const NODE_PROTOCOL: &[u8] = b"holdfast-node/1";

/// The configurations of the two sides of a connection between nodes.
pub(super) type PeerConfigs = (Arc<ServerConfig>, Arc<ClientConfig>);

/// What clients can speak over TLS.
const CLIENT_PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The configuration for clients. With `admits_uncertified`, the handshake succeeds without a client certificate.
pub(super) fn for_clients(own: &Validated, admits_uncertified: bool) -> Result<Arc<ServerConfig>, TlsError> {
    let verifier = match &own.client_roots {
        Some(roots) => verifier(roots, admits_uncertified)?,
        None => WebPkiClientVerifier::no_client_auth(),
    };
    server(own, verifier, CLIENT_PROTOCOLS.map(<[u8]>::to_vec).to_vec())
}

/// The configurations for peers whose certificates lead to `roots`.
pub(super) fn for_peers(own: &Validated, roots: &Arc<RootCertStore>) -> Result<PeerConfigs, TlsError> {
    let protocols = vec![NODE_PROTOCOL.to_vec()];
    let server = server(own, verifier(roots, false)?, protocols.clone())?;
    let mut client = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .and_then(|builder| {
            let builder = builder.with_root_certificates(roots.clone());
            builder.with_client_auth_cert(own.chain.clone(), own.key.clone_key())
        })?;
    client.alpn_protocols = protocols;
    Ok((server, Arc::new(client)))
}

fn verifier(roots: &Arc<RootCertStore>, is_optional: bool) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let mut builder = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
    if is_optional {
        builder = builder.allow_unauthenticated();
    }
    Ok(builder.build()?)
}

fn server(
    own: &Validated,
    verifier: Arc<dyn ClientCertVerifier>,
    protocols: Vec<Vec<u8>>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .and_then(|builder| {
            let builder = builder.with_client_cert_verifier(verifier);
            builder.with_single_cert(own.chain.clone(), own.key.clone_key())
        })?;
    config.alpn_protocols = protocols;
    Ok(Arc::new(config))
}
