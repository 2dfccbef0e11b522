//! Tokens, which a client presents after it has logged in with its password.
//!
//! A token holds the user's name and the time of issue, signed with a secret that the cluster shares. So every member accepts it, and
//! issuing one needs no consensus. As in etcd, it expires some minutes after its last use. Each member tracks that by itself, and accepts a
//! token that it has not seen only if it was issued recently.
//!
//! With a [`Jwt`], tokens have a fixed expiry instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use quick_cache::sync::Cache;
use sha2::Sha256;

use super::bearer::Bearer;
use super::jwt::Jwt;

/// Tokens that a member remembers to have seen.
const REMEMBERED_MAX: usize = 100_000;

/// Bytes before the name: the auth revision, when it was made, and a random number.
const HEAD_LEN: usize = 24;

/// Issues and verifies tokens.
#[derive(Debug)]
pub struct Tokens {
    ttl: Duration,
    /// How they are signed, if not with the cluster's secret.
    jwt: Option<Jwt>,
    born: Instant,
    seen: Cache<Box<str>, Arc<Seen>>,
}

#[derive(Debug)]
struct Seen {
    bearer: Bearer,
    /// Milliseconds after `born`.
    good_until: AtomicU64,
    /// The auth revision at which its bearer was last looked up.
    looked_up_at: AtomicU64,
    /// Requests under way that showed it.
    in_use: AtomicU64,
}

/// Keeps a token from expiring during a long request. Its time to live starts again when this is dropped.
#[derive(Debug)]
pub struct TokenInUse {
    seen: Arc<Seen>,
    born: Instant,
    ttl: Duration,
}

impl Drop for TokenInUse {
    fn drop(&mut self) {
        self.seen.good_until.store((self.born.elapsed() + self.ttl).as_millis() as u64, Ordering::Relaxed);
        self.seen.in_use.fetch_sub(1, Ordering::Release);
    }
}

impl Tokens {
    /// Tokens expire `ttl` after their last use; with `jwt`, they are JSON web tokens instead.
    pub fn new(ttl: Duration, jwt: Option<Jwt>) -> Tokens {
        Tokens { ttl, jwt, born: Instant::now(), seen: Cache::new(REMEMBERED_MAX) }
    }

    /// A new token for a user; `None` if this member has nothing to sign with.
    pub fn issue(&self, secret: &[u8], bearer: &Bearer) -> Option<String> {
        match &self.jwt {
            Some(jwt) => jwt.issue(bearer),
            None => Some(issue(secret, bearer)),
        }
    }

    /// The token's user from the cache, if it has not expired and the user was looked up at this auth revision.
    pub fn recall(&self, token: &str, revision: u64) -> Option<Bearer> {
        let seen = self.seen.get(token)?;
        let is_current = seen.looked_up_at.load(Ordering::Relaxed) == revision;
        (is_current && self.touch(&seen)).then(|| seen.bearer.clone())
    }

    /// Checks a token's signature and age. Returns its user and its remaining lifetime.
    pub fn verify(&self, secret: &[u8], token: &str) -> Option<(Bearer, Duration)> {
        if let Some(seen) = self.seen.get(token) {
            let left = seen.good_until.load(Ordering::Relaxed).saturating_sub(self.now());
            return self.touch(&seen).then(|| (seen.bearer.clone(), Duration::from_millis(left)));
        }
        if let Some(jwt) = &self.jwt {
            return jwt.verify(token);
        }
        let (bearer, age) = verify(secret, token)?;
        (age <= self.ttl).then_some((bearer, self.ttl))
    }

    /// Remembers that the token's bearer was found at this auth revision.
    pub fn remember(&self, token: &str, (bearer, left): &(Bearer, Duration), revision: u64) {
        if let Some(seen) = self.seen.get(token) {
            return seen.looked_up_at.store(revision, Ordering::Relaxed);
        }
        let good_until = (self.now() + left.as_millis() as u64).into();
        let seen =
            Seen { bearer: bearer.clone(), good_until, looked_up_at: revision.into(), in_use: 0.into() };
        self.seen.insert(token.into(), Arc::new(seen));
    }

    /// Drops a token from the cache. It is then accepted only while it is as young as a new one.
    pub fn forget(&self, token: &str) {
        self.seen.remove(token);
    }

    /// How long a token lasts after its last use.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Marks a remembered token as in use. `None` for any other, and for a JSON web token, whose expiry is fixed.
    pub fn begin_use(&self, token: &str) -> Option<TokenInUse> {
        let seen = self.seen.get(token).filter(|seen| self.jwt.is_none() && self.touch(seen))?;
        seen.in_use.fetch_add(1, Ordering::Relaxed);
        Some(TokenInUse { seen, born: self.born, ttl: self.ttl })
    }

    /// Notes that a token is used, unless its time is up.
    fn touch(&self, seen: &Seen) -> bool {
        let now = self.now();
        let is_alive =
            seen.in_use.load(Ordering::Acquire) > 0 || now <= seen.good_until.load(Ordering::Relaxed);
        if is_alive && self.jwt.is_none() {
            seen.good_until.store(now + self.ttl.as_millis() as u64, Ordering::Relaxed);
        }
        is_alive
    }

    fn now(&self) -> u64 {
        self.born.elapsed().as_millis() as u64
    }
}

fn issue(secret: &[u8], bearer: &Bearer) -> String {
    let made_at = timing::unix_now().as_secs().to_le_bytes();
    let random = rand::random::<u64>().to_le_bytes();
    let head = [bearer.revision.to_le_bytes(), made_at, random].concat();
    let body = URL_SAFE_NO_PAD.encode([&head, bearer.name.as_bytes()].concat());
    let signature = URL_SAFE_NO_PAD.encode(signing(secret, &body).finalize().into_bytes());
    format!("{body}.{signature}")
}

/// The token's user and age, if its signature is valid.
fn verify(secret: &[u8], token: &str) -> Option<(Bearer, Duration)> {
    let (body, signature) = token.split_once('.')?;
    signing(secret, body).verify_slice(&URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
    let body = URL_SAFE_NO_PAD.decode(body).ok()?;
    let (head, name) = body.split_at_checked(HEAD_LEN)?;
    let number = |at: usize| Some(u64::from_le_bytes(head.get(at..at + 8)?.try_into().ok()?));
    // A clock that is behind the issuer's makes a token young.
    let age = timing::unix_now().as_secs().saturating_sub(number(8)?);
    let name = std::str::from_utf8(name).ok()?.into();
    Some((Bearer { name, revision: number(0)? }, Duration::from_secs(age)))
}

fn signing(secret: &[u8], body: &str) -> Hmac<Sha256> {
    let mut signing = Hmac::new_from_slice(secret).expect("a secret may have any length");
    signing.update(body.as_bytes());
    signing
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(300);

    fn ann() -> Bearer {
        Bearer { name: "ann".into(), revision: 7 }
    }

    fn whose(tokens: &Tokens, secret: &[u8], token: &str) -> Option<Bearer> {
        tokens.verify(secret, token).map(|(bearer, _)| bearer)
    }

    #[test]
    fn a_token_is_good_at_every_member_that_knows_the_secret() {
        let [one, other] = [(); 2].map(|()| Tokens::new(TTL, None));
        let token = one.issue(b"secret", &ann()).unwrap();
        assert_eq!(whose(&other, b"secret", &token), Some(ann()));
        assert_eq!(whose(&other, b"another", &token), None);
        assert_ne!(one.issue(b"secret", &ann()).unwrap(), token);
    }

    #[test]
    fn what_was_not_issued_is_nobodys() {
        let tokens = Tokens::new(TTL, None);
        let token = tokens.issue(b"secret", &ann()).unwrap();
        for at in 0..token.len() {
            let mut forged = token.clone().into_bytes();
            forged[at] = if forged[at] == b'A' { b'Q' } else { b'A' };
            assert_eq!(whose(&tokens, b"secret", std::str::from_utf8(&forged).unwrap()), None, "byte {at}");
            assert_eq!(whose(&tokens, b"secret", &token[..at]), None);
        }
    }

    #[test]
    fn a_token_that_is_used_stays_good_until_users_change() {
        let tokens = Tokens::new(TTL, None);
        tokens.remember("t", &(ann(), TTL), 9);
        assert_eq!(tokens.recall("t", 9), Some(ann()));
        assert_eq!(tokens.recall("t", 10), None);
        let unused = Tokens { born: Instant::now() - TTL, ..Tokens::new(TTL, None) };
        let seen = Seen { bearer: ann(), good_until: 1.into(), looked_up_at: 9.into(), in_use: 0.into() };
        unused.seen.insert("t".into(), Arc::new(seen));
        assert_eq!(unused.recall("t", 9), None);
        assert_eq!(whose(&unused, b"secret", "t"), None);
    }

    #[test]
    fn a_token_does_not_expire_during_a_request() {
        let mut tokens = Tokens::new(Duration::from_secs(20), None);
        let step = Duration::from_secs(21);
        tokens.remember("t", &(ann(), tokens.ttl), 9);
        let request = tokens.begin_use("t");
        tokens.born -= step;
        assert_eq!(tokens.recall("t", 9), Some(ann()));
        drop(request);
        tokens.born -= step;
        assert_eq!(tokens.recall("t", 9), None);
        assert!(tokens.begin_use("t").is_none());
    }

    /// A JSON web token says when it ends, and no use makes that later.
    #[test]
    fn a_json_web_token_ends_on_time() {
        let jwt = Jwt::new("HS256", Some(b"secret"), None, TTL).unwrap();
        let tokens = Tokens::new(TTL, Some(jwt));
        let token = tokens.issue(b"", &ann()).unwrap();
        let found = tokens.verify(b"", &token).unwrap();
        assert_eq!(found.0, ann());
        tokens.remember(&token, &(found.0, Duration::ZERO), 9);
        let later = Tokens { born: tokens.born - Duration::from_millis(1), ..tokens };
        assert_eq!(later.recall(&token, 9), None);
        assert_eq!(whose(&later, b"", &token), None);
    }
}
