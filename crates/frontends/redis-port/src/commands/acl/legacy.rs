//! `ACL SETUSER` and `ACL DELUSER` without `Feature::AclUsers`, as a series of the changes that every member knows.

use etcd_machine::{AuthChange, Command, Grant};
use redis_machine::{Error, Result};
use redis_store::{AclRule, AclUser};
use types::ColdSort;

use super::{Stored, Users, inexpressible, refusal, unavailable};

const UPGRADE: &str = "This limit ends with cluster version 4: run `althing upgrade finalize`";

impl Users<'_> {
    pub(super) fn legacy_user(&self, name: &str, stored: &Stored) -> Result<AclUser> {
        let has_password = stored.user.as_ref().is_some_and(|user| user.password.is_some());
        AclUser::of_grants(self.keyspace(), &stored.grants, has_password).ok_or_else(|| inexpressible(name))
    }

    /// The steps are in an order in which a failure leaves no right that neither the old nor the new rules give.
    pub(super) async fn legacy_set(&self, name: &str, rules: &[&str]) -> Result {
        let found = self.read(name)?;
        let mut user =
            if found.user.is_some() { self.legacy_user(name, &found)? } else { AclUser::default() };
        let Stored { user: stored, grants: old_grants } = found;
        user.change_exactly(rules).map_err(|why| match AclRule::parse_all(rules) {
            Ok(parsed) if !parsed.contains(&AclRule::NoPassword) => refusal(format_args!("{why}. {UPGRADE}")),
            _ => refusal(why),
        })?;
        let (mut changes, owned) = (Vec::new(), || name.to_owned());
        if self.table().role(name).map_err(unavailable)?.is_none() {
            changes.push(AuthChange::RoleAdd { name: owned() });
        }
        let new_grants = user.grants(self.keyspace());
        // Granting a range again replaces its kind.
        let is_same_range = |a: &Grant, b: &Grant| {
            (&a.scope, &a.permission.key, &a.permission.range_end)
                == (&b.scope, &b.permission.key, &b.permission.range_end)
        };
        let removed = old_grants
            .iter()
            .filter(|old| !new_grants.iter().any(|new| is_same_range(old, new)))
            .map(|grant| (grant, true));
        let added = new_grants.iter().filter(|grant| !old_grants.contains(grant)).map(|grant| (grant, false));
        let mut steps: Vec<_> = removed.chain(added).collect();
        steps.cold_sort_by_key(|(grant, revokes)| {
            matches!(grant.scope, etcd_machine::Scope::DeniedCommands(_)) == *revokes
        });
        changes.extend(steps.into_iter().map(|(grant, revokes)| AuthChange::Scoped {
            role: owned(),
            grant: grant.clone(),
            revokes,
        }));

        let password = match user.new_password() {
            Some(digest) => Some(self.hash(digest).await?),
            None => None,
        };
        // Only a new user can differ in whether it has a password.
        let replaced =
            stored.as_ref().filter(|stored| stored.password.is_some() != user.password().is_some());
        if replaced.is_some_and(|stored| stored.password.is_none() && !stored.tokens.is_empty()) {
            return Err(refusal(format_args!("a user with tokens cannot get a first password. {UPGRADE}")));
        }
        let is_replaced = replaced.is_some();
        changes.extend(is_replaced.then(|| AuthChange::UserDelete { name: owned() }));
        let stored = stored.filter(|_| !is_replaced);
        match (&stored, password) {
            (None, password) => changes.push(AuthChange::UserAdd { name: owned(), password }),
            (Some(_), Some(password)) => {
                changes.push(AuthChange::UserChangePassword { name: owned(), password })
            }
            (Some(_), None) => {}
        }
        if stored.is_none_or(|stored| stored.roles.is_empty()) {
            changes.push(AuthChange::UserGrantRole { user: owned(), role: owned() });
        }
        if !changes.is_empty() {
            self.propose(changes).await?;
            self.publish().await;
        }
        Ok(())
    }

    pub(super) async fn legacy_delete(&self, name: &str) -> Result {
        let mut changes = vec![AuthChange::UserDelete { name: name.to_owned() }];
        if self.table().role(name).map_err(unavailable)?.is_some() {
            changes.push(AuthChange::RoleDelete { name: name.to_owned() });
        }
        self.propose(changes).await
    }

    async fn propose(&self, changes: Vec<AuthChange>) -> Result {
        if !self.session.hub.host.has(node::Feature::Redis74) {
            return Err(Error::new("changing users with ACL needs `althing upgrade finalize` first"));
        }
        let store = self.store()?.by(self.session.login.caller());
        for change in changes {
            store.propose(Command::Auth(change)).await.map_err(Error::new)?;
        }
        Ok(())
    }
}
