//! Limits on what must fit one frame between members (64 MiB): a log entry, the membership, and any one row of a checkpoint.
//!
//! They are checked before a command is proposed, not when it is applied: members of an earlier version would execute what these
//! refuse. Limits that the state machine enforces itself are in `etcd_machine::validate`.

use etcd_machine::{AuthChange, Grant, Permission, Reader, Scope};
use tonic::Status;

use crate::errors;

/// The largest write, whatever `--max-request-bytes` says. The rest of a frame is for the commands or rows beside it.
pub const REQUEST_BYTES_MAX: usize = 60 << 20;

/// Members of a cluster, started or not. Each takes threads and connections at every other.
pub(crate) const MEMBERS_MAX: usize = 64;

/// Peer URLs of one member, and the bytes of each.
const PEER_URLS_MAX: usize = 64;
const PEER_URL_BYTES_MAX: usize = 1024;

/// All permissions of a role, or all role names of a user: each list is one row of the state.
const GRANTS_BYTES_MAX: usize = 8 << 20;

/// What the encoding adds to each entry of such a list, at most.
const GRANT_OVERHEAD_BYTES: usize = 9;

pub(crate) fn check_peer_urls(urls: &[String]) -> Result<(), Status> {
    let are_bounded =
        (1..=PEER_URLS_MAX).contains(&urls.len()) && urls.iter().all(|url| url.len() <= PEER_URL_BYTES_MAX);
    if are_bounded && node::check_peer_urls(urls).is_ok() {
        Ok(())
    } else {
        Err(errors::MEMBER_BAD_URLS.into())
    }
}

/// Refuses a grant that would make its role or user too large. Whatever else is wrong with it is found when it is applied.
pub(crate) fn check_grant(reader: &Reader, change: &AuthChange) -> Result<(), Status> {
    let bytes: usize = match change {
        AuthChange::RoleGrantPermission { role, permission: new } => {
            let held = reader.role(role).ok().flatten().unwrap_or_default();
            let stays = |old: &&Permission| (&old.key, &old.range_end) != (&new.key, &new.range_end);
            let after = held.iter().filter(stays).chain([new]);
            after.map(|it| it.key.len() + it.range_end.len() + GRANT_OVERHEAD_BYTES).sum()
        }
        AuthChange::UserGrantRole { user, role: new } => {
            let held = reader.user(user).ok().flatten().map(|user| user.roles).unwrap_or_default();
            let after = held.iter().filter(|old| *old != new).chain([new]);
            after.map(|role| role.len() + GRANT_OVERHEAD_BYTES).sum()
        }
        AuthChange::Scoped { role, grant: Grant { scope, permission: new }, revokes: false } => {
            let rules = reader.role_policy(role).unwrap_or_default().rules;
            let held = rules.iter().filter_map(|rule| Some((rule.scope.as_ref()?, &rule.permission)));
            let stays = |(own, old): &(&Scope, &Permission)| {
                (*own, &old.key, &old.range_end) != (scope, &new.key, &new.range_end)
            };
            let size = |(scope, it): (&Scope, &Permission)| {
                scope.to_string().len() + it.key.len() + it.range_end.len() + 2 * GRANT_OVERHEAD_BYTES
            };
            held.filter(stays).chain([(scope, new)]).map(size).sum()
        }
        _ => 0,
    };
    if bytes > GRANTS_BYTES_MAX { Err(errors::TOO_MANY_GRANTS.into()) } else { Ok(()) }
}
