//! Reports permissions that reach further than they seem to.

use std::sync::Mutex;

use etcd_machine::{AuthTable, ROOT, ReadError};
use keyspaces::{DEFAULT, Keyspaces};
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use types::sync::lock;

use crate::keyspace::opened_keyspace;

/// How many roles a condition names.
const ROLES_SHOWN: usize = 5;

/// Finds the roles with permissions that name no scope, or a deleted keyspace.
pub struct PermissionReview {
    keyspaces: Keyspaces,
    last: Mutex<Review>,
}

/// The conditions for one revision of the users, and these keyspaces besides `default`.
#[derive(Default)]
struct Review {
    revision: u64,
    keyspaces: Vec<String>,
    conditions: Vec<Condition>,
}

impl PermissionReview {
    /// Reviews the roles of this cluster.
    pub fn new(keyspaces: Keyspaces) -> PermissionReview {
        PermissionReview { keyspaces, last: Mutex::default() }
    }

    fn review(&self, others: &[String]) -> Result<Vec<Condition>, ReadError> {
        let reader = self.keyspaces.default_store().reader();
        let (mut unscoped, mut dangling) = (reader.roles()?, reader.grants()?);
        unscoped.retain(|(role, permissions)| {
            role != ROOT && role != AuthTable::RESTORE_ROLE && !permissions.is_empty()
        });
        let is_deleted = |name: &str| name != DEFAULT && others.iter().all(|other| other != name);
        dangling
            .retain(|(_, grants)| grants.iter().any(|grant| opened_keyspace(grant).is_some_and(is_deleted)));
        let mut conditions = Vec::new();
        if !unscoped.is_empty() && !others.is_empty() {
            conditions.push(Condition::warning(
                "unscoped_permissions",
                format!("these roles have permissions without a scope, which hold in every keyspace and service: {}", names(&unscoped)),
                "grant them again with --keyspace or --scope, and revoke the old ones; `althing role get ROLE` lists them",
            ).for_root("some roles have permissions without a scope, which hold in every keyspace and service"));
        }
        if !dangling.is_empty() {
            conditions.push(Condition::warning(
                "permissions_for_missing_keyspace",
                format!("these roles have permissions for a deleted keyspace, which would hold in a new one of its name: {}", names(&dangling)),
                "`althing role get ROLE` lists them, and `althing keyspace delete NAME` revokes those of a deleted keyspace",
            ).for_root("some roles have permissions for a deleted keyspace, which would hold in a new one of its name"));
        }
        Ok(conditions)
    }
}

impl Collector for PermissionReview {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        // PBFT has no scoped permissions, so there is nothing that an operator could do.
        if !self.keyspaces.default_store().trusts_peers() {
            return;
        }
        let revision = self.keyspaces.default_store().reader().auth_status().revision;
        let keyspaces: Vec<String> =
            self.keyspaces.catalog().keyspaces().iter().map(|it| it.name.clone()).collect();
        let mut last = lock(&self.last);
        if (last.revision, &last.keyspaces) != (revision, &keyspaces)
            && let Ok(conditions) = self.review(&keyspaces)
        {
            *last = Review { revision, keyspaces, conditions };
        }
        last.conditions.iter().for_each(|condition| report.add(condition.clone()));
    }
}

fn names<T>(roles: &[(String, T)]) -> String {
    let shown: Vec<String> = roles.iter().take(ROLES_SHOWN).map(|(name, _)| format!("{name:?}")).collect();
    match roles.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
