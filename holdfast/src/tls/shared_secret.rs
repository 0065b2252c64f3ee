//! TLS between nodes that share a secret instead of certificates.
//!
//! Every node derives the same key pair from the secret, shows its public key, and accepts no other one (raw public keys, RFC 7250).
//!
//! During a rotation a node has two secrets, and each connection uses one. The client lists the ids of its secrets as
//! further ALPN protocols, and the server names its choice as the CA in its certificate request.

use std::sync::Arc;

use ring::digest::{Context, SHA256, digest};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
    client::{
        ResolvesClientCert,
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

use super::{configs::NODE_PROTOCOL, error::TlsError};
use crate::crypto::provider;

/// What is hashed before the secret. It must never change, or nodes of different versions would not connect.
const PURPOSE: &[u8] = b"holdfast cluster.secret 1\n";

/// The shortest secret. Shorter ones could be guessed.
const SECRET_BYTES_MIN: usize = 32;

/// The beginning of an Ed25519 private key in PKCS#8 (RFC 8410); its 32 bytes follow.
const PKCS8_ED25519: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// The keys that follow from one secret.
#[derive(Debug)]
pub(super) struct SecretKeys {
    /// A hash of the public key, which a node shows to anyone who connects.
    id: Vec<u8>,
    own: Arc<CertifiedKey>,
    accepted: Vec<CertificateDer<'static>>,
}

impl SecretKeys {
    /// Secrets that differ only in a trailing newline accept each other. The newline is not simply removed, because
    /// earlier versions hash it: a cluster with such a secret would split during an upgrade.
    pub(super) fn new(secret: &str) -> Result<Self, TlsError> {
        if secret.len() < SECRET_BYTES_MIN {
            return Err(TlsError::SecretTooShort { min: SECRET_BYTES_MIN });
        }
        let mut accepted = Vec::new();
        for newline in ["", "\n", "\r\n", "\r"] {
            accepted.push(derive(&format!("{}{newline}", secret.trim_end_matches(['\r', '\n'])))?.1);
        }
        let id = [&b"holdfast-key/"[..], digest(&SHA256, &accepted[0]).as_ref()].concat();
        let (key, public) = derive(secret)?;
        accepted.push(public.clone());
        let own = Arc::new(CertifiedKey::new(vec![public], key));
        Ok(Self { id, own, accepted })
    }

    /// A short name for the secret. It is part of the id, so it reveals nothing new.
    pub(super) fn fingerprint(&self) -> String {
        let end = self.id.last_chunk().expect("the id ends with a hash");
        format!("{:016x}", u64::from_be_bytes(*end))
    }
}

/// `cluster.secret` and `cluster.previous_secret`.
#[derive(Debug)]
pub(super) struct Secrets {
    pub(super) current: SecretKeys,
    pub(super) previous: Option<SecretKeys>,
}

impl Secrets {
    /// The keys for a peer that has named these ids.
    fn choose(&self, ids: &[&[u8]]) -> &SecretKeys {
        let has_current = ids.contains(&self.current.id.as_slice());
        self.previous.as_ref().filter(|_| !has_current).unwrap_or(&self.current)
    }

    /// The configuration for a connection from a peer that offers these protocols.
    pub(super) fn server(&self, offered: &[&[u8]]) -> Result<Arc<ServerConfig>, Error> {
        let keys = self.choose(offered);
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(SameKey::new(&[keys]))
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(keys.own.clone())));
        server.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        Ok(Arc::new(server))
    }

    /// The configuration for a connection to a peer.
    pub(super) fn client(self: &Arc<Self>) -> Result<Arc<ClientConfig>, Error> {
        let secrets: Vec<&SecretKeys> = [&self.current].into_iter().chain(&self.previous).collect();
        let mut client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(SameKey::new(&secrets))
            .with_client_cert_resolver(self.clone());
        let ids = secrets.iter().map(|keys| keys.id.clone());
        client.alpn_protocols = [NODE_PROTOCOL.to_vec()].into_iter().chain(ids).collect();
        Ok(Arc::new(client))
    }
}

impl ResolvesClientCert for Secrets {
    fn resolve(&self, ids: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.choose(ids).own.clone())
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// The private and the public key that follow from a secret.
fn derive(secret: &str) -> Result<(Arc<dyn SigningKey>, CertificateDer<'static>), TlsError> {
    let mut seed = Context::new(&SHA256);
    seed.update(PURPOSE);
    seed.update(secret.as_bytes());
    let key = [&PKCS8_ED25519[..], seed.finish().as_ref()].concat();
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key));
    let key = provider().key_provider.load_private_key(key)?;
    let public = key.public_key().ok_or(TlsError::NoPublicKey)?;
    let public = CertificateDer::from(public.to_vec());
    Ok((key, public))
}

/// Accepts the public keys that follow from some secrets.
#[derive(Debug)]
struct SameKey {
    ids: Vec<DistinguishedName>,
    keys: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl SameKey {
    fn new(secrets: &[&SecretKeys]) -> Arc<Self> {
        Arc::new(Self {
            ids: secrets.iter().map(|keys| keys.id.clone().into()).collect(),
            keys: secrets.iter().flat_map(|keys| keys.accepted.clone()).collect(),
            algorithms: provider().signature_verification_algorithms,
        })
    }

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
        &self.ids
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

    fn secrets(texts: &[&str]) -> Arc<Secrets> {
        let mut keys = texts.iter().map(|text| SecretKeys::new(text).unwrap());
        Arc::new(Secrets {
            current: keys.next().unwrap(),
            previous: keys.next(),
        })
    }

    fn connects(client: &[&str], server: &[&str]) -> bool {
        let client = secrets(client).client().unwrap();
        let offered: Vec<&[u8]> = client.alpn_protocols.iter().map(Vec::as_slice).collect();
        let server = ServerConnection::new(secrets(server).server(&offered).unwrap());
        let client = ClientConnection::new(client, "node".try_into().unwrap());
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
    fn peers_connect_exactly_if_they_have_a_secret_in_common() {
        let [a, b, c] = ["a", "b", "c"].map(|letter| letter.repeat(SECRET_BYTES_MIN));
        let with_newline = format!("{b}\n");
        let nodes: [&[&str]; 7] = [
            &[&a],
            &[&b],
            &[&c],
            &[&b, &a],
            &[&a, &b],
            &[&c, &b],
            &[&with_newline, &a],
        ];
        for client in nodes {
            for server in nodes {
                let expected = client
                    .iter()
                    .any(|one| server.iter().any(|other| one.trim() == other.trim()));
                assert_eq!(connects(client, server), expected, "{client:?} to {server:?}");
            }
        }
    }

    #[test]
    fn only_a_trailing_newline_is_ignored() {
        let secret = "s".repeat(SECRET_BYTES_MIN);
        for (end, is_same) in [("", true), ("\n", true), ("\r\n", true), ("s", false), ("\ns", false)] {
            let other = format!("{secret}{end}");
            assert_eq!(
                [connects(&[&secret], &[&other]), connects(&[&other], &[&secret])],
                [is_same; 2],
                "{end:?}"
            );
        }
    }
}
