//! The signatures of JWTs: HMAC for Roster's own tokens, and public keys for those of the provider
//! of single sign-on.

use std::sync::Once;

use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind,
    crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils},
    errors::{Error, ErrorKind},
    signature::{self, Signer, Verifier},
};
use ring::{
    hmac,
    signature::{self as algorithms, RsaParameters, RsaPublicKeyComponents, VerificationAlgorithm},
};

/// Makes the crate `jsonwebtoken` sign and verify tokens with `ring`, which TLS uses as well. The
/// crate's own providers would add a second library for the same algorithms. Only the first call
/// has an effect.
pub(crate) fn install() {
    static PROVIDER: CryptoProvider = CryptoProvider {
        signer_factory: |algorithm, key| Ok(Box::new(Hmac::new(*algorithm, key.as_bytes())?)),
        verifier_factory: |algorithm, key| match key.family() {
            AlgorithmFamily::Hmac => Ok(Box::new(Hmac::new(*algorithm, key.try_get_as_bytes()?)?)),
            _ => Ok(Box::new(PublicKey {
                algorithm: *algorithm,
                key: key.clone(),
            })),
        },
        key_utils: KeyUtils::new_unimplemented(),
    };
    static INSTALL: Once = Once::new();
    // It can only fail if it was installed before.
    INSTALL.call_once(|| {
        let _ = PROVIDER.install_default();
    });
}

struct Hmac {
    algorithm: Algorithm,
    key: hmac::Key,
}

impl Hmac {
    /// Prepares an HMAC key for signing and verifying JWTs. Fails unless the algorithm is HS256,
    /// HS384 or HS512.
    fn new(algorithm: Algorithm, key: &[u8]) -> Result<Self, Error> {
        let hash = match algorithm {
            Algorithm::HS256 => hmac::HMAC_SHA256,
            Algorithm::HS384 => hmac::HMAC_SHA384,
            Algorithm::HS512 => hmac::HMAC_SHA512,
            _ => return Err(ErrorKind::InvalidAlgorithm.into()),
        };
        Ok(Self {
            algorithm,
            key: hmac::Key::new(hash, key),
        })
    }
}

impl Signer<Vec<u8>> for Hmac {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, signature::Error> {
        Ok(hmac::sign(&self.key, message).as_ref().to_vec())
    }
}

impl Verifier<Vec<u8>> for Hmac {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        hmac::verify(&self.key, message, signature).map_err(|_| signature::Error::new())
    }
}

impl JwtSigner for Hmac {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl JwtVerifier for Hmac {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

/// A key of the provider, with the algorithm that a token names.
struct PublicKey {
    algorithm: Algorithm,
    key: DecodingKey,
}

/// The padding and the hash of an RSA algorithm. Fails for any other algorithm.
fn rsa_parameters(algorithm: Algorithm) -> Result<&'static RsaParameters, signature::Error> {
    match algorithm {
        Algorithm::RS256 => Ok(&algorithms::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => Ok(&algorithms::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => Ok(&algorithms::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => Ok(&algorithms::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => Ok(&algorithms::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => Ok(&algorithms::RSA_PSS_2048_8192_SHA512),
        _ => Err(signature::Error::new()),
    }
}

/// The elliptic curve of an algorithm. Fails unless the algorithm is one for keys of this family.
fn elliptic_curve(
    family: AlgorithmFamily,
    algorithm: Algorithm,
) -> Result<&'static dyn VerificationAlgorithm, signature::Error> {
    match (family, algorithm) {
        (AlgorithmFamily::Ec, Algorithm::ES256) => Ok(&algorithms::ECDSA_P256_SHA256_FIXED),
        (AlgorithmFamily::Ec, Algorithm::ES384) => Ok(&algorithms::ECDSA_P384_SHA384_FIXED),
        (AlgorithmFamily::Ed, Algorithm::EdDSA) => Ok(&algorithms::ED25519),
        _ => Err(signature::Error::new()),
    }
}

impl Verifier<Vec<u8>> for PublicKey {
    /// Fails unless the signature is right, and the algorithm is one for this kind of key.
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let family = self.key.family();
        let verified = match self.key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } if family == AlgorithmFamily::Rsa => {
                let key = RsaPublicKeyComponents {
                    // Some providers put a zero byte before the modulus, which ring rejects.
                    n: n.strip_prefix(&[0]).unwrap_or(n),
                    e: e.as_slice(),
                };
                key.verify(rsa_parameters(self.algorithm)?, message, signature)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                let curve = elliptic_curve(family, self.algorithm)?;
                algorithms::UnparsedPublicKey::new(curve, point).verify(message, signature)
            }
            _ => return Err(signature::Error::new()),
        };
        verified.map_err(|_| signature::Error::new())
    }
}

impl JwtVerifier for PublicKey {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}
