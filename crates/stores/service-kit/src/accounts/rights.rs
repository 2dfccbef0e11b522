//! What a caller's roles allow.

use std::sync::Arc;

use etcd_machine::{Caller, KvError, MONITORING_ROLE, Permission, Policy, ReadError, Scope, Verb};

use super::Accounts;
use crate::error::ApiError;

/// What a caller may do in one keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Granted {
    /// Authentication is on, and the caller's login is void, or it is anonymous and has no permission there.
    Nothing,
    /// What its roles allow there.
    Some(KeyspaceRights),
    /// It has the role `root`, or authentication is off.
    Everything,
}

/// The part of a [`Policy`] that concerns one keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceRights {
    /// The permissions that hold there.
    pub permissions: Vec<Permission>,
    /// The categories of Redis commands that are refused there.
    pub denied_commands: Vec<String>,
    /// The rules of Redis' `ACL` that are not among `permissions`, role by role and in order.
    pub acl_rules: Vec<bytes::Bytes>,
    /// Whether the caller has the built-in role for monitoring.
    pub monitors: bool,
}

impl KeyspaceRights {
    /// What `policy` allows in `keyspace`.
    pub fn of(policy: &Policy, keyspace: &str) -> KeyspaceRights {
        let denied = policy
            .denials_in(keyspace)
            .map(|rule| String::from_utf8_lossy(&rule.permission.key).into_owned());
        KeyspaceRights {
            permissions: policy.permissions_in(keyspace),
            denied_commands: denied.collect(),
            acl_rules: policy.acl_in(keyspace).map(|rule| rule.permission.key.clone()).collect(),
            monitors: policy.has_built_in(MONITORING_ROLE),
        }
    }
}

impl Accounts {
    /// What the roles of `caller` allow in `keyspace` now.
    ///
    /// # Errors
    /// The users cannot be read.
    pub fn granted(&self, caller: &Caller, keyspace: &str) -> Result<Granted, ReadError> {
        self.granted_by(self.policy(caller), caller, keyspace)
    }

    /// The same for a Redis connection that has logged in with `AUTH`. It stays when `ACL SETUSER` disables its user or removes its
    /// password.
    ///
    /// # Errors
    /// The users cannot be read.
    pub fn granted_to_connection(&self, caller: &Caller, keyspace: &str) -> Result<Granted, ReadError> {
        if !self.is_enabled() {
            return Ok(Granted::Everything);
        }
        self.granted_by(self.0.reader.by(caller.clone()).connection_policy(), caller, keyspace)
    }

    fn granted_by(
        &self,
        policy: Result<Option<Arc<Policy>>, ReadError>,
        caller: &Caller,
        keyspace: &str,
    ) -> Result<Granted, ReadError> {
        let policy = match policy {
            Ok(Some(policy)) => policy,
            Ok(None) => return Ok(Granted::Everything),
            Err(ReadError::Kv(KvError::Auth(_))) => return Ok(Granted::Nothing),
            Err(error) => return Err(error),
        };
        let rights = KeyspaceRights::of(&policy, keyspace);
        Ok(if *caller == Caller::Nobody && rights.permissions.is_empty() {
            Granted::Nothing
        } else {
            Granted::Some(rights)
        })
    }

    /// The permissions that any role has in `scope`.
    ///
    /// # Errors
    /// The users cannot be read.
    pub fn grants_in(&self, scope: &Scope) -> Result<Vec<Permission>, ReadError> {
        let grants = self.0.reader.grants()?.into_iter().flat_map(|(_, grants)| grants);
        Ok(grants.filter(|grant| grant.scope == *scope).map(|grant| grant.permission).collect())
    }

    /// Whether [`confirm`](Accounts::confirm) has nothing to wait for.
    pub fn is_confirmed(&self) -> bool {
        !self.is_enabled() || self.0.freshness.is_usable()
    }

    /// Whether [`confirm`](Accounts::confirm) has reached no quorum, so that the copy may lack acknowledged changes.
    pub fn may_be_outdated(&self) -> bool {
        self.0.freshness.is_quorum_lost()
    }

    /// Waits until this member's copy has every acknowledged change of users, unless it reaches no quorum. Mostly it does not wait.
    pub async fn confirm(&self) {
        if !self.is_confirmed() {
            self.0.freshness.clone().renew().await;
        }
    }

    /// `None` is everything.
    pub(crate) fn policy(&self, caller: &Caller) -> Result<Option<Arc<Policy>>, ReadError> {
        if self.is_enabled() { self.0.reader.by(caller.clone()).policy() } else { Ok(None) }
    }
}

/// The refusal for a caller who lacks a name in a scope. An empty name stands for the scope.
pub fn denial(scope: &Scope, verb: Verb, name: &[u8]) -> ApiError {
    let name = if name.is_empty() { String::new() } else { format!("{:?} ", String::from_utf8_lossy(name)) };
    ApiError::denied(format_args!("Permission denied: cannot {verb} {name}in the scope {scope}"))
}
