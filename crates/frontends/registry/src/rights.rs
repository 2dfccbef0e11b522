//! Who may change what. The registry's objects have key-like names, so that `althing role grant-permission` covers them.

use kv::Need;
use service_catalog::{Catalog, Check, Key};
use service_kit::{ApiError, Identity, ops};

const SERVICES: &str = "registry/services/";
const NODES: &str = "registry/nodes/";
const ENTRIES: &str = "registry/kv/";
const SESSIONS: &str = "registry/sessions";

/// A caller's rights. Any user may read the catalog and the sessions.
pub(crate) enum Rights {
    /// A user of a member, or anybody while authentication is off.
    Of(Identity),
    /// A local client of an agent. The member checks the agent's own rights.
    Delegated,
}

/// One key, or all keys with a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Key,
    Prefix,
}

/// What a port's login hands to handlers.
pub(crate) trait Caller: Send + 'static {
    fn rights(self) -> Rights;
}

impl Caller for Identity {
    fn rights(self) -> Rights {
        Rights::Of(self)
    }
}

impl Caller for () {
    fn rights(self) -> Rights {
        Rights::Delegated
    }
}

impl Rights {
    pub fn write_service(&self, name: &str) -> Result<(), ApiError> {
        self.require(&format!("{SERVICES}{}", name.to_ascii_lowercase()), Scope::Key, true)
    }

    pub fn write_node(&self, name: &str) -> Result<(), ApiError> {
        self.require(&format!("{NODES}{name}"), Scope::Key, true)
    }

    /// The right to the service of the instance that is registered under `key`, if there is one.
    pub fn write_instance(&self, catalog: &Catalog, key: &Key) -> Result<(), ApiError> {
        catalog.instance(key).map_or(Ok(()), |instance| self.write_service(&instance.service))
    }

    /// The right to the check's service, or to its node.
    pub fn write_check(&self, catalog: &Catalog, check: &Check) -> Result<(), ApiError> {
        if check.instance.is_empty() {
            self.write_node(&check.node)
        } else {
            self.write_instance(catalog, &Key::new(&check.node, &check.instance))
        }
    }

    pub fn write_catalog(&self) -> Result<(), ApiError> {
        self.require(SERVICES, Scope::Prefix, true)?;
        self.require(NODES, Scope::Prefix, true)
    }

    pub fn write_sessions(&self) -> Result<(), ApiError> {
        self.require(SESSIONS, Scope::Key, true)
    }

    pub fn read_entries(&self, key: &str, scope: Scope) -> Result<(), ApiError> {
        self.require(&format!("{ENTRIES}{key}"), scope, false)
    }

    pub fn write_entries(&self, key: &str, scope: Scope) -> Result<(), ApiError> {
        self.require(&format!("{ENTRIES}{key}"), scope, true)
    }

    fn require(&self, name: &str, scope: Scope, writes: bool) -> Result<(), ApiError> {
        let Rights::Of(identity) = self else { return Ok(()) };
        let key = name.as_bytes();
        let end = if scope == Scope::Prefix { ops::prefix_end(key) } else { Default::default() };
        let (need, verb) =
            if writes { (Need::Write(key, &end), "write") } else { (Need::Read(key, &end), "read") };
        identity.require(&[need]).map_err(|error| match error.status {
            http::StatusCode::FORBIDDEN => {
                ApiError::denied(format_args!("Permission denied: cannot {verb} {name:?}"))
            }
            _ => error,
        })
    }
}
