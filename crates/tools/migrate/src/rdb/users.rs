//! Creates the cluster's user and role for a Redis ACL user.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use client::Client;
use client::proto::pb;
use etcd_proto::althingpb::{ChangeGrantRequest, Grant};
use etcd_proto::authpb::{Permission, permission::Type};
use kv::Scope;
use report::failure::Failure;

use super::acl::{AclUser, KeyAccess, Pattern};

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
    let keys = user
        .keys
        .iter()
        .map(|(pattern, access)| (Scope::Keyspace(keyspace.to_owned()), permission(pattern, *access)));
    let denials = user.denied_commands().into_iter().map(|rule| {
        let permission =
            Permission { perm_type: Type::Readwrite.into(), key: rule.into(), range_end: Bytes::new() };
        (Scope::DeniedCommands(Some(keyspace.to_owned())), permission)
    });
    for (scope, permission) in Vec::from_iter(keys.chain(denials)) {
        let grant = Some(Grant { scope: scope.to_string(), permission: Some(permission) });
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

fn permission(pattern: &Pattern, access: KeyAccess) -> Permission {
    let kind = match (access.reads, access.writes) {
        (true, true) => Type::Readwrite,
        (true, false) => Type::Read,
        (false, _) => Type::Write,
    };
    let (key, range_end) = match pattern.text.as_bytes() {
        [] => (vec![0], vec![0]),
        // UTF-8 has no byte 0xff.
        key @ [start @ .., last] if pattern.is_prefix => (key.to_vec(), [start, &[last + 1]].concat()),
        key => (key.to_vec(), Vec::new()),
    };
    Permission { perm_type: kind.into(), key: key.into(), range_end: range_end.into() }
}
