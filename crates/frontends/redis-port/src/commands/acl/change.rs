//! `ACL SETUSER` and `ACL DELUSER`, each user as one entry in the log of group 0.
//!
//! The entry names the auth revision at which the client's rights were checked and the user was read, and takes effect only at that
//! revision. So concurrent changes lose no rule, and a client that has just lost the right changes nothing.

use etcd_machine::{AclAccount, AclChange, AuthChange, AuthError, Caller, Command, KvError, Secret};
use redis_machine::{Error, Result};
use redis_store::{AclLogin, AclPassword, AclRule, NamedPassword};
use service_kit::StoreError;

use super::{Stored, Users, refusal, unavailable};
use crate::access::Grant;

/// Each failed attempt means that another change of users has succeeded.
const ATTEMPTS_MAX: usize = 100;

const CONTENDED: Error = Error::fixed("TRYAGAIN users are being changed too often by other clients");

impl Users<'_> {
    pub(super) async fn set(&self, name: &str, texts: &[&str]) -> Result {
        let rules = AclRule::parse_all(texts).map_err(refusal)?;
        let mut prepared: Option<(Stored, AclAccount)> = None;
        for _ in 0..ATTEMPTS_MAX {
            let revision = self.authorised_revision()?;
            let stored = self.read(name)?;
            // Hashing takes long, so it is repeated only if this user has changed.
            let account = match prepared.take() {
                Some((basis, account)) if basis == stored => account,
                _ => self.account_after(name, &stored, &rules).await?,
            };
            if stored.is(&account) || self.try_change(name, revision, Some(account.clone())).await? {
                self.publish().await;
                return Ok(());
            }
            prepared = Some((stored, account));
        }
        Err(CONTENDED)
    }

    pub(super) async fn delete_one(&self, name: &str) -> Result {
        for _ in 0..ATTEMPTS_MAX {
            let revision = self.authorised_revision()?;
            // It may have been given other roles meanwhile.
            self.permissions(name, &self.read(name)?)?;
            if self.try_change(name, revision, None).await? {
                return Ok(());
            }
        }
        Err(CONTENDED)
    }

    /// The current auth revision, if the client may still run its command.
    fn authorised_revision(&self) -> Result<u64> {
        let revision = self.table().auth_status().revision;
        self.session.login.check_again(self.command).map(|()| revision)
    }

    async fn account_after(&self, name: &str, stored: &Stored, rules: &[AclRule]) -> Result<AclAccount> {
        let permissions = self.permissions(name, stored)?.after(rules).map_err(refusal)?;
        let mut before = AclLogin { is_on: stored.is_on(), passwords: Vec::new() };
        for hash in stored.user.iter().flat_map(etcd_machine::User::passwords) {
            let digest = self.identify(hash, rules).await?;
            before.passwords.push(AclPassword::Stored { hash: hash.clone(), digest });
        }
        let (login, mut passwords) = (before.after(rules).map_err(refusal)?, Vec::new());
        for password in login.passwords {
            passwords.push(match password {
                AclPassword::Stored { hash, .. } => hash,
                AclPassword::New(digest) => self.hash(&digest).await?,
            });
        }
        let is_disabled = !login.is_on;
        sim_hooks::planted!(AclUserStaysOn => let is_disabled = false);
        Ok(AclAccount { is_disabled, passwords, grants: permissions.grants(self.keyspace()) })
    }

    /// The digest of the password that has this hash, if one of `rules` names it.
    async fn identify(&self, hash: &Secret, rules: &[AclRule]) -> Result<Option<String>> {
        for NamedPassword { digest, text } in rules.iter().filter_map(AclRule::password) {
            let (hash, input) = match (hash.0.strip_prefix(AclPassword::SHA256_PREFIX), text) {
                (Some(hash), _) => (hash, digest),
                (None, Some(text)) => (&hash.0[..], text),
                // `althing user passwd` hashes the password itself, which a digest cannot be compared with.
                (None, None) => continue,
            };
            if self.accounts().is_hash_of(hash, input.clone()).await.map_err(unavailable)? {
                return Ok(Some(digest.clone()));
            }
        }
        Ok(None)
    }

    /// Returns false if users or roles have changed since `revision`.
    async fn try_change(&self, name: &str, revision: u64, account: Option<AclAccount>) -> Result<bool> {
        let login = &self.session.login;
        // Only `root` may change users in the log. A user whose rules allow the command has been checked here.
        let caller = if login.grant == Grant::Everything { login.caller() } else { &Caller::Server };
        let change = AuthChange::Acl(AclChange { name: name.to_owned(), revision, account });
        match self.store()?.by(caller).propose(Command::Auth(change)).await {
            Ok(_) => Ok(true),
            Err(StoreError::Refused(KvError::Auth(AuthError::OldRevision))) => Ok(false),
            Err(error) => Err(Error::new(error)),
        }
    }
}

impl Stored {
    fn is(&self, account: &AclAccount) -> bool {
        self.grants == account.grants
            && self.user.as_ref().is_some_and(|user| {
                user.acl.is_some_and(|acl| acl.is_disabled == account.is_disabled)
                    && user.passwords().eq(&account.passwords)
                    && !user.roles.is_empty()
            })
    }
}
