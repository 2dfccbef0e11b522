//! Elliptic-curve keys for JSON web tokens, and ES512, which the `jsonwebtoken` crate lacks.
//!
//! ES512 is ECDSA on P-521 with SHA-512 (RFC 7518 §3.4), in the compact form of RFC 7515 §3.1: `HEADER.CLAIMS.SIGNATURE`.

use std::sync::Arc;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED,
    ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm, KeyPair, ParsedPublicKey,
};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, EncodingKey};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer};

/// Reads a private key for ES256 or ES384, which the library signs with.
pub(super) fn read_private(pem: &[u8], method: Algorithm) -> Result<EncodingKey, Error> {
    let curve = match method {
        Algorithm::ES256 => &ECDSA_P256_SHA256_FIXED_SIGNING,
        _ => &ECDSA_P384_SHA384_FIXED_SIGNING,
    };
    let key = read(pem, curve)?.to_pkcs8v1().map_err(|_| ErrorKind::InvalidEcdsaKey)?;
    Ok(EncodingKey::from_ec_der(key.as_ref()))
}

/// Reads a private key of a curve: PKCS #8, or what `openssl ecparam -genkey` writes (RFC 5915).
fn read(pem: &[u8], curve: &'static EcdsaSigningAlgorithm) -> Result<EcdsaKeyPair, Error> {
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| ErrorKind::InvalidKeyFormat)?;
    EcdsaKeyPair::from_private_key_der(curve, key.secret_der()).map_err(|_| ErrorKind::InvalidEcdsaKey.into())
}

/// Both halves of a key for ES512, or the public one alone.
#[derive(Clone, Debug)]
pub(super) struct Es512 {
    private: Option<Arc<EcdsaKeyPair>>,
    public: ParsedPublicKey,
}

const HEAD: &str = r#"{"alg":"ES512","typ":"JWT"}"#;

/// What of a token's header matters.
#[derive(Deserialize)]
struct Head {
    alg: String,
    /// What must be understood to know the token: nothing is (RFC 7515 §4.1.11).
    crit: Option<IgnoredAny>,
}

impl Es512 {
    /// Reads a private key, PEM.
    pub(super) fn of_private(pem: &[u8]) -> Result<Es512, Error> {
        let private = read(pem, &ECDSA_P521_SHA512_FIXED_SIGNING)?;
        let public = read_point(private.public_key().as_ref())?;
        Ok(Es512 { private: Some(Arc::new(private)), public })
    }

    /// Reads a public key, PEM.
    pub(super) fn of_public(pem: &[u8]) -> Result<Es512, Error> {
        let key = SubjectPublicKeyInfoDer::from_pem_slice(pem).map_err(|_| ErrorKind::InvalidKeyFormat)?;
        Ok(Es512 { private: None, public: read_point(&key)? })
    }

    /// Signs as this one, and knows the tokens of another.
    pub(super) fn knowing(self, other: Es512) -> Es512 {
        Es512 { public: other.public, ..self }
    }

    /// A token with these claims, or `None` without the private key.
    #[expect(clippy::disallowed_methods, reason = "ECDSA takes no other source; ES512 is not simulated")]
    pub(super) fn sign(&self, claims: &impl Serialize) -> Option<Result<String, Error>> {
        let private = self.private.as_ref()?;
        Some(serde_json::to_vec(claims).map_err(Error::from).and_then(|claims| {
            let signed = format!("{}.{}", BASE64.encode(HEAD), BASE64.encode(claims));
            let signature = private.sign(&SystemRandom::new(), signed.as_bytes());
            let signature = signature.map_err(|_| ErrorKind::Signing("ES512".to_owned()))?;
            Ok(format!("{signed}.{}", BASE64.encode(signature)))
        }))
    }

    /// What a token claims, if the private key has signed it.
    pub(super) fn claims<T: DeserializeOwned>(&self, token: &str) -> Option<T> {
        serde_json::from_slice(&self.signed(token)?).ok()
    }

    fn signed(&self, token: &str) -> Option<Vec<u8>> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (head, claims) = signed.split_once('.')?;
        let head: Head = serde_json::from_slice(&BASE64.decode(head).ok()?).ok()?;
        if head.alg != "ES512" || head.crit.is_some() {
            return None;
        }
        self.public.verify_sig(signed.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
        BASE64.decode(claims).ok()
    }
}

/// A public key, as a point or with the curve that it is on.
fn read_point(key: &[u8]) -> Result<ParsedPublicKey, Error> {
    ParsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, key).map_err(|_| ErrorKind::InvalidEcdsaKey.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 7515, appendix A.4.
    #[test]
    fn the_example_of_the_rfc_is_known() {
        let x = "AekpBQ8ST8a8VcfVOTNl353vSrDCLLJXmPk06wTjxrrjcBpXp5EOnYG_NjFZ6OvLFV1jSfS9tsz4qUxcWceqwQGk";
        let y = "ADSmRA43Z1DSNx_RvcLI87cdL07l6jQyyBXMoxVg_l2Th-x3S1WDhjDly79ajL4Kkd0AZMaZmh9ubmf63e3kyMj2";
        let signature = "AdwMgeerwtHoh-l192l60hp9wAHZFVJbLfD_UxMi70cwnZOYaRI1bKPWROc-mZZqwqT2SI-KGDKB34XO0aw_7XdtAG8GaSwFKdCAPZgoXD2YBJZCPEX3xKpRwcdOO8KpEHwJjyqOgzDO7iKvU8vcnwNrmxYbSW9ERBXukOXolLzeO_Jn";
        let point = [vec![4], BASE64.decode(x).unwrap(), BASE64.decode(y).unwrap()].concat();
        let known = Es512 { private: None, public: read_point(&point).unwrap() };
        let signed = known.signed(&format!("eyJhbGciOiJFUzUxMiJ9.UGF5bG9hZA.{signature}"));
        assert_eq!(signed.as_deref(), Some(&b"Payload"[..]));
        assert_eq!(known.signed(&format!("eyJhbGciOiJFUzUxMiJ9.UGF5bG9hZB.{signature}")), None);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "ECDSA takes no other source")]
    fn a_token_that_wants_more_understood_is_nobodys() {
        let key = EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap();
        let known = Es512 { private: None, public: read_point(key.public_key().as_ref()).unwrap() };
        let token = |head: &str| {
            let signed = format!("{}.{}", BASE64.encode(head), BASE64.encode("7"));
            let signature = key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
            format!("{signed}.{}", BASE64.encode(signature))
        };
        assert_eq!(known.claims(&token(r#"{"alg":"ES512"}"#)), Some(7));
        assert_eq!(known.claims::<i32>(&token(r#"{"alg":"ES512","crit":["exp"],"exp":1}"#)), None);
        assert_eq!(known.claims::<i32>(&token(r#"{"alg":"none"}"#)), None);
    }
}
