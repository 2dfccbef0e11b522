//! What an operation needs in order to run: rights, and a condition on its item. The log and the reader both ask here.

use super::item::Stored;
use super::operation::{Action, Count, Delete, Mode, Operation, Status, Store};
use crate::rights::{Access, Rights};

pub(super) fn is_allowed(operation: &Operation, rights: Option<&Rights>) -> bool {
    let Some(rights) = rights else { return true };
    let allows = |access| rights.allows(access, &operation.key);
    match &operation.action {
        Action::Get(get) => allows(Access::Read) && (get.touch.is_none() || allows(Access::Write)),
        Action::Store(_) | Action::Join(..) | Action::Delete(_) => allows(Access::Write),
        Action::Count(_) => allows(Access::Read) && allows(Access::Write),
        Action::Flush(_) => rights.allows_prefix(Access::Write, b""),
        Action::LimitMemory(_) => false,
    }
}

/// The status of an action whose condition on the item `old` fails, so that it changes nothing.
pub(super) fn failure(action: &Action, old: Option<Stored<'_>>) -> Option<Status> {
    match action {
        Action::Get(get) if old.is_none() && get.create.is_none() => Some(Status::NotFound),
        Action::Store(store) | Action::Join(store, _) => failure_of_store(store, old),
        Action::Count(Count { create: Some(_), .. }) if old.is_none() => None,
        Action::Delete(Delete { cas, .. }) | Action::Count(Count { cas, .. }) => match old {
            None => Some(Status::NotFound),
            Some(old) if cas.is_some_and(|cas| cas != old.cas) => Some(Status::Exists),
            Some(_) => None,
        },
        Action::Get(_) | Action::Flush(_) | Action::LimitMemory(_) => None,
    }
}

fn failure_of_store(store: &Store, old: Option<Stored<'_>>) -> Option<Status> {
    match (store.mode, old, store.cas) {
        (Mode::Add, Some(_), _) | (Mode::Append | Mode::Prepend, None, _) | (Mode::Replace, None, None) => {
            Some(Status::NotStored)
        }
        (Mode::Set | Mode::Replace, None, Some(_)) => Some(Status::NotFound),
        (_, Some(old), Some(cas)) if cas != old.cas && !stores_stale_item(store, old) => Some(Status::Exists),
        _ => None,
    }
}

/// Whether it stores its value in spite of an outdated CAS value.
pub(super) fn stores_stale_item(store: &Store, old: Stored<'_>) -> bool {
    matches!(store.mode, Mode::Set | Mode::Replace)
        && store.invalidates
        && store.cas.is_some_and(|cas| (1..old.cas).contains(&cas))
}
