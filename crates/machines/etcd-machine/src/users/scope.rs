//! What a grant is about: a keyspace, or a kind of object.

use std::fmt;
use std::str::FromStr;

use types::{Reader, Wire, WireError};

use super::{Permission, PermissionKind};
use crate::{KEY_LEN_MAX, KeyRange, NAME_LEN_MAX};

/// The keyspace that holds the users. A copy of them in another store gives that store this name.
pub(crate) const OWN_KEYSPACE: &str = "default";

/// Before the name of a single Redis command that a role denies.
pub const COMMAND_PREFIX: &str = "command:";

/// The categories of Redis commands that a role can deny.
pub const COMMAND_CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// The set of names that a [`Grant`]'s range is taken from.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scope {
    /// The keys, channels or paths of one keyspace.
    Keyspace(String),
    /// The registry's services, by their names in lower case.
    Services,
    /// The registry's nodes.
    Nodes,
    /// The keys of Consul's KV API.
    ConsulKv,
    /// Consul's sessions, as a whole.
    Sessions,
    /// The gateway's routes, by name.
    Routes,
    /// The hosts that routes may answer for.
    Hosts,
    /// The calls of a stand-alone gateway, as a whole.
    Gateway,
    /// The databases and services of transactions.
    Resources,
    /// dtm's transactions by gid, and its topics.
    Sagas,
    /// Traces, by service.
    Traces,
    /// Categories of Redis commands that are refused, in one keyspace or in all.
    DeniedCommands(Option<String>),
    /// The rules of Redis' `ACL` in one keyspace that are no range of keys. Each grant's key is one rule, and their order matters.
    /// Only an [`AclChange`](super::AclChange) writes them.
    Acl(String),
}

/// A permission that holds in one scope only.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Grant {
    /// Where it holds.
    pub scope: Scope,
    /// The access, and the range of names.
    pub permission: Permission,
}

/// Why a scope or a grant is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    /// No scope has this name.
    #[error("unknown scope: name a keyspace, or one of {}", KINDS.map(|(_, name)| name).join(", "))]
    UnknownScope,
    /// The range is empty, or a bound is too long.
    #[error("the range is empty, or a bound is longer than {KEY_LEN_MAX} bytes")]
    Range,
    /// A range would suggest a limit that does not exist.
    #[error("this access cannot be limited by name: grant it for '' --prefix")]
    NotByName,
    /// An access level would suggest a limit that does not exist.
    #[error("this scope has no read-only or write-only access: grant readwrite")]
    NotByAccess,
    /// Services' names are compared in lower case.
    #[error("write the names of services in lower case")]
    UpperCase,
    /// Hosts are matched by their endings, not by ranges.
    #[error("name one host in lower case, such as app.example.com, *.example.com or *")]
    Host,
    /// Redis has no such category.
    #[error("unknown category of commands: use one of {}", COMMAND_CATEGORIES.join(", "))]
    Category,
    /// Only a Redis port can check such a rule.
    #[error("change the rules of a Redis user with ACL SETUSER")]
    Acl,
}

const KINDS: [(Scope, &str); 10] = [
    (Scope::Services, "services"),
    (Scope::Nodes, "nodes"),
    (Scope::ConsulKv, "consul-kv"),
    (Scope::Sessions, "sessions"),
    (Scope::Routes, "routes"),
    (Scope::Hosts, "hosts"),
    (Scope::Gateway, "gateway"),
    (Scope::Resources, "resources"),
    (Scope::Sagas, "sagas"),
    (Scope::Traces, "traces"),
];

impl Scope {
    /// The keyspace that it names.
    pub fn keyspace(&self) -> Option<&str> {
        match self {
            Scope::Keyspace(name) | Scope::DeniedCommands(Some(name)) | Scope::Acl(name) => Some(name),
            _ => None,
        }
    }
}

impl Permission {
    /// `kind` of access to every name.
    pub fn to_all(kind: PermissionKind) -> Permission {
        Permission { kind, key: "\0".into(), range_end: "\0".into() }
    }
}

impl Grant {
    /// Checks that it means what it says.
    ///
    /// # Errors
    /// [`GrantError`].
    pub fn validate(&self) -> Result<(), GrantError> {
        let Permission { kind, key, range_end } = &self.permission;
        if key.is_empty()
            || key.len().max(range_end.len()) > KEY_LEN_MAX
            || KeyRange::new(key, range_end) == KeyRange::Empty
        {
            return Err(GrantError::Range);
        }
        let is_limited = self.permission != Permission::to_all(*kind);
        let is_category = || {
            COMMAND_CATEGORIES.iter().any(|name| key == name) || key.starts_with(COMMAND_PREFIX.as_bytes())
        };
        Err(match self.scope {
            Scope::Acl(_) => GrantError::Acl,
            Scope::Sessions | Scope::Gateway if is_limited => GrantError::NotByName,
            // The catalog is read as a whole.
            Scope::Services | Scope::Nodes if is_limited && *kind == PermissionKind::Read => {
                GrantError::NotByName
            }
            Scope::Sessions
            | Scope::Gateway
            | Scope::Sagas
            | Scope::Hosts
            | Scope::Resources
            | Scope::DeniedCommands(_)
                if *kind != PermissionKind::ReadWrite =>
            {
                GrantError::NotByAccess
            }
            Scope::Services if key.iter().any(u8::is_ascii_uppercase) => GrantError::UpperCase,
            Scope::Hosts if !range_end.is_empty() || !is_host_pattern(key) => GrantError::Host,
            Scope::DeniedCommands(_) if !range_end.is_empty() || !is_category() => GrantError::Category,
            _ => return Ok(()),
        })
    }
}

/// Whether `pattern` matches every host that `host` does. Each is a host, `*.` and a domain, or `*`.
pub fn host_covers(pattern: &[u8], host: &[u8]) -> bool {
    pattern.strip_prefix(b"*").map_or(pattern == host, |ending| host.ends_with(ending))
}

fn is_host_pattern(pattern: &[u8]) -> bool {
    let name = pattern.strip_prefix(b"*.").unwrap_or(pattern);
    let is_allowed = |byte: &u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_');
    let address = || {
        str::from_utf8(pattern.strip_prefix(b"[")?.strip_suffix(b"]")?)
            .ok()?
            .parse::<std::net::Ipv6Addr>()
            .ok()
    };
    pattern == b"*" || address().is_some() || (!name.is_empty() && name.iter().all(is_allowed))
}

/// This text is also the stored form.
impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scope::Keyspace(name) => write!(f, "keyspace:{name}"),
            Scope::DeniedCommands(Some(name)) => write!(f, "denied-commands:{name}"),
            Scope::Acl(name) => write!(f, "acl:{name}"),
            Scope::DeniedCommands(None) => f.write_str("denied-commands"),
            kind => {
                f.write_str(KINDS.iter().find(|(scope, _)| scope == kind).expect("every kind is listed").1)
            }
        }
    }
}

impl FromStr for Scope {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Scope, GrantError> {
        match text.split_once(':').filter(|(_, name)| (1..=NAME_LEN_MAX).contains(&name.len())) {
            Some(("keyspace", name)) => Ok(Scope::Keyspace(name.to_owned())),
            Some(("denied-commands", name)) => Ok(Scope::DeniedCommands(Some(name.to_owned()))),
            Some(("acl", name)) => Ok(Scope::Acl(name.to_owned())),
            _ if text == "denied-commands" => Ok(Scope::DeniedCommands(None)),
            _ => KINDS
                .into_iter()
                .find_map(|(scope, name)| (name == text).then_some(scope))
                .ok_or(GrantError::UnknownScope),
        }
    }
}

impl Wire for Scope {
    fn encode(&self, out: &mut Vec<u8>) {
        self.to_string().encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Scope, WireError> {
        String::decode(input)?.parse().map_err(|_| WireError::Range { what: "scope" })
    }
}

types::wire_fields! {
    Grant { scope, permission }
}
