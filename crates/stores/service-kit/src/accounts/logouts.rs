//! Ends a login on every member.
//!
//! A login token is signed and not stored, so a cluster record lists the tokens that were ended. A member reads the record for each token
//! that is not in its cache, and checks the cached ones again whenever the record has changed.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{ClusterChange, ClusterRecord, Command, EngineError, ReadError, Response};
use futures_util::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use node::Feature;
use sha2::{Digest, Sha256};
use types::Wire;
use types::sync::lock;

use super::Accounts;
use crate::error::{ApiError, StoreError};
use crate::host::{DEFAULT, Host};
use crate::users::credentials;

const RECORD: &str = "logouts";

/// Every logout writes the whole record.
const LOGOUTS_MAX: usize = 1024;

/// How long a logout is listed after its token would have expired unused. It covers wrong clocks, and members that were away.
const MARGIN: Duration = Duration::from_secs(24 * 3600);

/// Longer than an election. After it the caller learns that the other members have not heard of the logout yet.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// One ended login. It holds digests, so that it has a fixed size and no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Logout {
    token: Bytes,
    user: Bytes,
    /// In seconds since 1970.
    listed_until: u64,
}

types::wire_fields! {
    Logout { token, user, listed_until }
}

impl Host {
    /// Ends the login whose token a request shows. This member refuses the token at once, whatever the result.
    ///
    /// # Errors
    /// The request shows no login token, or the other members cannot be told now.
    pub fn log_out<'a>(&'a self, headers: &'a HeaderMap) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let shown = credentials(headers).unwrap_or_default();
            let token = shown.strip_prefix("Bearer ").unwrap_or(shown);
            let logout = self.users().accounts().end_here(token).map_err(StoreError::from)?;
            let logout = logout.ok_or_else(|| {
                ApiError::invalid("send the token of a login; `althing token revoke` ends a lasting token")
            })?;
            if !self.has(Feature::Logouts) {
                let why = "the login has ended only on this member: ending it on all needs cluster version 8";
                return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, "not_upgraded", why));
            }
            // A task of its own, since it must outlast both the request and an outage.
            let (host, (done, stored)) = (self.clone(), tokio::sync::oneshot::channel());
            self.spawn(async move {
                while let Err(error) = host.store_logout(&logout).await {
                    tracing::debug!(%error, "cannot store a logout yet");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                host.announce_users().await;
                done.send(()).ok();
            });
            match tokio::time::timeout(ANSWER_WITHIN, stored).await {
                Ok(Ok(())) => Ok(()),
                Ok(Err(_)) | Err(_) => Err(ApiError::unavailable(
                    "the login has ended on this member, which tells the others once it reaches a quorum",
                )),
            }
        })
    }

    async fn store_logout(&self, logout: &Logout) -> Result<(), ApiError> {
        let (default, accounts) = (self.keyspace(DEFAULT)?, self.users().accounts());
        default.barrier().await?;
        // A refused change has lost against another logout, which this member has then applied.
        loop {
            let (generation, mut logouts) = accounts.stored_logouts().map_err(StoreError::from)?;
            add(&mut logouts, logout.clone(), cluster_now().as_secs());
            let record = ClusterRecord { generation: generation + 1, bytes: logouts.to_bytes() };
            let change = ClusterChange::SetRecord { name: RECORD.to_owned(), record };
            if let (_, Response::Cluster { is_changed: true }) =
                default.propose(Command::Cluster(change)).await?
            {
                return Ok(());
            }
        }
    }
}

impl Accounts {
    /// Whether the user of a valid login token has logged out.
    pub(super) fn is_logged_out(&self, token: &str) -> Result<bool, ReadError> {
        let id = token_id(token);
        let is_listed = |logouts: &[Logout]| logouts.iter().any(|logout| logout.token == id);
        if is_listed(&lock(&self.0.own_logouts)) {
            return Ok(true);
        }
        Ok(is_listed(&self.stored_logouts()?.1))
    }

    /// Has the cached tokens checked again, if the record has changed.
    pub(crate) fn learn_logouts(&self) -> Result<(), ReadError> {
        let generation = self.0.reader.cluster_record(RECORD)?.generation;
        let mut known = lock(&self.0.logouts_generation);
        if std::mem::replace(&mut *known, generation) != generation {
            self.0.logouts_seen.fetch_add(1, Ordering::AcqRel);
        }
        Ok(())
    }

    /// `None` if `token` is no valid login token.
    fn end_here(&self, token: &str) -> Result<Option<Logout>, ReadError> {
        let Some(secret) = self.0.reader.token_secret()? else { return Ok(None) };
        let Some((bearer, left)) = self.0.tokens.verify(&secret.0, token) else { return Ok(None) };
        let now = cluster_now();
        let listed_until = (now + left.max(self.0.tokens.ttl()) + MARGIN).as_secs();
        let logout = Logout { token: token_id(token), user: digest(&bearer.name), listed_until };
        add(&mut lock(&self.0.own_logouts), logout.clone(), now.as_secs());
        self.0.logouts_seen.fetch_add(1, Ordering::AcqRel);
        Ok(Some(logout))
    }

    fn stored_logouts(&self) -> Result<(u64, Vec<Logout>), ReadError> {
        let ClusterRecord { generation, bytes } = self.0.reader.cluster_record(RECORD)?;
        if generation == 0 {
            return Ok((0, Vec::new()));
        }
        let damaged =
            |error| EngineError { operation: "decode", reason: format!("the logouts are damaged: {error}") };
        Ok((generation, Vec::from_bytes(bytes).map_err(damaged)?))
    }
}

/// A full list drops the oldest logout of the user who has the most, so that one user's logouts cannot push out another's.
fn add(logouts: &mut Vec<Logout>, new: Logout, now_seconds: u64) {
    logouts.retain(|old| old.listed_until > now_seconds && old.token != new.token);
    logouts.push(new);
    if logouts.len() <= LOGOUTS_MAX {
        return;
    }
    let mut counts = BTreeMap::<Bytes, usize>::new();
    for logout in logouts.iter() {
        *counts.entry(logout.user.clone()).or_default() += 1;
    }
    let most = counts.values().max();
    if let Some(oldest) = logouts.iter().position(|logout| counts.get(&logout.user) == most) {
        logouts.remove(oldest);
    }
}

fn cluster_now() -> Duration {
    Duration::from_millis(node::cluster_time::now().0.unsigned_abs())
}

/// Leaves out the signature, because some algorithms of JSON web tokens have several valid ones for the same claims.
fn token_id(token: &str) -> Bytes {
    digest(token.rsplit_once('.').map_or(token, |(signed, _)| signed))
}

fn digest(text: &str) -> Bytes {
    const BYTES: usize = 16;
    Bytes::copy_from_slice(&Sha256::digest(text)[..BYTES])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logout(user: &str, token: usize, listed_until: u64) -> Logout {
        Logout { token: digest(&token.to_string()), user: digest(user), listed_until }
    }

    #[test]
    fn a_flood_of_logouts_pushes_out_only_its_own_user() {
        let mut logouts = vec![logout("ann", 0, 9), logout("ann", 1, 5)];
        (2..LOGOUTS_MAX + 9).for_each(|token| add(&mut logouts, logout("bob", token, 9), 5));
        assert_eq!(logouts.len(), LOGOUTS_MAX);
        assert_eq!(logouts[0], logout("ann", 0, 9));
        assert!(!logouts.contains(&logout("ann", 1, 5)), "it has expired");
    }
}
