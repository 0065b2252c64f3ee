//! Connects `jsonwebtoken` to `ring`, which also encrypts connections.

use std::sync::Once;

use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, EncodingKey,
    crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils},
    errors::ErrorKind,
    signature::{Error, Signer, Verifier},
};
use ring::{
    hmac,
    rand::SystemRandom,
    signature::{
        self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, RsaKeyPair, RsaParameters, RsaPublicKeyComponents,
        UnparsedPublicKey, VerificationAlgorithm,
    },
};

use super::pem;

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |algorithm, key| match Signing::new(*algorithm, key) {
        Some(signing) => Ok(Box::new(signing)),
        None => Err(ErrorKind::InvalidKeyFormat.into()),
    },
    verifier_factory: |algorithm, key| {
        if key.family() != algorithm.family() {
            return Err(ErrorKind::InvalidAlgorithm.into());
        }
        let (algorithm, key) = (*algorithm, key.clone());
        Ok(Box::new(Verifying { algorithm, key }))
    },
    key_utils: KeyUtils::new_unimplemented(),
};

/// Must precede every signature operation of `jsonwebtoken`.
pub(super) fn install() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        // It fails only if another provider is installed, which would do as well.
        let _ = PROVIDER.install_default();
    });
}

struct Verifying {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl JwtVerifier for Verifying {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for Verifying {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), Error> {
        let verified = match self.key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => rsa(self.algorithm)
                .map(|parameters| RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)),
            DecodingKeyKind::SecretOrDer(secret) if self.key.family() == AlgorithmFamily::Hmac => {
                hmac_key(self.algorithm, secret).map(|key| hmac::verify(&key, message, signature))
            }
            DecodingKeyKind::SecretOrDer(point) => {
                curve(self.algorithm).map(|curve| UnparsedPublicKey::new(curve, point).verify(message, signature))
            }
        };
        verified.and_then(Result::ok).ok_or_else(Error::new)
    }
}

fn hmac_key(algorithm: Algorithm, secret: &[u8]) -> Option<hmac::Key> {
    let algorithm = match algorithm {
        Algorithm::HS256 => hmac::HMAC_SHA256,
        Algorithm::HS384 => hmac::HMAC_SHA384,
        Algorithm::HS512 => hmac::HMAC_SHA512,
        _ => return None,
    };
    Some(hmac::Key::new(algorithm, secret))
}

fn rsa(algorithm: Algorithm) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        Algorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
        Algorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
        Algorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
        Algorithm::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
        Algorithm::PS384 => &signature::RSA_PSS_2048_8192_SHA384,
        Algorithm::PS512 => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

fn curve(algorithm: Algorithm) -> Option<&'static dyn VerificationAlgorithm> {
    Some(match algorithm {
        Algorithm::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
        Algorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
        Algorithm::EdDSA => &signature::ED25519,
        _ => return None,
    })
}

enum Material {
    Hmac(hmac::Key),
    Rsa(RsaKeyPair),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// A running node never signs, so the system's random numbers do not affect a simulation.
pub(super) struct Signing {
    algorithm: Algorithm,
    material: Material,
}

impl Signing {
    /// `None` if the key is not one for this algorithm.
    pub(super) fn new(algorithm: Algorithm, key: &EncodingKey) -> Option<Self> {
        let key = key.as_bytes();
        let material = match algorithm {
            Algorithm::RS256 => Material::Rsa(
                RsaKeyPair::from_pkcs8(key)
                    .or_else(|_| RsaKeyPair::from_der(key))
                    .ok()?,
            ),
            Algorithm::ES256 => Material::Ecdsa(ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, key)?),
            Algorithm::ES384 => Material::Ecdsa(ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING, key)?),
            Algorithm::EdDSA => Material::Ed25519(Ed25519KeyPair::from_pkcs8_maybe_unchecked(key).ok()?),
            _ => Material::Hmac(hmac_key(algorithm, key)?),
        };
        Some(Self { algorithm, material })
    }
}

fn ecdsa(curve: &'static EcdsaSigningAlgorithm, der: &[u8]) -> Option<EcdsaKeyPair> {
    let random = SystemRandom::new();
    EcdsaKeyPair::from_pkcs8(curve, der, &random).ok().or_else(|| {
        let (private, public) = pem::sec1_key_pair(der)?;
        EcdsaKeyPair::from_private_key_and_public_key(curve, private, &public, &random).ok()
    })
}

impl JwtSigner for Signing {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Signer<Vec<u8>> for Signing {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let random = SystemRandom::new();
        let signed = match &self.material {
            Material::Hmac(key) => Ok(hmac::sign(key, message).as_ref().to_vec()),
            Material::Ecdsa(pair) => pair.sign(&random, message).map(|signature| signature.as_ref().to_vec()),
            Material::Ed25519(pair) => Ok(pair.sign(message).as_ref().to_vec()),
            Material::Rsa(pair) => {
                let mut output = vec![0; pair.public().modulus_len()];
                let signed = pair.sign(&signature::RSA_PKCS1_SHA256, &random, message, &mut output);
                signed.map(|()| output)
            }
        };
        signed.map_err(|_| Error::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_another_algorithm_neither_signs_nor_verifies() {
        let signer = (PROVIDER.signer_factory)(&Algorithm::RS256, &EncodingKey::from_secret(b"secret").unwrap());
        let verifier = (PROVIDER.verifier_factory)(&Algorithm::EdDSA, &DecodingKey::from_secret(b"secret").unwrap());
        let kinds = [signer.err(), verifier.err()].map(|error| error.map(|error| error.into_kind()));
        assert_eq!(
            kinds,
            [Some(ErrorKind::InvalidKeyFormat), Some(ErrorKind::InvalidAlgorithm)]
        );
    }
}
