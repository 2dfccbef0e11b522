//! Gives a keyspace the settings and users of the server that it replaces. Nothing that the keyspace has already is overwritten.

use std::collections::BTreeMap;

use etcd_machine::{AclAccount, AclChange, AuthChange, AuthError, Caller, Command, KvError, Secret, User};
use futures_util::future::BoxFuture;
use redis_machine::{Import, Setting, Settings};
use service_kit::{ApiError, StoreError};

use super::RdbKeyspace;
use crate::acl::{AclLogin, AclPassword, AclPermissions, AclRule};

/// Each failed attempt means that another change of users has succeeded.
const ATTEMPTS_MAX: usize = 100;

impl RdbKeyspace<'_> {
    /// Sets each of the `wanted` settings that was never set. Returns the values that all of them have afterwards.
    ///
    /// # Errors
    /// A value is invalid, or a shard does not answer.
    pub fn adopt_settings(
        &self,
        wanted: BTreeMap<String, String>,
    ) -> BoxFuture<'_, Result<BTreeMap<String, String>, ApiError>> {
        Box::pin(async move {
            let before = self.link(0).current_summary().await?.settings;
            let mut import = Import::default();
            for (name, value) in &wanted {
                Settings::default().set(name, value).map_err(ApiError::invalid)?;
                // An equal value is set again, since an interrupted call may have reached only the first shards.
                if before.changed().all(|(set, old)| set != name || old == value) {
                    import.settings.push(Setting { name: name.clone().into(), value: value.clone().into() });
                }
            }
            self.apply(import).await?;
            let after = self.link(0).current_summary().await?.settings;
            Ok(wanted.keys().map(|name| (name.clone(), after.text(name).to_owned())).collect())
        })
    }

    /// Creates the user and the role `NAME@KEYSPACE` as `ACL SETUSER` would, unless either exists. Returns whether the user now has
    /// exactly these rules.
    ///
    /// # Errors
    /// A rule is refused, other users change too often, or group 0 does not answer.
    pub fn adopt_user<'a>(
        &'a self,
        name: &'a str,
        rules: &'a [String],
    ) -> BoxFuture<'a, Result<bool, ApiError>> {
        Box::pin(async move {
            let name = format!("{name}@{}", self.keyspace.name);
            let rules = AclRule::parse_all(&Vec::from_iter(rules.iter().map(String::as_str)))
                .map_err(ApiError::invalid)?;
            let login = AclLogin::default().after(&rules).map_err(ApiError::invalid)?;
            let permissions = AclPermissions::default().after(&rules).map_err(ApiError::invalid)?;
            let grants = permissions.grants(&self.keyspace.name);
            let passwords = self.hash(&login).await?;
            let account = AclAccount { is_disabled: !login.is_on, passwords, grants };

            let store = self.host.keyspace(service_kit::DEFAULT)?.by(&Caller::Server);
            store.barrier().await?;
            for _ in 0..ATTEMPTS_MAX {
                let revision = self.keyspaces.default_store().reader().auth_status().revision;
                if let Some(is_same) = self.compare_stored(&name, &account, &login).await? {
                    return Ok(is_same);
                }
                let change = AclChange { name: name.clone(), revision, account: Some(account.clone()) };
                match store.propose(Command::Auth(AuthChange::Acl(change))).await {
                    Err(StoreError::Refused(KvError::Auth(AuthError::OldRevision))) => continue,
                    proposed => proposed?,
                };
                tokio::join!(self.keyspaces.publish_users(), self.host.announce_users());
                return Ok(true);
            }
            Err(ApiError::conflict("other clients change users too often; try again"))
        })
    }

    /// Whether the stored user is the wanted one. `None` if there is neither a user nor a role of this name.
    async fn compare_stored(
        &self,
        name: &str,
        account: &AclAccount,
        login: &AclLogin,
    ) -> Result<Option<bool>, ApiError> {
        let table = self.keyspaces.default_store().reader();
        let user = table.user(name).map_err(ApiError::unavailable)?;
        let role = table.role(name).map_err(ApiError::unavailable)?;
        Ok(match (user, role) {
            (None, None) => None,
            (Some(user), Some(unscoped)) if unscoped.is_empty() && user.roles == [name] => {
                let stored = table.grants().map_err(ApiError::unavailable)?;
                let has_grants = stored.into_iter().any(|(role, own)| role == name && own == account.grants);
                Some(has_grants && self.has_login(&user, login).await?)
            }
            _ => Some(false),
        })
    }

    async fn hash(&self, login: &AclLogin) -> Result<Vec<Secret>, ApiError> {
        let mut hashes = Vec::new();
        for digest in digests(login) {
            let hash = self.host.users().accounts().hash(digest).await.map_err(ApiError::unavailable)?;
            hashes.push(Secret([AclPassword::SHA256_PREFIX, &hash].concat().into()));
        }
        Ok(hashes)
    }

    async fn has_login(&self, user: &User, login: &AclLogin) -> Result<bool, ApiError> {
        let (stored, accounts) = (Vec::from_iter(user.passwords()), self.host.users().accounts());
        let mut is_same = user.acl.is_some_and(|acl| acl.is_disabled != login.is_on)
            && stored.len() == login.passwords.len();
        for (hash, digest) in stored.into_iter().zip(digests(login)) {
            let Some(hash) = hash.0.strip_prefix(AclPassword::SHA256_PREFIX) else { return Ok(false) };
            is_same &= accounts.is_hash_of(hash, digest).await.map_err(ApiError::unavailable)?;
        }
        Ok(is_same)
    }
}

fn digests(login: &AclLogin) -> Vec<String> {
    let digest = |password: &AclPassword| match password {
        AclPassword::New(digest) => Some(digest.clone()),
        AclPassword::Stored { .. } => None,
    };
    login.passwords.iter().filter_map(digest).collect()
}
