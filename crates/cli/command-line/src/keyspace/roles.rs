//! Names the roles with rights in a keyspace. A grant that the last release has left behind holds in a later keyspace of that name.

use client::Client;
use client::proto::pb;
use etcd_machine::Scope;
use etcd_proto::althingpb;

use crate::failure::Failure;
use crate::output;

/// Warns with `lead` and the roles that have rights in `keyspace`, if there are any. The keyspace has already been created or deleted, so a
/// failure is only a warning too.
pub(super) async fn warn_of_grants(client: &Client, keyspace: &str, lead: &str) {
    match with_rights(&client.in_keyspace(keyspaces::DEFAULT), keyspace).await {
        Ok(roles) if roles.is_empty() => {}
        Ok(roles) => output::warning(format_args!("{lead}: {}", roles.join(", ").escape_debug())),
        Err(failure) => output::warning(format_args!(
            "cannot tell which roles have rights in keyspace {keyspace}: {}",
            failure.what()
        )),
    }
}

async fn with_rights(client: &Client, keyspace: &str) -> Result<Vec<String>, Failure> {
    let scopes = [Scope::Keyspace(keyspace.to_owned()), Scope::Acl(keyspace.to_owned())];
    let scopes = scopes.map(|scope| scope.to_string());
    let mut roles = Vec::new();
    for role in client.read(&pb::AuthRoleListRequest {}).await?.roles {
        let listed = client.read(&althingpb::ListGrantsRequest { role: role.clone() }).await?;
        if listed.grants.iter().any(|grant| scopes.contains(&grant.scope)) {
            roles.push(role);
        }
    }
    Ok(roles)
}
