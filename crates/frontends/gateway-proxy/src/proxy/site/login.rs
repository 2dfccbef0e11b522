//! Basic authentication (RFC 7617).

use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use bytes::Bytes;
use gateway_control::{digest, find_hash, is_known_hash, verify_password};
use gateway_routes::BasicAuth;
use http::{StatusCode, header};
use tokio::sync::Semaphore;

use super::{MISCONFIGURED, Walk};
use crate::files::{Found, Links};
use crate::message::{Refusal, credentials};

const FILE_BYTES_MAX: u64 = 16 << 20;
const VERIFIED_MAX: usize = 10_000;
/// Guessed passwords cost at most this many cores, and no worker.
const HASHERS: usize = 1;

/// Remembers right passwords, so that a page with many images costs one slow hash.
pub(crate) struct Logins {
    /// Digests of a hash and its password, with a secret of this process.
    verified: quick_cache::sync::Cache<String, ()>,
    secret: [u8; 16],
    hashers: Arc<Semaphore>,
}

impl Default for Logins {
    fn default() -> Logins {
        let verified = quick_cache::sync::Cache::new(VERIFIED_MAX);
        Logins { verified, secret: rand::random(), hashers: Arc::new(Semaphore::new(HASHERS)) }
    }
}

impl Logins {
    async fn verify(&self, password: Vec<u8>, hash: String) -> bool {
        let key = digest([&self.secret[..], hash.as_bytes(), &password]);
        if self.verified.get(&key).is_some() {
            return true;
        }
        let permit = self.hashers.clone().acquire_owned().await;
        // Another request may have brought the same password meanwhile.
        let is_right = self.verified.get(&key).is_some()
            || tokio::task::spawn_blocking(move || (verify_password(&password, &hash), permit))
                .await
                .is_ok_and(|(is_right, _permit)| is_right);
        if is_right {
            self.verified.insert(key, ());
        }
        is_right
    }
}

impl Walk<'_> {
    pub(super) async fn check_password(&mut self, auth: &BasicAuth) -> Result<(), Refusal> {
        if let Some((user, password)) = credentials(self.headers())
            && !user.is_empty()
            && let Some(hash) = self.hash_of(auth, &user)?
            && self.client.shared.logins.verify(password, hash).await
        {
            return Ok(());
        }
        self.extra_headers.push((header::WWW_AUTHENTICATE, auth.challenge.clone()));
        Err(Refusal::Status(StatusCode::UNAUTHORIZED))
    }

    fn hash_of(&mut self, auth: &BasicAuth, user: &[u8]) -> Result<Option<String>, Refusal> {
        let mut bytes = Bytes::new();
        if let Some(path) = &auth.file {
            let read =
                match self.client.shared.files.find(path, Links::Nowhere, path.as_os_str().as_bytes())? {
                    Found::File(file) if file.length <= FILE_BYTES_MAX => file.read(0..file.length).ok(),
                    _ => None,
                };
            bytes = read.ok_or_else(|| {
                self.trail.cause = Some(format!("cannot read {}", path.display()));
                MISCONFIGURED
            })?;
        }
        let text = String::from_utf8_lossy(&bytes);
        let lines = text.lines().flat_map(|line| line.split('\r'));
        let hash = find_hash(&mut auth.users.expose().iter().map(String::as_str).chain(lines), user);
        if hash.is_some_and(|hash| !is_known_hash(hash)) {
            self.trail.cause = Some(
                "the user's password hash has an unknown scheme: make a new one with htpasswd -B".to_owned(),
            );
        }
        Ok(hash.map(str::to_owned))
    }
}
