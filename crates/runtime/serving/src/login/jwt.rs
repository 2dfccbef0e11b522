//! JSON web tokens with etcd's claims (`--auth-token jwt,…`), which other programs can issue and verify.
//!
//! A member that has only the public key verifies tokens, but cannot issue them.

use std::str::FromStr;
use std::time::{Duration, SystemTime};

use jsonwebtoken::errors::Error;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation, decode, encode,
    get_current_timestamp,
};
use serde::{Deserialize, Serialize};

use super::bearer::Bearer;
use super::elliptic::{self, Es512};

/// The keys and lifetime of JSON web tokens. Using such a token does not extend its life.
#[derive(Clone, Debug)]
pub struct Jwt {
    keys: Keys,
    ttl: Duration,
}

#[derive(Clone, Debug)]
enum Keys {
    Es512(Es512),
    Other { method: Algorithm, private: Option<EncodingKey>, public: DecodingKey },
}

/// Why the signing method or the keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum JwtError {
    /// There is no such method.
    #[error("{0:?} is no way to sign: there are HS, RS, PS and ES with 256, 384 or 512, and EdDSA")]
    Method(String),
    /// Neither half of a key was given; or no secret, where there are no halves.
    #[error("there is no key")]
    NoKey,
    /// The public half of a private key cannot be told.
    #[error("the public key that goes with the private one must be given, too")]
    NoPublicKey(#[source] Error),
    /// A key cannot be read, or is for another method.
    #[error("the {half} key is none for {method}")]
    Key {
        /// `private` or `public`.
        half: &'static str,
        /// The method.
        method: String,
        /// What is wrong with it.
        #[source]
        source: Error,
    },
}

/// The claims of a token that is issued here. Names are etcd's.
#[derive(Serialize)]
struct Claims {
    username: String,
    revision: u64,
    exp: u64,
    /// Tells two logins of the same second apart, so that a logout ends only one.
    jti: String,
}

/// The claims of a token that is presented. Other issuers write more of them, and times with fractions of a second.
#[derive(Deserialize)]
struct Presented {
    username: String,
    revision: u64,
    exp: f64,
    /// Not before.
    nbf: Option<f64>,
}

/// What is left of a token's life is reported as at most this, so that adding it to a time cannot overflow.
const SECONDS_LEFT_MAX: f64 = u32::MAX as f64;

impl Jwt {
    /// Keys are PEM, or for the HS methods any bytes, in the place of the private key.
    ///
    /// # Errors
    /// [`JwtError`]
    pub fn new(
        method: &str,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
        ttl: Duration,
    ) -> Result<Jwt, JwtError> {
        let is_secret = method.starts_with("HS");
        let clean = |key: &[u8]| if is_secret { key.to_vec() } else { tls::clean_pem(key).into_bytes() };
        let (private, public) = (private.map(clean), public.map(clean));
        let (private, public) = (private.as_deref(), public.as_deref());
        let keys = if method == "ES512" {
            Keys::es512(private, public)
        } else {
            Keys::other(method, private, public)
        };
        Ok(Jwt { keys: keys?, ttl })
    }

    /// A new token, or `None` without the private key.
    pub(super) fn issue(&self, bearer: &Bearer) -> Option<String> {
        let exp = get_current_timestamp().saturating_add(self.ttl.as_secs());
        let jti = format!("{:016x}", rand::random::<u64>());
        let claims = Claims { username: bearer.name.to_string(), revision: bearer.revision, exp, jti };
        let token = match &self.keys {
            Keys::Es512(keys) => keys.sign(&claims)?,
            Keys::Other { method, private, .. } => encode(&Header::new(*method), &claims, private.as_ref()?),
        };
        token.inspect_err(|error| tracing::error!(%error, "a token cannot be signed")).ok()
    }

    /// Whose token it is, and how long it is still good.
    pub(super) fn verify(&self, token: &str) -> Option<(Bearer, Duration)> {
        let claims: Presented = match &self.keys {
            Keys::Es512(keys) => keys.claims(token)?,
            Keys::Other { method, public, .. } => {
                let mut validation = Validation::new(*method);
                // Times are checked below, alike for every method.
                validation.validate_exp = false;
                validation.required_spec_claims.clear();
                // etcd's tokens are for nobody in particular.
                validation.validate_aud = false;
                decode(token, public, &validation).ok()?.claims
            }
        };
        let now = SystemTime::UNIX_EPOCH.elapsed().ok()?.as_secs_f64();
        if claims.nbf.is_some_and(|not_before| now < not_before.floor()) {
            return None;
        }
        let left = Duration::try_from_secs_f64((claims.exp - now.floor()).min(SECONDS_LEFT_MAX)).ok()?;
        Some((Bearer { name: claims.username.into(), revision: claims.revision }, left))
    }
}

impl Keys {
    fn es512(private: Option<&[u8]>, public: Option<&[u8]>) -> Result<Keys, JwtError> {
        let private = private.map(Es512::of_private).transpose().map_err(no_key("private", "ES512"))?;
        let public = public.map(Es512::of_public).transpose().map_err(no_key("public", "ES512"))?;
        let keys = match (private, public) {
            (Some(private), Some(public)) => private.knowing(public),
            (private, public) => private.or(public).ok_or(JwtError::NoKey)?,
        };
        Ok(Keys::Es512(keys))
    }

    fn other(name: &str, private: Option<&[u8]>, public: Option<&[u8]>) -> Result<Keys, JwtError> {
        let method = Algorithm::from_str(name).map_err(|_| JwtError::Method(name.to_owned()))?;
        let family = method.family();
        let read_private = |key: &[u8]| match family {
            AlgorithmFamily::Hmac => EncodingKey::from_secret(key),
            AlgorithmFamily::Rsa => EncodingKey::from_rsa_pem(key),
            AlgorithmFamily::Ec => elliptic::read_private(key, method),
            AlgorithmFamily::Ed => EncodingKey::from_ed_pem(key),
        };
        let read_public = |key: &[u8]| match family {
            AlgorithmFamily::Hmac => DecodingKey::from_secret(key),
            AlgorithmFamily::Rsa => DecodingKey::from_rsa_pem(key),
            AlgorithmFamily::Ec => DecodingKey::from_ec_pem(key),
            AlgorithmFamily::Ed => DecodingKey::from_ed_pem(key),
        };
        let signing = private.map(read_private).transpose().map_err(no_key("private", name))?;
        // There is no public half of a secret.
        let public = public.filter(|_| family != AlgorithmFamily::Hmac);
        let knowing = match (public, private, &signing) {
            (Some(public), _, _) => read_public(public).map_err(no_key("public", name))?,
            (None, Some(secret), _) if family == AlgorithmFamily::Hmac => {
                read_public(secret).map_err(no_key("private", name))?
            }
            (None, _, Some(private)) => Jwk::from_encoding_key(private, method)
                .and_then(|key| DecodingKey::from_jwk(&key))
                .map_err(JwtError::NoPublicKey)?,
            (None, _, None) => return Err(JwtError::NoKey),
        };
        Ok(Keys::Other { method, private: signing, public: knowing })
    }
}

/// The error of a key that cannot be read, or is for another method.
fn no_key(half: &'static str, method: &str) -> impl FnOnce(Error) -> JwtError {
    move |source| JwtError::Key { half, method: method.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::{AsDer, EcPrivateKeyRfc5915Der};
    use aws_lc_rs::signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING,
        EcdsaKeyPair, EcdsaSigningAlgorithm,
    };
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use rcgen::{
        KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519,
    };
    use serde_json::json;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn ann() -> Bearer {
        Bearer { name: "ann".into(), revision: 7 }
    }

    fn hmac(method: &str, secret: &[u8], ttl: Duration) -> Jwt {
        Jwt::new(method, Some(secret), None, ttl).unwrap()
    }

    /// With etcd's claims, signed by another program.
    #[test]
    fn a_token_that_others_have_made_is_known() {
        let token = [
            "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9",
            "eyJleHAiOjQxMDI0NDQ4MDAsInJldmlzaW9uIjo3LCJ1c2VybmFtZSI6ImFubiJ9",
            "0axR6G4-lnd8KXN88uB1OusGN1gVsigzgJuTeGhTVVU",
        ]
        .join(".");
        let jwt = hmac("HS256", b"secret", MINUTE);
        let (bearer, left) = jwt.verify(&token).unwrap();
        assert_eq!(bearer, ann());
        assert!(left > MINUTE);
    }

    #[test]
    fn a_token_is_good_until_its_time_is_up() {
        let jwt = hmac("HS512", b"secret", MINUTE);
        let token = jwt.issue(&ann()).unwrap();
        let (bearer, left) = jwt.verify(&token).unwrap();
        assert_eq!(bearer, ann());
        assert!(left <= MINUTE && left > MINUTE / 2);
        assert_ne!(jwt.issue(&ann()).unwrap(), token, "each login has its own token");
    }

    #[test]
    fn a_token_whose_time_is_up_is_nobodys() {
        let claims = Claims {
            username: "ann".into(),
            revision: 7,
            exp: get_current_timestamp() - 1,
            jti: String::new(),
        };
        let secret = EncodingKey::from_secret(b"secret").unwrap();
        let past = encode(&Header::new(Algorithm::HS512), &claims, &secret).unwrap();
        assert_eq!(hmac("HS512", b"secret", MINUTE).verify(&past), None);
        let key = Es512::of_private(&openssl_key(&ECDSA_P521_SHA512_FIXED_SIGNING)).unwrap();
        let past = key.sign(&claims).unwrap().unwrap();
        assert_eq!(Jwt { keys: Keys::Es512(key), ttl: MINUTE }.verify(&past), None);
    }

    #[test]
    fn a_token_is_good_only_between_its_times() {
        let now = get_current_timestamp() as f64;
        let es512 = Es512::of_private(&openssl_key(&ECDSA_P521_SHA512_FIXED_SIGNING)).unwrap();
        let secret = EncodingKey::from_secret(b"secret").unwrap();
        for (mut claims, is_good) in [
            (json!({"exp": now + 7200.5, "nbf": now - 0.5}), true),
            (json!({"exp": u64::MAX, "nbf": now}), true),
            (json!({"exp": now + 7200.0, "nbf": now + 3600.0}), false),
            (json!({"exp": now + 7200.0, "nbf": "soon"}), false),
            (json!({"exp": now - 0.5}), false),
            (json!({}), false),
        ] {
            (claims["username"], claims["revision"]) = ("ann".into(), 7.into());
            let token = encode(&Header::new(Algorithm::HS256), &claims, &secret).unwrap();
            assert_eq!(hmac("HS256", b"secret", MINUTE).verify(&token).is_some(), is_good, "{claims}");
            let jwt = Jwt { keys: Keys::Es512(es512.clone()), ttl: MINUTE };
            assert_eq!(jwt.verify(&es512.sign(&claims).unwrap().unwrap()).is_some(), is_good, "{claims}");
        }
    }

    #[test]
    fn a_key_in_pem_may_start_with_a_byte_order_mark() {
        let key =
            ["\u{feff}", &KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem()].concat();
        let jwt = Jwt::new("ES256", Some(key.as_bytes()), None, MINUTE).unwrap();
        assert_eq!(jwt.verify(&jwt.issue(&ann()).unwrap()).unwrap().0, ann());
    }

    /// Among them what has broken other servers: no signature at all, and another method than the one agreed on.
    #[test]
    fn what_was_not_signed_as_agreed_is_nobodys() {
        let jwt = hmac("HS256", b"secret", MINUTE);
        let good = jwt.issue(&ann()).unwrap();
        let claims = good.split('.').nth(1).unwrap();
        let unsigned = format!("eyJhbGciOiJub25lIn0.{claims}.");
        let other_key = hmac("HS256", b"guess", MINUTE).issue(&ann()).unwrap();
        let other_method = hmac("HS384", b"secret", MINUTE).issue(&ann()).unwrap();
        for token in ["", "x", "a.b.c", &good[..good.len() - 1], &unsigned, &other_key, &other_method] {
            assert_eq!(jwt.verify(token), None, "{token}");
        }
    }

    #[test]
    fn with_the_public_half_alone_tokens_are_known_and_none_given_out() {
        for (method, kind) in [
            ("EdDSA", &PKCS_ED25519),
            ("ES256", &PKCS_ECDSA_P256_SHA256),
            ("ES384", &PKCS_ECDSA_P384_SHA384),
            ("ES512", &PKCS_ECDSA_P521_SHA512),
        ] {
            let key = KeyPair::generate_for(kind).unwrap();
            let (private, public) = (key.serialize_pem(), key.public_key_pem());
            let both = Jwt::new(method, Some(private.as_bytes()), Some(public.as_bytes()), MINUTE).unwrap();
            let half = Jwt::new(method, None, Some(public.as_bytes()), MINUTE).unwrap();
            assert_eq!(half.verify(&both.issue(&ann()).unwrap()).unwrap().0, ann());
            assert_eq!(half.issue(&ann()), None);
        }
    }

    /// What `openssl ecparam -genkey` writes.
    fn openssl_key(curve: &'static EcdsaSigningAlgorithm) -> Vec<u8> {
        let key = EcdsaKeyPair::generate(curve).unwrap();
        let key: EcPrivateKeyRfc5915Der<'_> = key.private_key().as_der().unwrap();
        let key = BASE64_STANDARD.encode(key.as_ref());
        let parameters = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
        format!("{parameters}-----BEGIN EC PRIVATE KEY-----\n{key}\n-----END EC PRIVATE KEY-----\n")
            .into_bytes()
    }

    #[test]
    fn a_key_as_openssl_writes_it_is_good_for_its_curve() {
        let keys = [
            ("ES256", openssl_key(&ECDSA_P256_SHA256_FIXED_SIGNING)),
            ("ES384", openssl_key(&ECDSA_P384_SHA384_FIXED_SIGNING)),
            ("ES512", openssl_key(&ECDSA_P521_SHA512_FIXED_SIGNING)),
        ];
        for (method, key) in &keys {
            for (other, _) in &keys {
                let jwt = Jwt::new(other, Some(key), None, MINUTE);
                assert_eq!(jwt.is_ok(), method == other, "a key for {method}, used for {other}");
                assert!(
                    jwt.is_err() || jwt.is_ok_and(|jwt| jwt.verify(&jwt.issue(&ann()).unwrap()).is_some())
                );
            }
        }
    }

    #[test]
    fn a_private_key_is_enough_where_the_other_half_follows_from_it() {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
        let jwt = Jwt::new("ES256", Some(key.as_bytes()), None, MINUTE).unwrap();
        assert_eq!(jwt.verify(&jwt.issue(&ann()).unwrap()).unwrap().0, ann());
    }

    #[test]
    fn a_key_that_does_not_fit_is_refused_by_name() {
        let why = |method: &str, private: Option<&[u8]>| {
            Jwt::new(method, private, None, MINUTE).unwrap_err().to_string()
        };
        assert!(why("none", Some(b"x")).contains("\"none\" is no way to sign"));
        assert_eq!(why("RS256", None), "there is no key");
        assert_eq!(why("HS256", None), "there is no key");
        assert_eq!(why("RS256", Some(b"x")), "the private key is none for RS256");
    }
}
