//! Makes and verifies the signature with which each side of a handshake proves that it has the
//! private key of its certificate.

use std::sync::Arc;

use kuorum_security::TlsVersion;
use openssl::error::ErrorStack;
use openssl::md::{Md, MdRef};
use openssl::md_ctx::MdCtx;
use openssl::nid::Nid;
use openssl::pkey::{HasPublic, Id, PKey, PKeyRef, Private, Public};
use openssl::pkey_ctx::PkeyCtxRef;
use openssl::rsa::Padding;
use openssl::sign::RsaPssSaltlen;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::{Signer, SigningKey};
use rustls::{DigitallySignedStruct, Error, PeerMisbehaved, SignatureAlgorithm, SignatureScheme};

use super::certificate::Certificate;
use super::error::rejection;
use super::path::MIN_SECURITY_BITS;

const SUPPORTED: &str = "use RSA of at least 2048 bits, P-256, P-384, P-521, Ed25519 or Ed448";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyType {
    P256,
    P384,
    P521,
    Ed25519,
    Ed448,
    Rsa,
    RsaPss,
}

impl KeyType {
    /// Returns `None` for a key that is unsupported or too weak.
    fn of(key: &PKeyRef<impl HasPublic>) -> Option<Self> {
        Some(match key.id() {
            _ if key.security_bits() < MIN_SECURITY_BITS => return None,
            Id::EC => match key.ec_key().ok()?.group().curve_name()? {
                Nid::X9_62_PRIME256V1 => Self::P256,
                Nid::SECP384R1 => Self::P384,
                Nid::SECP521R1 => Self::P521,
                _ => return None,
            },
            Id::ED25519 => Self::Ed25519,
            Id::ED448 => Self::Ed448,
            Id::RSA => Self::Rsa,
            Id::RSA_PSS => Self::RsaPss,
            _ => return None,
        })
    }

    fn algorithm(self) -> SignatureAlgorithm {
        match self {
            Self::P256 | Self::P384 | Self::P521 => SignatureAlgorithm::ECDSA,
            Self::Ed25519 => SignatureAlgorithm::ED25519,
            Self::Ed448 => SignatureAlgorithm::ED448,
            Self::Rsa => SignatureAlgorithm::RSA,
            // Rustls cannot use TLS 1.2 with such a key. If it were declared as RSA, the
            // handshake would fail without an alert.
            Self::RsaPss => SignatureAlgorithm::Unknown(9),
        }
    }
}

type Digest = Option<fn() -> &'static MdRef>;

#[derive(Debug)]
struct Scheme {
    name: SignatureScheme,
    key: KeyType,
    digest: Digest,
    is_pss: bool,
}

/// In order of preference. Rustls has no names for the three `rsa_pss_pss` schemes of RFC 8446.
static SCHEMES: [Scheme; 14] = {
    use SignatureScheme as Name;
    [
        Scheme::new(Name::ECDSA_NISTP256_SHA256, KeyType::P256, Some(Md::sha256)),
        Scheme::new(Name::ECDSA_NISTP384_SHA384, KeyType::P384, Some(Md::sha384)),
        Scheme::new(Name::ECDSA_NISTP521_SHA512, KeyType::P521, Some(Md::sha512)),
        Scheme::new(Name::ED25519, KeyType::Ed25519, None),
        Scheme::new(Name::ED448, KeyType::Ed448, None),
        Scheme::new(Name::RSA_PSS_SHA256, KeyType::Rsa, Some(Md::sha256)).pss(),
        Scheme::new(Name::RSA_PSS_SHA384, KeyType::Rsa, Some(Md::sha384)).pss(),
        Scheme::new(Name::RSA_PSS_SHA512, KeyType::Rsa, Some(Md::sha512)).pss(),
        Scheme::new(Name::Unknown(0x0809), KeyType::RsaPss, Some(Md::sha256)).pss(),
        Scheme::new(Name::Unknown(0x080a), KeyType::RsaPss, Some(Md::sha384)).pss(),
        Scheme::new(Name::Unknown(0x080b), KeyType::RsaPss, Some(Md::sha512)).pss(),
        Scheme::new(Name::RSA_PKCS1_SHA256, KeyType::Rsa, Some(Md::sha256)),
        Scheme::new(Name::RSA_PKCS1_SHA384, KeyType::Rsa, Some(Md::sha384)),
        Scheme::new(Name::RSA_PKCS1_SHA512, KeyType::Rsa, Some(Md::sha512)),
    ]
};

impl Scheme {
    const fn new(name: SignatureScheme, key: KeyType, digest: Digest) -> Self {
        Self {
            name,
            key,
            digest,
            is_pss: false,
        }
    }

    const fn pss(mut self) -> Self {
        self.is_pss = true;
        self
    }

    /// TLS 1.3 ties each ECDSA scheme to one curve, and forbids PKCS#1 padding.
    fn allows(&self, key: KeyType, version: TlsVersion) -> bool {
        match (version, key.algorithm()) {
            (TlsVersion::Tls12, SignatureAlgorithm::ECDSA) => {
                self.key.algorithm() == key.algorithm()
            }
            (TlsVersion::Tls13, SignatureAlgorithm::RSA) => self.key == key && self.is_pss,
            _ => self.key == key,
        }
    }

    fn set_padding<T>(&self, context: &mut PkeyCtxRef<T>) -> Result<(), ErrorStack> {
        if self.is_pss {
            context.set_rsa_padding(Padding::PKCS1_PSS)?;
            context.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        Ok(())
    }

    fn start_signing(&self, key: &PKey<Private>) -> Result<MdCtx, ErrorStack> {
        let mut context = MdCtx::new()?;
        self.set_padding(context.digest_sign_init(self.digest.map(|get| get()), key)?)?;
        Ok(context)
    }

    fn verify(
        &self,
        key: &PKey<Public>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<bool, ErrorStack> {
        let mut context = MdCtx::new()?;
        self.set_padding(context.digest_verify_init(self.digest.map(|get| get()), key)?)?;
        context.digest_verify(message, signature)
    }
}

pub(super) fn schemes() -> Vec<SignatureScheme> {
    SCHEMES.iter().map(|scheme| scheme.name).collect()
}

pub(super) fn verify(
    version: TlsVersion,
    message: &[u8],
    certificate: &Certificate,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let unsupported = || rejection(format!("has an unsupported key; {SUPPORTED}"));
    let key = certificate.x509.public_key().map_err(|_| unsupported())?;
    let key_type = KeyType::of(&key).ok_or_else(unsupported)?;
    let scheme = SCHEMES
        .iter()
        .find(|scheme| scheme.name == signed.scheme && scheme.allows(key_type, version))
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    match scheme.verify(&key, message, signed.signature()) {
        Ok(true) => Ok(HandshakeSignatureValid::assertion()),
        _ => Err(rejection("does not belong to the key that signed the handshake").into()),
    }
}

/// Loads a key with ring, which has less overhead per signature, or failing that with OpenSSL.
pub(super) fn load_key(
    der: &PrivateKeyDer<'_>,
    provider: &CryptoProvider,
) -> Result<Arc<dyn SigningKey>, String> {
    if let Ok(key) = provider.key_provider.load_private_key(der.clone_key()) {
        return Ok(key);
    }
    let key = match der {
        PrivateKeyDer::Pkcs8(_) => PKey::private_key_from_pkcs8(der.secret_der()),
        _ => PKey::private_key_from_der(der.secret_der()),
    };
    let key = key.map_err(|_| "the private key is malformed")?;
    let key_type = KeyType::of(&key)
        .ok_or_else(|| format!("the private key's type is not supported; {SUPPORTED}"))?;
    // An RSA-PSS key may be restricted to one digest.
    let schemes = SCHEMES
        .iter()
        .filter(|scheme| scheme.key == key_type && scheme.start_signing(&key).is_ok())
        .collect();
    Ok(Arc::new(Key {
        key,
        key_type,
        schemes,
    }))
}

#[derive(Debug)]
struct Key {
    key: PKey<Private>,
    key_type: KeyType,
    schemes: Vec<&'static Scheme>,
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let scheme = self
            .schemes
            .iter()
            .find(|scheme| offered.contains(&scheme.name))?;
        let key = self.key.clone();
        Some(Box::new(KeySigner { key, scheme }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        self.key.public_key_to_der().ok().map(Into::into)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.key_type.algorithm()
    }
}

#[derive(Debug)]
struct KeySigner {
    key: PKey<Private>,
    scheme: &'static Scheme,
}

impl Signer for KeySigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let mut signature = Vec::new();
        self.scheme
            .start_signing(&self.key)
            .and_then(|mut context| context.digest_sign_to_vec(message, &mut signature))
            .map_err(|error| Error::General(format!("cannot sign the handshake: {error}")))?;
        Ok(signature)
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme.name
    }
}
