//! What the cluster's roles mean for a Redis keyspace.

use etcd_machine::{KeyRange, PermissionKind, Verb};
use redis_machine::{Access, Acl, CommandRights, Rights};
use service_kit::KeyspaceRights;

/// The rights of a user whose roles have these permissions.
pub fn rights_from(granted: &KeyspaceRights) -> Rights {
    let mut rights = Rights::default();
    let mut denied = granted.denied_commands.clone();
    if !granted.acl_rules.is_empty() {
        let acl = rights.acl.insert(Acl::default());
        granted.acl_rules.iter().for_each(|rule| acl.add_rule(rule));
    } else if granted.permissions.is_empty() {
        // Running or killing a script needs no key, but stops the keyspace's own users.
        denied.push("scripting".to_owned());
    }
    rights.commands = Some(CommandRights { denied, monitors: granted.monitors });
    for permission in &granted.permissions {
        let (start, end) = match KeyRange::new(&permission.key, &permission.range_end) {
            KeyRange::Point(key) => (key.clone(), Some([&key[..], b"\0"].concat().into())),
            KeyRange::Between(start, end) => (start, Some(end)),
            KeyRange::From(start) => (start, None),
            KeyRange::Empty => continue,
        };
        for (access, excluded) in
            [(Access::Read, PermissionKind::Write), (Access::Write, PermissionKind::Read)]
        {
            if permission.kind != excluded {
                rights.grant(access, redis_machine::KeyRange { start: start.clone(), end: end.clone() });
            }
        }
    }
    rights
}

/// Whether such a user may read or write `key`, by a range or by a pattern.
pub fn allows_key(granted: &KeyspaceRights, verb: Verb, key: &[u8]) -> bool {
    rights_from(granted).allows(if verb == Verb::Read { Access::Read } else { Access::Write }, key)
}

/// Whether a role can deny `rule`: a category, or `command:NAME`.
pub fn is_deniable(rule: &str) -> bool {
    let is_command = |name| redis_machine::table().specs().iter().any(|spec| spec.name == name);
    etcd_machine::COMMAND_CATEGORIES.contains(&rule)
        || rule.strip_prefix(etcd_machine::COMMAND_PREFIX).is_some_and(is_command)
}

/// The refusal that such a user gets for a command by its name and its keys, if any.
///
/// # Errors
/// There is no such command, or it has the wrong number of arguments.
pub fn refusal_of(granted: &KeyspaceRights, args: &[&[u8]]) -> Result<Option<String>, redis_machine::Error> {
    Ok(redis_machine::table()
        .resolve(args)?
        .authorise_client(&rights_from(granted), args)
        .err()
        .map(|error| error.0.into_owned()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn the_categories_that_a_role_can_deny_are_those_of_the_commands() {
        let known: BTreeSet<_> =
            redis_machine::table().specs().iter().flat_map(redis_machine::Spec::categories).collect();
        assert_eq!(known, etcd_machine::COMMAND_CATEGORIES.into());
    }
}
