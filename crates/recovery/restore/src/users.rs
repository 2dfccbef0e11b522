//! Restores users and roles. Every step may be repeated.

use api_types::backup::manifest::RESTORE_USERS_PATH;
use api_types::upgrade::{self, UpgradeStatus};
use backup_files::format::Auth;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use client::Client;
use client::api::ApiFailure;
use etcd_machine::{AuthTable, Scope};
use etcd_proto::althingpb::{ChangeGrantRequest, Grant};
use etcd_proto::authpb::{Permission, Role, User, UserAddOptions};
use etcd_proto::etcdserverpb as pb;
use futures_util::future::LocalBoxFuture;
use http::StatusCode;
use report::failure::Failure;
use report::output;
use state_machine::Version;
use tonic::Status;

use crate::remote::{Remote, failure, unless_exists};

/// The users of the cluster that is restored into.
pub struct Users {
    client: Client,
    remote: Remote,
}

impl Users {
    /// Those of the client's cluster.
    pub fn of(client: &Client) -> Users {
        Users { client: client.clone(), remote: Remote::new(client.clone()) }
    }

    /// Adds all users and roles. It does not turn authentication on.
    pub fn restore<'a>(&'a self, auth: &'a Auth) -> LocalBoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            if let Some(stored) = &auth.stored {
                if self.load(stored).await? {
                    return Ok(());
                }
                if !AuthTable::backup_fits_etcd(stored.clone()) && self.can_be_finalized().await? {
                    return Err(Failure::new(
                    "the backup has tokens or permissions that this cluster cannot store until its upgrade is finalized",
                )
                .next("run `althing upgrade finalize`, and restore again"));
                }
                output::warning(
                    "the cluster runs PBFT or is etcd, so only such users and grants as etcd has are restored",
                );
            }
            for role in &auth.roles {
                self.add_role(role).await.map_err(|status| failure(&named("role", &role.name), &status))?;
            }
            for user in &auth.users {
                self.add_user(user).await.map_err(|status| failure(&named("user", &user.name), &status))?;
            }
            Ok(())
        })
    }

    /// Adds roles whose permissions hold in one keyspace, and users.
    pub fn restore_in<'a>(
        &'a self,
        keyspace: &'a str,
        auth: &'a Auth,
    ) -> LocalBoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            for role in &auth.roles {
                let added = self.add_role_in(Some(keyspace), role).await;
                added.map_err(|status| failure(&named("role", &role.name), &status))?;
            }
            for user in &auth.users {
                self.add_user(user).await.map_err(|status| failure(&named("user", &user.name), &status))?;
            }
            Ok(())
        })
    }

    /// The permissions that a role has once it is added.
    pub fn valid_permissions(role: &Role) -> Vec<Permission> {
        role.key_permission.iter().cloned().filter_map(normalized).collect()
    }

    /// Turns authentication on.
    pub fn enable(&self) -> LocalBoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            match self.remote.call(&pb::AuthEnableRequest {}).await {
                // That refusal follows an attempt whose answer was lost.
                Err(status) if !status.message().contains("user name is empty") => {
                    Err(failure("the authentication setting", &status))
                }
                _ => Ok(()),
            }
        })
    }

    /// `false` if the cluster cannot store more than etcd does.
    async fn load(&self, stored: &Bytes) -> Result<bool, Failure> {
        match self.client.api_post_idempotent(RESTORE_USERS_PATH, stored.clone()).await {
            Err(ApiFailure::Refused {
                status: StatusCode::NOT_FOUND | StatusCode::PRECONDITION_FAILED,
                ..
            }) => Ok(false),
            answer => Ok(answer.map(|_| true)?),
        }
    }

    /// `false` under PBFT, and for etcd: neither can ever store more than etcd.
    async fn can_be_finalized(&self) -> Result<bool, Failure> {
        match self.client.api_get::<UpgradeStatus>(upgrade::PATH).await {
            Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(false),
            answer => Ok(answer?.supported > Version::BASE.0),
        }
    }

    pub(crate) async fn add_role(&self, role: &Role) -> Result<(), Status> {
        self.add_role_in(None, role).await
    }

    /// Without a keyspace it uses only etcd's API.
    async fn add_role_in(&self, keyspace: Option<&str>, role: &Role) -> Result<(), Status> {
        let name = text(&role.name);
        let request = pb::AuthRoleAddRequest { name: name.clone() };
        unless_exists(self.remote.call(&request).await)?;
        for permission in &role.key_permission {
            let Some(perm) = normalized(permission.clone()) else {
                eprintln!(
                    "warning: left out a permission of {} that covers no key",
                    named("role", &role.name)
                );
                continue;
            };
            if let Some(keyspace) = keyspace {
                let grant =
                    Grant { scope: Scope::Keyspace(keyspace.to_owned()).to_string(), permission: Some(perm) };
                self.remote
                    .call(&ChangeGrantRequest { role: name.clone(), grant: Some(grant), revoke: false })
                    .await?;
            } else {
                let request = pb::AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(perm) };
                self.remote.call(&request).await?;
            }
        }
        Ok(())
    }

    /// Adds one user, with its roles.
    pub fn add_user<'a>(&'a self, user: &'a User) -> LocalBoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            let request = user_request(user);
            unless_exists(self.remote.call(&request).await)?;
            for role in &user.roles {
                let request = pb::AuthUserGrantRoleRequest { user: text(&user.name), role: role.clone() };
                self.remote.call(&request).await?;
            }
            Ok(())
        })
    }
}

/// A user without a hash cannot log in to etcd, whatever its options say. It must not get the empty password here.
fn user_request(user: &User) -> pb::AuthUserAddRequest {
    let no_password = user.password.is_empty() || user.options.is_some_and(|options| options.no_password);
    pb::AuthUserAddRequest {
        name: text(&user.name),
        options: Some(UserAddOptions { no_password }),
        hashed_password: BASE64_STANDARD.encode(&user.password),
        ..Default::default()
    }
}

/// Older versions of etcd stored ranges that begin at the empty key or are empty. Both are refused today.
fn normalized(mut permission: Permission) -> Option<Permission> {
    if permission.key.is_empty() && !permission.range_end.is_empty() {
        permission.key = "\0".into();
    }
    let covers_keys = match &permission.range_end[..] {
        [] | [0] => !permission.key.is_empty(),
        end => *end > permission.key[..],
    };
    covers_keys.then_some(permission)
}

fn named(kind: &str, name: &[u8]) -> String {
    format!("{kind} {:?}", text(name))
}

/// Names are checked to be UTF-8 when the snapshot is read.
fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_without_a_hash_gets_no_password() {
        let no_password = |password: &'static str| {
            user_request(&User { password: password.into(), ..User::default() }).options.unwrap().no_password
        };
        assert_eq!((no_password(""), no_password("$2a$10$hash")), (true, false));
    }

    #[test]
    fn permissions_of_old_versions_keep_their_meaning() {
        let range = |key: &'static str, end: &'static str| Permission {
            key: key.into(),
            range_end: end.into(),
            ..Permission::default()
        };
        for (key, end) in [("a", ""), ("a", "b"), ("a", "\0")] {
            assert_eq!(normalized(range(key, end)), Some(range(key, end)));
        }
        assert_eq!(normalized(range("", "\0")), Some(range("\0", "\0")));
        for (key, end) in [("", ""), ("b", "a"), ("a", "a")] {
            assert_eq!(normalized(range(key, end)), None);
        }
    }
}
