//! Identifies callers by token, password or client certificate, against the users in the default keyspace.

mod audit;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use api_types::health::{Condition, Restriction};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use etcd_machine::{AuthError, Caller, KvError, Need, Policy, Scope, Verb};
use futures_util::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use serving::Peer;
use serving::access_log::{AccessLog, Client};
use serving::login::{Bearer, PasswordError, Passwords, Tokens};

use crate::accounts::{AccountError, Accounts, Granted, KeyspaceRights, LoginsLapsed, denial};
use crate::error::{ApiError, StoreError};
use crate::store::Store;
pub(crate) use audit::{Admitted, RequestAudit};

/// How long [`Users::local`] waits for a quorum before it uses this member's copy as it is.
const LOCAL_BARRIER_TIMEOUT: Duration = Duration::from_millis(500);
/// The same for a login on any other port.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a caller was not identified.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The name or the password is wrong.
    #[error("wrong user name or password")]
    WrongPassword,
    /// The token is forged, has expired, or is older than its user's password.
    #[error("invalid or expired token")]
    InvalidToken,
    /// No token can be issued: authentication is off, or there is no key to sign it.
    #[error(transparent)]
    NoToken(AccountError),
    /// The password was not checked.
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// The users cannot be read now.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<AccountError> for LoginError {
    fn from(error: AccountError) -> LoginError {
        match error {
            AccountError::WrongPassword => LoginError::WrongPassword,
            AccountError::AuthenticationOff | AccountError::NoSigningKey => LoginError::NoToken(error),
            AccountError::Password(error) => LoginError::Password(error),
            AccountError::Read(error) => LoginError::Store(error.into()),
        }
    }
}

impl From<LoginError> for ApiError {
    fn from(error: LoginError) -> ApiError {
        match error {
            LoginError::WrongPassword | LoginError::InvalidToken => ApiError::unauthenticated(error),
            LoginError::Password(_) => ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many_logins", error),
            LoginError::NoToken(_) => ApiError::conflict(error),
            LoginError::Store(error) => error.into(),
        }
    }
}

/// The cluster's users. One member has one, so that all its ports share tokens and the pause after wrong passwords.
#[derive(Clone, Debug)]
pub struct Users {
    store: Store,
    accounts: Accounts,
    /// Whether this member's copy is used when no quorum confirms it.
    is_local: bool,
}

/// A caller that has been identified, or anybody while authentication is off.
#[derive(Clone, Debug)]
pub struct Identity {
    /// For [`Store::by`].
    pub caller: Caller,
    users: Store,
    pub(crate) accounts: Accounts,
    /// Set by the route table.
    pub(crate) audit: Option<Arc<RequestAudit>>,
    /// Whether the request is answered after this member's logins have lapsed. Set by the route table.
    pub(crate) outlasts_cut_off: bool,
}

impl Users {
    pub(crate) fn new(store: Store, tokens: Tokens, passwords: Passwords) -> Users {
        Users { accounts: Accounts::new(store.handle(), tokens, passwords), store, is_local: false }
    }

    /// The same users, for a service that stays available without a quorum: callers are checked against this member's copy, which
    /// may be outdated. The service must make sure that a restart has not made the copy older than it was before.
    #[must_use]
    pub fn local(&self) -> Users {
        Users { is_local: true, ..self.clone() }
    }

    /// The same users, with authentication on or off as the port of `peer` says.
    #[must_use]
    pub fn on_port(&self, peer: &Peer) -> Users {
        Users { accounts: self.accounts.on_port(peer), store: self.store.clone(), ..*self }
    }

    /// Where every port records denials and reads, for intrusion detection. Logins are recorded here.
    pub fn access_log(&self) -> &Arc<AccessLog> {
        self.accounts.access_log()
    }

    /// The checks that need no quorum.
    pub fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    /// Whether authentication is on, as far as this member knows.
    pub fn is_enabled(&self) -> bool {
        self.accounts.is_enabled()
    }

    /// Identifies an HTTP client: by `Authorization` (a token, or `Basic`), `token` or `X-Consul-Token`, else by its certificate.
    ///
    /// # Errors
    /// Authentication is on and the client shows nothing valid, or this member has not caught up.
    pub fn identify<'a>(
        &'a self,
        headers: &'a HeaderMap,
        peer: Option<&'a Peer>,
    ) -> BoxFuture<'a, Result<Identity, ApiError>> {
        Box::pin(async move {
            if !self.is_local {
                self.store.caught_up().await?;
            }
            if !self.is_enabled() {
                return Ok(self.identity(Caller::Nobody));
            }
            self.accounts.confirm().await;
            let caller = match credentials(headers) {
                Some(text) => match text.strip_prefix("Basic ") {
                    Some(encoded) => {
                        let (name, password) = decode_basic(encoded).ok_or(LoginError::WrongPassword)?;
                        let from = peer.map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.address.ip());
                        self.log_in(from, &name, password).await?
                    }
                    None => self.verify(text.strip_prefix("Bearer ").unwrap_or(text)).await?,
                },
                None => peer.and_then(|peer| self.certified(peer)).ok_or_else(|| {
                    ApiError::unauthenticated(
                        "authentication is on: send a token, a password or a client certificate",
                    )
                })?,
            };
            let identity = self.identity(caller);
            identity.require(&[Need::User])?;
            if let Some(peer) = peer {
                self.access_log().authenticated(Client { address: peer.address.ip(), user: identity.name() });
            }
            Ok(identity)
        })
    }

    /// The user that a client's certificate names.
    pub fn certified(&self, peer: &Peer) -> Option<Caller> {
        let caller = self.accounts.check_certificate(peer)?;
        if self.is_enabled() {
            self.access_log()
                .authenticated(Client { address: peer.address.ip(), user: peer.common_name.as_deref() });
        }
        Some(caller)
    }

    /// Checks a password or a lasting token of `name`. It needs no quorum: only a refusal waits, briefly, for newer users.
    ///
    /// # Errors
    /// [`LoginError`].
    pub fn log_in<'a>(
        &'a self,
        from: IpAddr,
        name: &'a str,
        password: String,
    ) -> BoxFuture<'a, Result<Caller, LoginError>> {
        Box::pin(async move {
            if !self.is_local {
                self.store.caught_up().await?;
            }
            let mut verdict = self.accounts.check_password(from, name, &password).await;
            if matches!(verdict, Err(AccountError::WrongPassword)) {
                self.catch_up().await;
                verdict = self.accounts.check_password(from, name, &password).await;
            }
            self.accounts.record_login(from, name, &verdict);
            let Bearer { name, revision } = verdict?;
            Ok(Caller::User { name, revision })
        })
    }

    /// Whether there is such a user, by the same rule.
    ///
    /// # Errors
    /// The users cannot be read.
    pub fn exists<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            if self.store.reader().user(name)?.is_some() {
                return Ok(true);
            }
            self.catch_up().await;
            Ok(self.store.reader().user(name)?.is_some())
        })
    }

    /// Exchanges a password for the token that etcd's `Authenticate` gives too.
    ///
    /// # Errors
    /// [`LoginError`].
    pub fn issue_token<'a>(
        &'a self,
        from: IpAddr,
        name: &'a str,
        password: String,
    ) -> BoxFuture<'a, Result<String, LoginError>> {
        Box::pin(async move {
            self.barrier().await?;
            Ok(self.accounts.issue_token(from, name, password).await?)
        })
    }

    /// The user of a token.
    ///
    /// # Errors
    /// [`LoginError`].
    pub fn verify<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Caller, LoginError>> {
        Box::pin(async move {
            let check = || self.accounts.check_token(token).map_err(StoreError::from);
            if let Some(caller) = check()? {
                return Ok(caller);
            }
            // Another member may know users that this one has not applied yet.
            self.barrier().await?;
            check()?.ok_or(LoginError::InvalidToken)
        })
    }

    /// A caller without credentials, once this member knows what the anonymous role allows.
    pub(crate) async fn anonymous(&self) -> Result<Identity, ApiError> {
        self.store.caught_up().await?;
        self.accounts.confirm().await;
        Ok(self.identity(Caller::Nobody))
    }

    /// What is needed to check the rights of `caller`.
    pub fn identity(&self, caller: Caller) -> Identity {
        let (users, accounts) = (self.store.by(&caller), self.accounts.clone());
        Identity { users, accounts, caller, audit: None, outlasts_cut_off: false }
    }

    /// Waits for changes of users that were acknowledged by other members.
    async fn barrier(&self) -> Result<(), StoreError> {
        if !self.is_local {
            return self.store.barrier().await;
        }
        self.catch_up().await;
        Ok(())
    }

    /// The same, as far as a quorum answers soon.
    async fn catch_up(&self) {
        if self.store.leader().is_some() {
            let timeout = if self.is_local { LOCAL_BARRIER_TIMEOUT } else { BARRIER_TIMEOUT };
            tokio::time::timeout(timeout, self.store.barrier()).await.ok();
        }
    }
}

impl Identity {
    /// The user's name; `None` while authentication is off.
    pub fn name(&self) -> Option<&str> {
        match &self.caller {
            Caller::User { name, .. } => Some(name),
            Caller::Nobody | Caller::Server => None,
        }
    }

    /// Writes an administrative action to the audit log, with the user and the address of this request.
    pub fn audit(&self, what: impl std::fmt::Display) {
        if let Some(audit) = &self.audit {
            audit.administered(what);
        }
    }

    pub(crate) fn check_contact(&self) -> Result<(), LoginsLapsed> {
        if self.outlasts_cut_off { Ok(()) } else { self.accounts.check_contact() }
    }

    /// Removes from a condition the names that the caller may not read. It removes all of them while the users cannot be read.
    pub fn redact(&self, condition: &mut Condition) {
        condition.redact(|Restriction { scope, name, .. }| match (self.policy(), scope) {
            (Ok(None), _) => true,
            (Ok(Some(policy)), Some(scope)) => {
                scope.parse().is_ok_and(|scope| policy.allows(&scope, Verb::Read, name.as_bytes(), b""))
            }
            (Ok(Some(_)), None) | (Err(_), _) => false,
        });
    }

    /// Refuses a user whose roles lack one of these rights. `Need::Read` and `Need::Write` mean keys of `default`.
    ///
    /// # Errors
    /// 403, or 401 if the login is void.
    pub fn require(&self, needs: &[Need<'_>]) -> Result<(), ApiError> {
        Ok(self.users.permit(needs)?)
    }

    /// Whether the caller has all these rights. A listing uses it to leave out what the caller may not see.
    ///
    /// # Errors
    /// The rights cannot be read now, for example while a checkpoint is installed. That is no reason to leave anything out.
    pub fn allows(&self, needs: &[Need<'_>]) -> Result<bool, ApiError> {
        Ok(unless_denied(self.users.permit(needs))?.is_some())
    }

    /// Returns a test of whether the caller may use a name in `scope`. The rights are read once, by this call.
    ///
    /// # Errors
    /// As for [`allows`](Identity::allows).
    pub fn filter_in(&self, scope: Scope, verb: Verb) -> Result<impl Fn(&str) -> bool + use<>, ApiError> {
        let policy = unless_denied(self.policy())?;
        Ok(move |name: &str| match &policy {
            Some(Some(policy)) => policy.allows(&scope, verb, name.as_bytes(), b""),
            Some(None) => true,
            None => false,
        })
    }

    /// Refuses a caller who lacks one name in a scope.
    ///
    /// # Errors
    /// 403, or 401 if the login is void.
    pub fn require_in(&self, scope: &Scope, verb: Verb, name: &[u8]) -> Result<(), ApiError> {
        let is_allowed = self.policy()?.is_none_or(|policy| policy.allows(scope, verb, name, b""));
        if is_allowed { Ok(()) } else { Err(denial(scope, verb, name)) }
    }

    /// The rules of the caller's roles now; `None` is everything.
    ///
    /// # Errors
    /// The login is void.
    pub fn policy(&self) -> Result<Option<Arc<Policy>>, StoreError> {
        Ok(self.accounts.policy(&self.caller)?)
    }

    /// As [`Accounts::confirm`], before rights are checked again after a wait.
    pub async fn confirm(&self) {
        self.accounts.confirm().await;
    }

    /// What the user's roles grant in a keyspace now; `None` is everything, for `root` and while authentication is off.
    ///
    /// # Errors
    /// The login is void, or authentication was turned on since an anonymous caller was identified.
    pub fn rights_in(&self, keyspace: &str) -> Result<Option<KeyspaceRights>, StoreError> {
        match self.accounts.granted(&self.caller, keyspace)? {
            Granted::Everything => Ok(None),
            Granted::Some(permissions) => Ok(Some(permissions)),
            // The state machine knows the precise refusal.
            Granted::Nothing => Err(self
                .users
                .permit(&[Need::User])
                .err()
                .unwrap_or(KvError::Auth(AuthError::OldRevision).into())),
        }
    }
}

/// `None` if the caller's rights or login are the reason for the error.
fn unless_denied<T>(checked: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match checked {
        Err(StoreError::Refused(KvError::Auth(_))) => Ok(None),
        other => other.map(Some),
    }
}

/// The header that holds a request's token or password.
pub(crate) fn credentials(headers: &HeaderMap) -> Option<&str> {
    ["token", "authorization", "x-consul-token"].iter().find_map(|name| headers.get(*name))?.to_str().ok()
}

fn decode_basic(encoded: &str) -> Option<(String, String)> {
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    text.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_that_cannot_be_read_are_no_denial() {
        let checked = |error: etcd_machine::ReadError| unless_denied::<()>(Err(error.into()));
        assert_eq!(checked(KvError::Auth(AuthError::UserEmpty).into()), Ok(None));
        assert!(matches!(checked(etcd_machine::ReadError::Incomplete), Err(StoreError::Unavailable(_))));
    }
}
