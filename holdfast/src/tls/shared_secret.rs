//! TLS between nodes that share a secret instead of certificates.
//!
//! Every node derives the same key pair from the secret, shows its public key, and accepts no other one (raw public keys, RFC 7250).

use std::sync::Arc;

use ring::digest::{Context, SHA256};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
    client::{
        AlwaysResolvesClientRawPublicKeys,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime},
    server::{
        AlwaysResolvesServerRawPublicKeys,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::{CertifiedKey, SigningKey},
    version::TLS13,
};

use super::{NODE_PROTOCOL, PeerConfigs, configs::provider, error::TlsError};

/// What is hashed before the secret. It must never change, or nodes of different versions would not connect.
const PURPOSE: &[u8] = b"holdfast cluster.secret 1\n";

/// The shortest secret. Shorter ones could be guessed.
const SECRET_BYTES_MIN: usize = 32;

/// The beginning of an Ed25519 private key in PKCS#8 (RFC 8410); its 32 bytes follow.
const PKCS8_ED25519: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// The configurations of both sides of a connection.
///
/// Secrets that differ only in a trailing newline accept each other. The newline is not simply removed, because earlier versions hash it:
/// a cluster with such a secret would split during an upgrade.
pub(super) fn configs(secret: &str) -> Result<PeerConfigs, TlsError> {
    if secret.len() < SECRET_BYTES_MIN {
        return Err(TlsError::SecretTooShort { min: SECRET_BYTES_MIN });
    }
    let (key, public) = derive(secret)?;
    let mut keys = vec![public.clone()];
    for newline in ["", "\n", "\r\n", "\r"] {
        keys.push(derive(&format!("{}{newline}", secret.trim_end_matches(['\r', '\n'])))?.1);
    }
    let provider = provider();
    let verifier = Arc::new(SameKey {
        keys,
        algorithms: provider.signature_verification_algorithms,
    });
    let own = Arc::new(CertifiedKey::new(vec![public], key));
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier.clone())
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(own.clone())));
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(own)));
    server.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
    client.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
    Ok((Arc::new(server), Arc::new(client)))
}

/// The private and the public key that follow from a secret.
fn derive(secret: &str) -> Result<(Arc<dyn SigningKey>, CertificateDer<'static>), TlsError> {
    let mut digest = Context::new(&SHA256);
    digest.update(PURPOSE);
    digest.update(secret.as_bytes());
    let key = [&PKCS8_ED25519[..], digest.finish().as_ref()].concat();
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key));
    let key = provider().key_provider.load_private_key(key)?;
    let public = key.public_key().ok_or(TlsError::NoPublicKey)?;
    let public = CertificateDer::from(public.to_vec());
    Ok((key, public))
}

/// Accepts the public keys that follow from the secret.
#[derive(Debug)]
struct SameKey {
    keys: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl SameKey {
    fn check(&self, shown: &CertificateDer<'_>) -> Result<(), Error> {
        if self.keys.iter().any(|key| key == shown) {
            Ok(())
        } else {
            // The other node has another secret.
            Err(Error::InvalidCertificate(
                CertificateError::ApplicationVerificationFailure,
            ))
        }
    }

    fn check_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(key.as_ref());
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }
}

impl ServerCertVerifier for SameKey {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _key: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("raw public keys require TLS 1.3".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(message, key, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for SameKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, key, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(message, key, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConnection, Connection, ServerConnection};

    use super::*;

    fn connects(client: &str, server: &str) -> bool {
        let client = ClientConnection::new(configs(client).unwrap().1, "node".try_into().unwrap());
        let server = ServerConnection::new(configs(server).unwrap().0);
        let mut sides: [Connection; 2] = [client.unwrap().into(), server.unwrap().into()];
        while sides.iter().any(|side| side.is_handshaking()) {
            let mut bytes = Vec::new();
            sides[0].write_tls(&mut bytes).unwrap();
            sides[1].read_tls(&mut &bytes[..]).unwrap();
            if sides[1].process_new_packets().is_err() {
                return false;
            }
            sides.swap(0, 1);
        }
        true
    }

    #[test]
    fn only_a_trailing_newline_is_ignored() {
        let secret = "s".repeat(SECRET_BYTES_MIN);
        for (end, is_same) in [("", true), ("\n", true), ("\r\n", true), ("s", false), ("\ns", false)] {
            let other = format!("{secret}{end}");
            assert_eq!(
                [connects(&secret, &other), connects(&other, &secret)],
                [is_same; 2],
                "{end:?}"
            );
        }
    }
}
