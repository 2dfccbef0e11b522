//! Holds what is asked against who asks.

use std::sync::Arc;

use bytes::Bytes;
use storage::EngineError;

use super::Need;
use super::rights::{Rights, RightsCache};
use crate::intervals::Intervals;
use crate::lease::attached;
use crate::store::Store;
use crate::users::{AuthError, AuthStatus, Caller, Policy};
use crate::write::Fallible;
use crate::{KeyRange, KvError, LeaseId};

/// One caller before one state.
pub(crate) struct Guard<'s> {
    store: &'s Store,
    who: Who,
}

enum Who {
    /// Users are not told apart, or it is the server itself.
    Trusted,
    /// Without a name, a caller with the anonymous role.
    User(Option<Arc<str>>, Arc<Rights>),
}

impl<'s> Guard<'s> {
    /// Refuses those who are nobody, or nobody any more.
    pub(crate) fn new(
        store: &'s Store,
        status: AuthStatus,
        cache: &RightsCache,
        caller: &Caller,
    ) -> Fallible<Guard<'s>> {
        let who = match caller {
            _ if !status.enabled => Who::Trusted,
            Caller::Server => Who::Trusted,
            Caller::Nobody => match cache.anonymous(store, status)? {
                rights if rights.policy.rules.is_empty() => return refuse(AuthError::UserEmpty),
                rights => Who::User(None, rights),
            },
            Caller::User { name, revision } => match cache.of(store, status, name)? {
                None => return refuse(AuthError::Denied),
                Some(rights) if !rights.user.accepts(*revision) => return refuse(AuthError::OldRevision),
                Some(rights) => Who::User(Some(name.clone()), rights),
            },
        };
        Ok(Ok(Guard { store, who }))
    }

    /// Checks everything that an operation needs.
    pub(crate) fn check(&self, needs: &[Need<'_>]) -> Fallible<()> {
        for need in needs {
            if !self.meets(need)? {
                let is_anonymous = matches!(self.who, Who::User(None, _));
                return refuse(if is_anonymous { AuthError::UserEmpty } else { AuthError::Denied });
            }
        }
        Ok(Ok(()))
    }

    /// The caller's rules; `None` if it may do everything.
    pub(crate) fn policy(&self) -> Option<Arc<Policy>> {
        match &self.who {
            Who::User(_, rights) if !rights.is_root => Some(rights.policy.clone()),
            _ => None,
        }
    }

    /// As [`Guard::new`], for a Redis connection that has logged in, while authentication is on.
    pub(crate) fn of_connection(
        store: &'s Store,
        status: AuthStatus,
        cache: &RightsCache,
        caller: &Caller,
    ) -> Fallible<Guard<'s>> {
        if let Caller::User { name, revision } = caller
            && let Some(rights) = cache.of(store, status, name)?
            && rights.user.keeps_connection(*revision)
        {
            return Ok(Ok(Guard { store, who: Who::User(Some(name.clone()), rights) }));
        }
        Guard::new(store, status, cache, caller)
    }

    fn meets(&self, need: &Need<'_>) -> Result<bool, EngineError> {
        let Who::User(name, rights) = &self.who else { return Ok(true) };
        if rights.is_root {
            return Ok(true);
        }
        Ok(match need {
            Need::User => name.is_some() || rights.read.iter().chain(rights.write.iter()).next().is_some(),
            // Or a reader could end a lease that has no keys yet.
            Need::WriteLease(_) | Need::GrantLease
                if name.is_none() && rights.write.iter().next().is_none() =>
            {
                false
            }
            Need::GrantLease => true,
            Need::In(scope, verb, key, range_end) => rights.policy.allows(scope, *verb, key, range_end),
            Need::BuiltIn(role) => rights.policy.has_built_in(role),
            Need::Read(key, range_end) => covers(&rights.read, key, range_end),
            Need::Write(key, range_end) => covers(&rights.write, key, range_end),
            Need::ReadLease(id) => self.all_attached(*id, |key| rights.read.contain(key))?,
            Need::WriteLease(id) => self.all_attached(*id, |key| rights.write.contain(key))?,
            Need::BeUser(other) => name.as_deref() == Some(*other),
            Need::HaveRole(role) => rights.user.roles.iter().any(|own| own == role),
            Need::Root => false,
        })
    }

    fn all_attached(&self, id: LeaseId, allowed: impl Fn(&[u8]) -> bool) -> Result<bool, EngineError> {
        for key in attached(self.store, id) {
            if !allowed(&key?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// A range whose end lies before its key holds nothing, and takes a right to what lies between, as in etcd.
fn covers(allowed: &Intervals, key: &[u8], range_end: &[u8]) -> bool {
    match KeyRange::new(&Bytes::copy_from_slice(key), &Bytes::copy_from_slice(range_end)) {
        KeyRange::Empty => {
            let after_key = Bytes::from([key, b"\0"].concat());
            allowed.cover(&KeyRange::new(&Bytes::copy_from_slice(range_end), &after_key))
        }
        range => allowed.cover(&range),
    }
}

fn refuse<T>(error: AuthError) -> Fallible<T> {
    Ok(Err(KvError::Auth(error)))
}
