//! Everything that one caller's roles allow, and the one evaluation of it for every scope.

use bytes::Bytes;

use super::scope::{Scope, host_covers};
use super::{Permission, PermissionKind};
use crate::KeyRange;
use crate::intervals::Intervals;

/// The built-in role that reads traces, routes, anomalies and diagnostics.
pub const MONITORING_ROLE: &str = "althing:monitoring";
/// The built-in role that takes backups.
pub const BACKUP_ROLE: &str = "althing:backup";
/// The built-in role with which a mirror reads everything, and takes the cluster's place in a switchover.
pub const MIRROR_ROLE: &str = "althing:mirror";
/// The built-in role whose grants apply to callers who have not logged in.
pub const ANONYMOUS_ROLE: &str = "althing:anonymous";
/// The roles that exist without being added. A stored role of the same name hides one, and so keeps its meaning.
pub const BUILT_IN_ROLES: [&str; 4] = [ANONYMOUS_ROLE, BACKUP_ROLE, MIRROR_ROLE, MONITORING_ROLE];

/// Reading or writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Reading, listing or watching.
    Read,
    /// Creating, changing, deleting or using.
    Write,
}

/// One permission of one role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The role that has it.
    pub role: String,
    /// `None` holds in every keyspace, and for the objects that have key-like names.
    pub scope: Option<Scope>,
    /// The access, and the range of names.
    pub permission: Permission,
}

/// The rules of a caller who is not `root`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Those of all its roles.
    pub rules: Vec<Rule>,
    /// Which of [`BUILT_IN_ROLES`] it has.
    pub built_in: Vec<String>,
}

types::wire_fields! {
    Rule { role, scope, permission }
    Policy { rules, built_in }
}

impl std::fmt::Display for Verb {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if *self == Verb::Read { "read" } else { "write" })
    }
}

impl Policy {
    /// Whether it has one of [`BUILT_IN_ROLES`].
    pub fn has_built_in(&self, role: &str) -> bool {
        self.built_in.iter().any(|own| own == role)
    }

    /// Whether the rules together cover a range of names, written as in [`crate::RangeRequest`].
    pub fn allows(&self, scope: &Scope, verb: Verb, key: &[u8], range_end: &[u8]) -> bool {
        if range_end.is_empty() {
            return self.rules.iter().any(|rule| rule.allows(scope, verb, key));
        }
        self.names(scope, verb)
            .cover(&KeyRange::new(&Bytes::copy_from_slice(key), &Bytes::copy_from_slice(range_end)))
    }

    /// Whether a permission without a scope allows one name.
    pub fn allows_unscoped(&self, scope: &Scope, verb: Verb, name: &[u8]) -> bool {
        self.rules.iter().any(|rule| rule.scope.is_none() && rule.allows(scope, verb, name))
    }

    /// Whether some name in `scope` is allowed.
    pub fn allows_some(&self, scope: &Scope, verb: Verb) -> bool {
        self.rules.iter().any(|rule| rule.range(scope, verb) != KeyRange::Empty)
    }

    /// The permissions that hold in a keyspace.
    pub fn permissions_in(&self, keyspace: &str) -> Vec<Permission> {
        let here = Scope::Keyspace(keyspace.to_owned());
        let rules = self.rules.iter().filter(|rule| rule.scope.as_ref().is_none_or(|scope| *scope == here));
        rules.map(|rule| rule.permission.clone()).collect()
    }

    /// The rules that deny a category of Redis commands in a keyspace. The category is the permission's key.
    pub fn denials_in(&self, keyspace: &str) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |rule| {
            matches!(&rule.scope, Some(Scope::DeniedCommands(only)) if only.as_deref().is_none_or(|only| only == keyspace))
        })
    }

    /// The rules of Redis' `ACL` in a keyspace, role by role and in order. Each one's text is the permission's key.
    pub fn acl_in(&self, keyspace: &str) -> impl Iterator<Item = &Rule> {
        self.rules
            .iter()
            .filter(move |rule| matches!(&rule.scope, Some(Scope::Acl(name)) if name == keyspace))
    }

    pub(crate) fn names(&self, scope: &Scope, verb: Verb) -> Intervals {
        let mut names = Intervals::default();
        self.rules.iter().for_each(|rule| names.add_range(&rule.range(scope, verb)));
        names
    }
}

impl Rule {
    /// Whether it allows one name.
    pub fn allows(&self, scope: &Scope, verb: Verb, name: &[u8]) -> bool {
        match self.range(scope, verb) {
            KeyRange::Point(pattern) if *scope == Scope::Hosts => host_covers(&pattern, name),
            // No range starts below "\0", which therefore stands for the empty name too.
            range => range.contains(if name.is_empty() { b"\0" } else { name }),
        }
    }

    /// The names in `scope` that it allows.
    pub fn range(&self, scope: &Scope, verb: Verb) -> KeyRange {
        let Permission { kind, key, range_end } = &self.permission;
        match (kind, verb, &self.scope) {
            (PermissionKind::Read, Verb::Write, _) | (PermissionKind::Write, Verb::Read, _) => {
                KeyRange::Empty
            }
            (.., Some(own)) if own == scope => KeyRange::new(key, range_end),
            (.., Some(_)) => KeyRange::Empty,
            (.., None) => unscoped(KeyRange::new(key, range_end), scope),
        }
    }
}

/// The names in `scope` that a permission without a scope covers. This is stored data's meaning, and never changes.
fn unscoped(keys: KeyRange, scope: &Scope) -> KeyRange {
    let all_by = |key: &str| {
        if keys.contains(key.as_bytes()) { KeyRange::From(Bytes::new()) } else { KeyRange::Empty }
    };
    match scope {
        Scope::Keyspace(_) => keys,
        Scope::Services => strip(&keys, b"registry/services/"),
        Scope::Nodes => strip(&keys, b"registry/nodes/"),
        Scope::ConsulKv => strip(&keys, b"registry/kv/"),
        Scope::Routes => strip(&keys, b"/althing/routes/"),
        Scope::Sessions => all_by("registry/sessions"),
        Scope::Gateway => all_by("/althing/gateway"),
        Scope::Traces => all_by("/althing/traces"),
        Scope::Hosts | Scope::Resources | Scope::Sagas | Scope::DeniedCommands(_) | Scope::Acl(_) => {
            KeyRange::Empty
        }
    }
}

/// What follows `prefix` in the keys that start with it.
fn strip(keys: &KeyRange, prefix: &[u8]) -> KeyRange {
    // `None` is above every key with the prefix.
    let rest = |bound: &Bytes| match bound.starts_with(prefix) {
        true => Some(bound.slice(prefix.len()..)),
        false => (bound[..] < *prefix).then(Bytes::new),
    };
    match keys {
        KeyRange::Point(key) if key.starts_with(prefix) => KeyRange::Point(key.slice(prefix.len()..)),
        KeyRange::From(from) => rest(from).map_or(KeyRange::Empty, KeyRange::From),
        KeyRange::Between(from, to) => match (rest(from), rest(to)) {
            (Some(from), None) => KeyRange::From(from),
            (Some(from), Some(to)) if from < to => KeyRange::Between(from, to),
            _ => KeyRange::Empty,
        },
        KeyRange::Point(_) | KeyRange::Empty => KeyRange::Empty,
    }
}
