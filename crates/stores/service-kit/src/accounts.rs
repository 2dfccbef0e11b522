//! The one check of passwords, tokens, certificates and roles, for every port of a member.

mod changes;
mod contact;
mod freshness;
mod logouts;
mod peer_check;
mod rights;

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use etcd_machine::{Caller, ReadError};
use etcd_store::Handle;
use futures_util::future::BoxFuture;
use serving::Peer;
use serving::access_log::{AccessLog, Client};
use serving::login::{Bearer, PasswordError, Passwords, PortAuth, TokenInUse, Tokens, lasting};
use tokio::sync::{broadcast, mpsc};

use changes::Changes;
use contact::Contact;
pub use contact::{CUT_OFF_MAX, LoginsLapsed};
use freshness::Freshness;
pub use freshness::USERS_LEASE;
use logouts::Logout;
pub use peer_check::{UnconfirmedUsers, UsersCheck};
pub use rights::{Granted, KeyspaceRights, denial};

/// How many changes of users a port may be behind.
const RECHECKS_MAX: usize = 64;

/// How often a member looks for a lost quorum, and for logouts whose announcement it has missed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Delays the acknowledgement of a change of users until all its clones are dropped, for at most [`USERS_LEASE`].
#[derive(Clone, Debug)]
pub struct PendingRecheck {
    _waiter: mpsc::Sender<()>,
}

/// This member's copy of the users. Nothing here waits for a quorum: [`Users`](crate::Users) does, and etcd's API does with its own
/// deadlines and errors. Clones share the tokens and the pause after wrong passwords.
#[derive(Clone)]
pub struct Accounts(Arc<Parts>, PortAuth);

struct Parts {
    default: Handle,
    freshness: Arc<Freshness>,
    contact: Contact,
    /// The logouts at this member, which hold here before they are stored.
    own_logouts: Mutex<Vec<Logout>>,
    /// Of the record of logouts, when it was last read.
    logouts_generation: Mutex<u64>,
    /// Rises whenever this member learns of a logout.
    logouts_seen: AtomicU64,
    changes: Changes,
    rechecks: broadcast::Sender<PendingRecheck>,
    reader: etcd_machine::Reader,
    tokens: Tokens,
    passwords: Passwords,
    access_log: Arc<AccessLog>,
}

/// Why a password or a request for a token was refused.
#[derive(Debug, thiserror::Error)]
pub enum AccountError {
    /// The name or the password is wrong.
    #[error("wrong user name or password")]
    WrongPassword,
    /// There are no tokens while authentication is off.
    #[error("authentication is off")]
    AuthenticationOff,
    /// `--auth-token jwt` has only a public key.
    #[error("this member has no key to sign tokens with")]
    NoSigningKey,
    /// The password was not checked.
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// The users cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl Accounts {
    /// The users in the keyspace `default`.
    pub fn new(default: &Handle, tokens: Tokens, passwords: Passwords) -> Accounts {
        let reader = default.reader().by(Caller::Server);
        Accounts(
            Arc::new(Parts {
                default: default.clone(),
                freshness: Freshness::new(default.clone()),
                contact: Contact::default(),
                own_logouts: Mutex::default(),
                logouts_generation: Mutex::default(),
                logouts_seen: AtomicU64::default(),
                changes: Changes::default(),
                rechecks: broadcast::Sender::new(RECHECKS_MAX),
                reader,
                tokens,
                passwords,
                access_log: Arc::default(),
            }),
            PortAuth::Cluster,
        )
    }

    /// The same users, with authentication on or off as the port of `peer` says.
    #[must_use]
    pub fn on_port(&self, peer: &Peer) -> Accounts {
        Accounts(self.0.clone(), peer.policy.auth)
    }

    /// Where every port records logins, denials and reads, for intrusion detection.
    pub fn access_log(&self) -> &Arc<AccessLog> {
        &self.0.access_log
    }

    /// Whether authentication is on.
    pub fn is_enabled(&self) -> bool {
        self.1.is_on(self.0.reader.auth_status().enabled)
    }

    /// Keeps the flags that every request reads up to date. It never returns.
    pub(crate) async fn keep_looking(self) {
        let mut served_at = Instant::now();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            self.look_at_contact(&mut served_at);
            if let Err(error) = self.learn_logouts() {
                tracing::debug!(%error, "cannot read the logouts");
            }
        }
    }

    /// Returns when users or roles may have changed since this call.
    pub(crate) fn changed(&self) -> BoxFuture<'static, ()> {
        self.0.changes.next(&self.0.reader)
    }

    /// Yields an item for each announced change of users, to a port whose waits are served by a log. Such a port cannot withhold an answer,
    /// and must withdraw the waits of revoked users first.
    pub fn rechecks(&self) -> broadcast::Receiver<PendingRecheck> {
        self.0.rechecks.subscribe()
    }

    /// Waits for those ports. This member has applied the change.
    pub(crate) async fn recheck_waits(&self) {
        let (waiter, mut dropped) = mpsc::channel(1);
        drop(self.0.rechecks.send(PendingRecheck { _waiter: waiter })); // there may be no such port
        tokio::time::timeout(USERS_LEASE, dropped.recv()).await.ok();
    }

    /// The hash to store for a new password.
    ///
    /// # Errors
    /// [`PasswordError`].
    pub fn hash(&self, password: String) -> BoxFuture<'_, Result<bytes::Bytes, PasswordError>> {
        Box::pin(async move { self.0.passwords.hash(password).await })
    }

    /// Whether a stored hash is that of `password`. It is not throttled, so it is only for callers who may set the password.
    ///
    /// # Errors
    /// [`PasswordError`].
    pub fn is_hash_of<'a>(
        &'a self,
        hash: &'a [u8],
        password: String,
    ) -> BoxFuture<'a, Result<bool, PasswordError>> {
        Box::pin(self.0.passwords.is_hash_of(hash, password))
    }

    /// Checks a password, an old password or a lasting token of `name`. The caller has the final verdict [recorded](Self::record_login).
    pub(crate) async fn check_password(
        &self,
        from: IpAddr,
        name: &str,
        password: &str,
    ) -> Result<Bearer, AccountError> {
        if let Some(bearer) = self.check_lasting_token(password)?.filter(|bearer| *bearer.name == *name) {
            return Ok(bearer);
        }
        // Read before the password: if that changes in between, the login is void.
        let current = self.0.reader.auth_status().revision;
        let user = self.enabled_user(name)?;
        let new = user.password.iter().map(|hash| (&hash.0[..], current));
        let old = user.old_password.iter().map(|old| (&old.hash.0[..], old.login_revision()));
        let (hashes, revisions): (Vec<_>, Vec<_>) = new.chain(old).unzip();
        let index = self.0.passwords.check(from, name, password, &hashes).await?;
        Ok(Bearer { name: name.into(), revision: revisions[index.ok_or(AccountError::WrongPassword)?] })
    }

    pub(crate) fn record_login(&self, from: IpAddr, name: &str, verdict: &Result<Bearer, AccountError>) {
        let client = Client { address: from, user: Some(name) };
        match verdict {
            // Clients may be given passwords before authentication is turned on.
            _ if !self.is_enabled() => {}
            Ok(_) => self.0.access_log.authenticated(client),
            Err(
                reason @ (AccountError::WrongPassword | AccountError::Password(PasswordError::Throttled)),
            ) => {
                // Any other name may be a token or a password in the wrong field.
                let exists = matches!(self.0.reader.user(name), Ok(Some(_)));
                self.0.access_log.login_failed(Client { user: exists.then_some(name), ..client }, reason);
            }
            Err(_) => {}
        }
    }

    /// Exchanges a password for a token.
    ///
    /// # Errors
    /// [`AccountError`].
    pub fn issue_token<'a>(
        &'a self,
        from: IpAddr,
        name: &'a str,
        password: String,
    ) -> BoxFuture<'a, Result<String, AccountError>> {
        Box::pin(async move {
            if !self.is_enabled() {
                return Err(AccountError::AuthenticationOff);
            }
            let verdict = self.check_password(from, name, &password).await;
            self.record_login(from, name, &verdict);
            let bearer = verdict?;
            let secret = self.0.reader.token_secret()?.ok_or(AccountError::AuthenticationOff)?;
            self.0.tokens.issue(&secret.0, &bearer).ok_or(AccountError::NoSigningKey)
        })
    }

    /// The user of a token; `None` if it is forged, has expired, is revoked or logged out, is older than its user's password, or names an unknown user.
    ///
    /// # Errors
    /// The users cannot be read.
    pub fn check_token(&self, token: &str) -> Result<Option<Caller>, ReadError> {
        let Parts { reader, tokens, .. } = &*self.0;
        let caller = |Bearer { name, revision }| Some(Caller::User { name, revision });
        // The sum rises with every change of users and every logout, so either sends a cached token through the checks below.
        let revision =
            reader.auth_status().revision.wrapping_add(self.0.logouts_seen.load(Ordering::Acquire));
        if let Some(bearer) = tokens.recall(token, revision) {
            return Ok(caller(bearer));
        }
        if let Some(bearer) = self.check_lasting_token(token)? {
            return Ok(caller(bearer));
        }
        let Some(secret) = reader.token_secret()? else { return Ok(None) };
        let Some(found) = tokens.verify(&secret.0, token) else { return Ok(None) };
        if reader.user(&found.0.name)?.is_none_or(|user| !user.accepts(found.0.revision)) {
            return Ok(None);
        }
        if self.is_logged_out(token)? {
            // Otherwise each refused use would renew it, until its logout is no longer listed.
            tokens.forget(token);
            return Ok(None);
        }
        tokens.remember(token, &found, revision);
        Ok(caller(found.0))
    }

    /// Keeps a token that was just checked from expiring during its request.
    pub(crate) fn begin_use(&self, token: &str) -> Option<TokenInUse> {
        self.0.tokens.begin_use(token)
    }

    fn check_lasting_token(&self, token: &str) -> Result<Option<Bearer>, ReadError> {
        let Some(name) = lasting::claimed_user(token) else { return Ok(None) };
        let (user, hash) = (self.enabled_user(&name)?, lasting::hash(token));
        let found = user.tokens.iter().find(|token| token.hash.0 == hash[..]);
        Ok(found.map(|token| Bearer { name: name.into(), revision: token.login_revision() }))
    }

    /// A user that is missing or disabled has no password and no token.
    fn enabled_user(&self, name: &str) -> Result<etcd_machine::User, ReadError> {
        Ok(self.0.reader.user(name)?.filter(|user| !user.is_disabled()).unwrap_or_default())
    }

    /// The user that a client's certificate names.
    pub fn check_certificate(&self, peer: &Peer) -> Option<Caller> {
        let name = peer.common_name.clone()?;
        Some(Caller::User { name, revision: self.0.reader.auth_status().revision })
    }
}

impl std::fmt::Debug for Accounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Accounts")
    }
}
