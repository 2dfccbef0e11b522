//! Who may change what, at a member and at an agent.

use std::sync::Arc;

use etcd_machine::{Policy, Verb};
use registry_catalog::{Catalog, Check, Key};
use service_kit::{ApiError, Identity, denial, ops};

use crate::state::State;

/// A caller's rights. Any user may read the catalog and the sessions.
pub(crate) enum Rights {
    /// A caller of a member. Each check sees its current roles.
    Of(Box<Identity>),
    /// A local client of an agent, as a member judged its credentials. `None` is all that the agent's own user may do.
    AtAgent(Result<Option<Arc<Policy>>, ApiError>),
}

/// One key, or all keys with a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Key,
    Prefix,
}

/// What a port's login hands to handlers.
pub(crate) trait Caller: Send + 'static {
    /// `None` at an agent, which has no users.
    fn identity(self) -> Option<Identity>;
}

impl Caller for Identity {
    fn identity(self) -> Option<Identity> {
        Some(self)
    }
}

impl Caller for () {
    fn identity(self) -> Option<Identity> {
        None
    }
}

impl Rights {
    pub fn write_service(&self, name: &str) -> Result<(), ApiError> {
        self.require(&etcd_machine::Scope::Services, Verb::Write, &name.to_ascii_lowercase(), Scope::Key)
    }

    pub fn write_node(&self, name: &str) -> Result<(), ApiError> {
        self.require(&etcd_machine::Scope::Nodes, Verb::Write, name, Scope::Key)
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
        self.require(&etcd_machine::Scope::Services, Verb::Write, "", Scope::Prefix)?;
        self.require(&etcd_machine::Scope::Nodes, Verb::Write, "", Scope::Prefix)
    }

    pub fn write_sessions(&self) -> Result<(), ApiError> {
        self.require(&etcd_machine::Scope::Sessions, Verb::Write, "", Scope::Prefix)
    }

    /// Renewing or ending a session also needs the keys that it has locked, unless the permission to sessions has no scope.
    pub fn write_session(&self, state: &State, id: &str) -> Result<(), ApiError> {
        self.write_sessions()?;
        if self
            .policy()?
            .is_none_or(|policy| policy.allows_unscoped(&etcd_machine::Scope::Sessions, Verb::Write, b""))
        {
            return Ok(());
        }
        let is_allowed = state.keys_locked_by(id).all(|key| self.write_entries(key, Scope::Key).is_ok());
        is_allowed.then_some(()).ok_or_else(|| {
            ApiError::denied("Permission denied: the session has locked a key that you cannot write")
        })
    }

    pub fn read_entries(&self, key: &str, scope: Scope) -> Result<(), ApiError> {
        self.require(&etcd_machine::Scope::ConsulKv, Verb::Read, key, scope)
    }

    /// Waits for acknowledged changes of users and roles that this member may lack.
    pub async fn confirm(&self) {
        if let Rights::Of(identity) = self {
            identity.confirm().await;
        }
    }

    pub fn write_entries(&self, key: &str, scope: Scope) -> Result<(), ApiError> {
        self.require(&etcd_machine::Scope::ConsulKv, Verb::Write, key, scope)
    }

    /// `None` is everything.
    pub fn policy(&self) -> Result<Option<Arc<Policy>>, ApiError> {
        match self {
            Rights::Of(identity) => Ok(identity.policy()?),
            Rights::AtAgent(judged) => judged.clone(),
        }
    }

    fn require(
        &self,
        kind: &etcd_machine::Scope,
        verb: Verb,
        name: &str,
        scope: Scope,
    ) -> Result<(), ApiError> {
        let Some(policy) = self.policy()? else { return Ok(()) };
        let range = if scope == Scope::Prefix {
            ops::prefix_range(name.to_owned())
        } else {
            ops::key_range(name.to_owned())
        };
        policy
            .allows(kind, verb, &range.key, &range.range_end)
            .then_some(())
            .ok_or_else(|| denial(kind, verb, name.as_bytes()))
    }
}
