//! Creates the cluster's user and role for a Redis ACL user.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use client::Client;
use client::proto::pb;
use etcd_machine::PermissionKind;
use etcd_proto::althingpb::{ChangeGrantRequest, Grant};
use etcd_proto::authpb::{Permission, permission::Type};
use redis_store::AclUser;
use report::failure::Failure;

/// The members' default.
const BCRYPT_COST: u32 = 10;

/// Fails if a user or a role has one of these names.
pub(super) async fn check_unused(client: &Client, names: &[String]) -> Result<(), Failure> {
    let users = client.read(&pb::AuthUserListRequest {}).await?.users;
    let roles = client.read(&pb::AuthRoleListRequest {}).await?.roles;
    let used: Vec<_> =
        names.iter().filter(|name| users.contains(name) || roles.contains(name)).cloned().collect();
    if used.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format_args!(
        "these users or roles exist already: {}; remove them with `althing user delete` and `althing role delete`",
        used.join(", ")
    )))
}

/// Both are called `name`. The user gets the role last, so a failure never leaves it with too many rights.
pub(super) async fn create(
    client: &Client,
    keyspace: &str,
    name: &str,
    user: &AclUser,
) -> Result<(), Failure> {
    let Some(digest) = user.password() else { return Ok(()) };
    let request = pb::AuthRoleAddRequest { name: name.to_owned() };
    client.write(&request).await?;
    for etcd_machine::Grant { scope, permission } in user.grants(keyspace) {
        let grant = Some(Grant { scope: scope.to_string(), permission: Some(to_proto(permission)) });
        let request = ChangeGrantRequest { role: name.to_owned(), grant, revoke: false };
        client.write(&request).await?;
    }
    let hash = bcrypt::hash(digest, BCRYPT_COST).map_err(Failure::new)?;
    let hashed_password = BASE64_STANDARD.encode(format!("sha256:{hash}"));
    let request = pb::AuthUserAddRequest { name: name.to_owned(), hashed_password, ..Default::default() };
    client.write(&request).await?;
    let request = pb::AuthUserGrantRoleRequest { user: name.to_owned(), role: name.to_owned() };
    client.write(&request).await.map(drop)
}

fn to_proto(etcd_machine::Permission { kind, key, range_end }: etcd_machine::Permission) -> Permission {
    let kind = match kind {
        PermissionKind::ReadWrite => Type::Readwrite,
        PermissionKind::Read => Type::Read,
        PermissionKind::Write => Type::Write,
    };
    Permission { perm_type: kind.into(), key, range_end }
}
