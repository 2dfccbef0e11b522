//! What a user may do, gathered from their roles.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use storage::EngineError;
use types::sync::lock;

use super::rows::{grants, role, user};
use crate::intervals::Intervals;
use crate::store::Store;
use crate::users::{
    ANONYMOUS_ROLE, AuthStatus, BUILT_IN_ROLES, Grant, MONITORING_ROLE, OWN_KEYSPACE, Permission,
    PermissionKind, Policy, ROOT, Rule, Scope, User, Verb,
};

/// A role of this name opens dtm's API without a grant.
const SAGAS_ROLE: &str = "dtm";

/// Everything that a user may do.
#[derive(Debug, Default)]
pub(crate) struct Rights {
    pub(crate) is_root: bool,
    pub(crate) user: User,
    pub(crate) policy: Arc<Policy>,
    /// The keys of this store.
    pub(crate) read: Intervals,
    pub(crate) write: Intervals,
}

/// The rights of those who asked of late. They follow from users and roles alone, so they hold until these change.
#[derive(Debug, Default)]
pub(crate) struct RightsCache {
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    revision: u64,
    anonymous: Option<Arc<Rights>>,
    rights: BTreeMap<Arc<str>, Option<Arc<Rights>>>,
}

impl RightsCache {
    /// The rights of a user, or `None` if there is no such user.
    pub(crate) fn of(
        &self,
        store: &Store,
        status: AuthStatus,
        name: &Arc<str>,
    ) -> Result<Option<Arc<Rights>>, EngineError> {
        let mut known = self.at(status);
        if let Some(rights) = known.rights.get(name) {
            return Ok(rights.clone());
        }
        let rights = gather(store, name)?.map(Arc::new);
        known.rights.insert(name.clone(), rights.clone());
        Ok(rights)
    }

    /// The rights of callers who have not logged in.
    pub(crate) fn anonymous(&self, store: &Store, status: AuthStatus) -> Result<Arc<Rights>, EngineError> {
        let mut known = self.at(status);
        if let Some(rights) = &known.anonymous {
            return Ok(rights.clone());
        }
        let mut policy = role_policy(store, ANONYMOUS_ROLE)?;
        // A stored role may have this name by chance.
        policy.rules.retain(|rule| rule.scope.is_some());
        Ok(known.anonymous.insert(Arc::new(Rights::new(User::default(), policy))).clone())
    }

    /// The users were replaced by another cluster's, whose revision may be the same.
    pub(crate) fn clear(&self) {
        *lock(&self.known) = Known::default();
    }

    fn at(&self, status: AuthStatus) -> MutexGuard<'_, Known> {
        let mut known = lock(&self.known);
        if known.revision != status.revision {
            *known = Known { revision: status.revision, ..Known::default() };
        }
        known
    }
}

fn gather(store: &Store, name: &str) -> Result<Option<Rights>, EngineError> {
    let Some(user) = user(store, name)? else { return Ok(None) };
    let mut policy = Policy::default();
    for role in &user.roles {
        let Policy { rules, built_in } = role_policy(store, role)?;
        policy.rules.extend(rules);
        policy.built_in.extend(built_in);
    }
    Ok(Some(Rights::new(user, policy)))
}

/// What one role allows.
pub(crate) fn role_policy(store: &Store, name: &str) -> Result<Policy, EngineError> {
    let stored = role(store, name)?;
    let is_built_in = stored.is_none() && BUILT_IN_ROLES.contains(&name);
    let rule = |scope, permission| Rule { role: name.to_owned(), scope, permission };
    let mut rules: Vec<Rule> =
        stored.into_iter().flatten().map(|permission| rule(None, permission)).collect();
    rules.extend(
        grants(store, name)?.into_iter().map(|Grant { scope, permission }| rule(Some(scope), permission)),
    );
    let (implied, kind) = match name {
        MONITORING_ROLE if is_built_in => (vec![Scope::Routes, Scope::Traces], PermissionKind::Read),
        SAGAS_ROLE => (vec![Scope::Sagas], PermissionKind::ReadWrite),
        _ => (Vec::new(), PermissionKind::Read),
    };
    rules.extend(implied.into_iter().map(|scope| rule(Some(scope), Permission::to_all(kind))));
    Ok(Policy { rules, built_in: Vec::from_iter(is_built_in.then(|| name.to_owned())) })
}

impl Rights {
    fn new(user: User, policy: Policy) -> Rights {
        let here = Scope::Keyspace(OWN_KEYSPACE.to_owned());
        let (read, write) = (policy.names(&here, Verb::Read), policy.names(&here, Verb::Write));
        Rights {
            is_root: user.roles.iter().any(|role| role == ROOT),
            user,
            policy: Arc::new(policy),
            read,
            write,
        }
    }
}
