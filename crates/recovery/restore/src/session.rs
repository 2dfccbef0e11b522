//! One restore of a whole cluster: its record of progress, and the login under which it runs.
//!
//! If the backup has authentication on, it is turned on before any data is written. Only `root` can log in until the end, and the restore
//! itself runs as a temporary user with a random password.
//!
//! Progress is recorded as the permissions of a role, because a key would change the revisions that are being restored.

use backup_files::format::Auth;
use client::{Client, refused};
use etcd_machine::{AuthTable, ROOT};
use etcd_proto::authpb::{Permission, Role, User};
use etcd_proto::etcdserverpb as pb;
use futures_util::future::LocalBoxFuture;
use recovery_core::restore::cluster::Found;
use report::failure::Failure;
use tonic::Status;
use types::ColdSort;

use crate::remote::{Remote, unless_exists};
use crate::users::Users;

const ROLE: &str = AuthTable::RESTORE_ROLE;
/// Starts the name of a restore's temporary user.
pub const USER_PREFIX: &str = "althing-restore-";

/// The record of progress and the temporary login of one restore or import.
pub struct Session {
    /// What the restore must use.
    pub client: Client,
    /// What the cluster was like when this attempt began.
    pub found: Found,
    user: String,
}

impl Session {
    /// Reads what an earlier attempt has recorded. It changes nothing.
    pub fn find(client: &Client) -> LocalBoxFuture<'_, Result<Session, Failure>> {
        Box::pin(async move {
            let roles = client.read(&pb::AuthRoleListRequest {}).await?;
            let status = client.read(&pb::AuthStatusRequest {}).await?;
            let records = if roles.roles.iter().any(|role| role == ROLE) {
                client.read(&pb::AuthRoleGetRequest { role: ROLE.to_owned() }).await?.perm
            } else {
                Vec::new()
            };
            let user = format!("{USER_PREFIX}{:08x}", rand::random::<u32>());
            let records = records.iter().map(|it| String::from_utf8_lossy(&it.key).into_owned()).collect();
            Ok(Session { client: client.clone(), found: Found { records, is_locked: status.enabled }, user })
        })
    }

    /// Stores a step of progress.
    pub(crate) async fn record(&self, record: &str) -> Result<(), Failure> {
        let key_permission = vec![Permission { key: record.to_owned().into(), ..Permission::default() }];
        Users::of(&self.client)
            .add_role(&Role { name: ROLE.into(), key_permission })
            .await
            .map_err(|status| refused(&status))
    }

    /// Turns authentication on if the backup has it on.
    pub fn lock<'a>(&'a mut self, auth: &'a Auth) -> LocalBoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            if !auth.is_enabled && !self.found.is_locked {
                return Ok(());
            }
            let password = format!("{:032x}", rand::random::<u128>());
            self.add_administrators(auth, &password).await.map_err(|status| refused(&status))?;
            Users::of(&self.client).enable().await?;
            self.client.disconnect();
            let own = self.client.as_user(&self.user, &password);
            // Members that cannot sign tokens take only the operator's own certificate.
            if let Err(failure) = own.channel().await {
                return Session::find(&self.client).await.map(drop).map_err(|_| failure);
            }
            self.client = own;
            Ok(())
        })
    }

    /// Lets the backup's users in, and removes all traces of the restore.
    pub fn finish<'a>(&'a self, auth: &'a Auth) -> LocalBoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            Users::of(&self.client).restore(auth).await?;
            if !auth.is_enabled && self.found.is_locked && auth.users.iter().any(|user| user.name == ROOT) {
                // Authentication stays on, and the backup's `root` has never needed its role.
                let grant = pb::AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
                Remote::new(self.client.clone()).call(&grant).await.map_err(|status| refused(&status))?;
            }
            self.clean_up().await.map_err(|status| refused(&status))
        })
    }

    async fn add_administrators(&self, auth: &Auth, password: &str) -> Result<(), Status> {
        let remote = Remote::new(self.client.clone());
        if let Some(root) = auth.users.iter().find(|user| user.name == ROOT) {
            Users::of(&self.client).add_user(&User { roles: vec![ROOT.to_owned()], ..root.clone() }).await?;
        }
        let add = pb::AuthUserAddRequest {
            name: self.user.clone(),
            password: password.to_owned(),
            ..Default::default()
        };
        unless_exists(remote.call(&add).await)?;
        let grant = pb::AuthUserGrantRoleRequest { user: self.user.clone(), role: ROOT.to_owned() };
        remote.call(&grant).await.map(drop)
    }

    async fn clean_up(&self) -> Result<(), Status> {
        let remote = Remote::new(self.client.clone());
        let role = pb::AuthRoleDeleteRequest { role: ROLE.to_owned() };
        unless_gone(remote.call(&role).await)?;
        let mut users = remote.call(&pb::AuthUserListRequest {}).await?.users;
        users.retain(|name| name.starts_with(USER_PREFIX) && name.len() == self.user.len());
        users.cold_sort_by_key(|name| *name == self.user);
        for name in users {
            let user = pb::AuthUserDeleteRequest { name };
            unless_gone(remote.call(&user).await)?;
        }
        Ok(())
    }
}

fn unless_gone<T>(result: Result<T, Status>) -> Result<(), Status> {
    match result {
        Err(status) if !status.message().contains("not found") => Err(status),
        _ => Ok(()),
    }
}
