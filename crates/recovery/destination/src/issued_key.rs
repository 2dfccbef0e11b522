//! A temporary key, as a command or a container's agent gives it in JSON, and its renewal.

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use object_store::aws::AwsCredential;
use report::output;
use secret::Secret;
use serde_json::Value;
use tokio::time::Instant;
use types::sync::lock;

/// A key is renewed after half of its remaining life, or after this long.
const REUSE_MAX: Duration = Duration::from_secs(900);
/// For a key whose expiry is not given in UTC.
const REUSE_IF_UNKNOWN: Duration = Duration::from_secs(60);
/// After a renewal has failed.
const RETRY_DELAY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) struct IssuedKey {
    key: Arc<AwsCredential>,
    renew_at: Instant,
    /// `None` if it does not expire.
    expires_at: Option<SystemTime>,
}

/// The field that is missing or malformed.
#[derive(Debug, thiserror::Error)]
#[error("no valid {0}")]
pub(crate) struct FieldError(pub(crate) &'static str);

/// Keeps the last key, and lets one caller at a time renew it.
#[derive(Debug, Default)]
pub(crate) struct KeyCache {
    /// With its issuer: a URL or a command, which may hold a secret.
    last: Mutex<Option<(Secret, IssuedKey)>>,
    renewing: tokio::sync::Mutex<()>,
}

impl IssuedKey {
    /// `token_field` names the session token.
    pub(crate) fn of_json(json: &Value, token_field: &'static str) -> Result<IssuedKey, FieldError> {
        // The S3 client panics on a value that cannot be in a header.
        let optional = |name: &'static str| match json[name].as_str().filter(|text| !text.is_empty()) {
            Some(text) if !text.bytes().all(|byte| byte.is_ascii_graphic()) => Err(FieldError(name)),
            text => Ok(text.map(str::to_owned)),
        };
        let required = |name| optional(name)?.ok_or(FieldError(name));
        let key = AwsCredential {
            key_id: required("AccessKeyId")?,
            secret_key: required("SecretAccessKey")?,
            token: optional(token_field)?,
        };
        let now = SystemTime::now();
        let parse = |text: &str| humantime::parse_rfc3339(&text.replace("+00:00", "Z"));
        let (reuse, expires_at) = match json["Expiration"].as_str().map(parse) {
            Some(Ok(expiry)) => {
                (REUSE_MAX.min(expiry.duration_since(now).unwrap_or_default() / 2), Some(expiry))
            }
            Some(Err(_)) => (REUSE_IF_UNKNOWN, Some(now + REUSE_IF_UNKNOWN)),
            None => (REUSE_MAX, None),
        };
        Ok(IssuedKey { key: Arc::new(key), renew_at: Instant::now() + reuse, expires_at })
    }
}

impl KeyCache {
    /// `renew` is awaited only if a new key is due. While that fails or hangs, the old key serves until it expires.
    pub(crate) async fn key<E: Error + 'static>(
        &self,
        issuer: &str,
        renew: impl Future<Output = Result<IssuedKey, E>>,
    ) -> Result<Arc<AwsCredential>, E> {
        let _renewing = match (self.renewing.try_lock(), self.valid(issuer)) {
            (Ok(turn), _) => turn,
            (Err(_), Some(old)) => return Ok(old.key),
            (Err(_), None) => self.renewing.lock().await,
        };
        if let Some(fresh) = self.valid(issuer).filter(|it| Instant::now() < it.renew_at) {
            return Ok(fresh.key);
        }
        let issued = match (renew.await, self.valid(issuer)) {
            (Ok(issued), _) => issued,
            (Err(error), Some(old)) => {
                output::warning(format_args!("keeping the old key for S3: {}", types::with_sources(&error)));
                IssuedKey { renew_at: Instant::now() + RETRY_DELAY, ..old }
            }
            (Err(error), None) => return Err(error),
        };
        *lock(&self.last) = Some((issuer.into(), issued.clone()));
        Ok(issued.key)
    }

    fn valid(&self, issuer: &str) -> Option<IssuedKey> {
        let (name, issued) = lock(&self.last).clone()?;
        (name.expose() == issuer && issued.expires_at.is_none_or(|expiry| SystemTime::now() < expiry))
            .then_some(issued)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_key_outlasts_failed_renewals_until_it_expires() {
        for (year, is_kept) in [(2999, true), (2001, false)] {
            let json = serde_json::json!({ "AccessKeyId": "i", "SecretAccessKey": "s", "Expiration": format!("{year}-01-01T00:00:00Z") });
            let due = IssuedKey { renew_at: Instant::now(), ..IssuedKey::of_json(&json, "Token").unwrap() };
            let cache = KeyCache::default();
            cache.key::<FieldError>("a", ready(Ok(due))).await.unwrap();
            let fail = |issuer| cache.key(issuer, ready(Err(FieldError("key"))));

            let mut hanging = Box::pin(cache.key::<FieldError>("a", pending()));
            assert!((&mut hanging).now_or_never().is_none());
            assert_eq!(fail("a").now_or_never().is_some(), is_kept, "beside a renewal that hangs");
            drop(hanging);

            assert_eq!(fail("a").await.is_ok(), is_kept);
            assert!(fail("another").await.is_err());
        }
    }
}
