//! Decides what becomes of an etcd's users and roles in a cluster that may have its own.
//!
//! Invariants:
//! - NeverMerges: no user or role that the cluster has gains a right or gets another password. Whatever is renamed, kept or left out
//!   is named. A backup is no import: its users replace those of the same names.
//! - StaysInKeyspace: an import into a named keyspace gives no right outside it. So the source's `root` becomes `root@KEYSPACE`.
//!
//! No client names a role, so a role whose name is taken gets another. Clients do name their user, so that is a refusal.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use backup_files::format::Auth;
use bytes::Bytes;
use client::Client;
use etcd_machine::{ROOT, Scope};
use etcd_proto::althingpb::ListGrantsRequest;
use etcd_proto::authpb::{Permission, Role, User, permission::Type};
use etcd_proto::etcdserverpb as pb;
use report::failure::Failure;
use report::{escape, output};
use restore::Users;

use crate::ImportOptions;

/// The users' part of one import.
pub(super) struct UserImport {
    keyspace: String,
    /// The source is a backup, and not another cluster.
    is_backup: bool,
    skips_checks: bool,
    /// Whether the cluster had a `root` before the import, which may add one to turn authentication on.
    had_root: Cell<bool>,
}

/// One permission: its scope, access, key and range's end.
type Right = (String, i32, Bytes, Bytes);

/// Those of the cluster's users and roles that bear on an import.
#[derive(Default)]
struct Existing {
    roles: BTreeMap<String, BTreeSet<Right>>,
    /// Each with its roles.
    users: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Default)]
struct Plan {
    roles: Vec<Role>,
    users: Vec<User>,
    /// What differs from the source, one sentence each.
    notes: Vec<String>,
    /// Users whose names the cluster has given to others.
    taken: Vec<String>,
}

impl UserImport {
    /// For the client's keyspace. `is_own_file` says that the source is a file that Althing has written.
    pub(super) fn new(client: &Client, options: &ImportOptions, is_own_file: bool) -> UserImport {
        UserImport {
            keyspace: client.keyspace().unwrap_or(keyspaces::DEFAULT).to_owned(),
            is_backup: options.is_restore || is_own_file,
            skips_checks: options.skips_checks,
            had_root: Cell::new(false),
        }
    }

    /// Runs before anything is written.
    ///
    /// # Errors
    /// The cluster has another user of the same name as one of the source, would not enforce the source's logins, or does not answer.
    pub(super) async fn check(&self, client: &Client, source: &Auth) -> Result<(), Failure> {
        if self.is_backup {
            return Ok(());
        }
        if source.is_enabled && !self.is_default() && !self.skips_checks {
            check_authentication(client).await?;
        }
        let existing = Existing::read(client, source, &self.keyspace).await?;
        let taken = Plan::make(source, &existing, &self.keyspace).taken;
        if !taken.is_empty() && !self.skips_checks {
            return Err(Failure::new(format_args!(
                "this cluster has other users with the same names as the source's: {}; nothing was imported",
                escape::controls(taken.join(", "))
            ))
            .next("remove them with `althing user delete`, or keep them and leave out the source's with --skip-plan"));
        }
        if self.is_default() && existing.users.contains_key(ROOT) {
            self.had_root.set(true);
            eprintln!("kept this cluster's user root, with its own password");
        }
        Ok(())
    }

    /// Returns the users and roles to add, and says on standard error how they differ from the source's.
    ///
    /// # Errors
    /// The cluster refuses, or does not answer.
    pub(super) async fn plan(&self, client: &Client, source: &Auth) -> Result<Auth, Failure> {
        let Auth { is_enabled, revision, .. } = *source;
        let (roles, users, stored) = (source.roles.clone(), source.users.clone(), source.stored.clone());
        let whole = Auth { is_enabled, revision, roles, users, stored };
        if self.is_backup && self.is_default() {
            return Ok(whole);
        }
        if self.is_backup {
            if !source.users.is_empty() {
                eprintln!(
                    "left out the backup's users and roles, which are restored only with the keyspace default"
                );
            }
            return Ok(Auth::default());
        }
        let existing = Existing::read(client, source, &self.keyspace).await?;
        let Plan { roles, users, notes, taken } = Plan::make(source, &existing, &self.keyspace);
        // Another Althing's stored form has more than etcd's, but replaces whatever has the same name.
        if self.is_default() && notes.is_empty() && taken.is_empty() && !self.had_root.get() {
            return Ok(whole);
        }
        notes.iter().for_each(|note| eprintln!("{}", escape::controls(note)));
        if !taken.is_empty() {
            output::warning(format_args!(
                "left out the source's users {}, since this cluster has others with those names",
                escape::controls(taken.join(", "))
            ));
        }
        if source.stored.clone().is_some_and(|stored| !etcd_machine::AuthTable::backup_fits_etcd(stored)) {
            output::warning("left out the source's tokens, and its permissions that etcd cannot express");
        }
        Ok(Auth { roles, users, stored: None, ..whole })
    }

    fn is_default(&self) -> bool {
        self.keyspace == keyspaces::DEFAULT
    }
}

/// Only an import into `default` turns authentication on, since that locks out the clients of all other keyspaces.
async fn check_authentication(client: &Client) -> Result<(), Failure> {
    if client.in_keyspace(keyspaces::DEFAULT).read(&pb::AuthStatusRequest {}).await?.enabled {
        return Ok(());
    }
    Err(Failure::new("the source demands a login, but this cluster would serve its data without one")
        .next("run `althing auth enable` first, or accept that with --skip-plan"))
}

impl Existing {
    /// Asks nothing if the source has no users or roles, so such an import needs no right to list them.
    async fn read(client: &Client, source: &Auth, keyspace: &str) -> Result<Existing, Failure> {
        let mut existing = Existing::default();
        if source.roles.is_empty() && source.users.is_empty() {
            return Ok(existing);
        }
        let admin = client.in_keyspace(keyspaces::DEFAULT);
        for role in admin.read(&pb::AuthRoleListRequest {}).await?.roles {
            // An earlier import may have lengthened the name.
            let has_stem = |stem: &[u8]| role.as_bytes().starts_with(stem);
            if role != ROOT && (has_stem(ROOT.as_bytes()) || source.roles.iter().any(|it| has_stem(&it.name)))
            {
                existing.roles.insert(role.clone(), read_rights(&admin, role).await?);
            }
        }
        let names = BTreeSet::from_iter(source.users.iter().map(|user| user_name(user, keyspace)));
        for name in admin.read(&pb::AuthUserListRequest {}).await?.users {
            if names.contains(&name) {
                let roles = admin.read(&pb::AuthUserGetRequest { name: name.clone() }).await?.roles;
                existing.users.insert(name, BTreeSet::from_iter(roles));
            }
        }
        Ok(existing)
    }
}

async fn read_rights(admin: &Client, role: String) -> Result<BTreeSet<Right>, Failure> {
    let plain = admin.read(&pb::AuthRoleGetRequest { role: role.clone() }).await?.perm;
    let scoped = admin.read(&ListGrantsRequest { role }).await?.grants;
    let plain = plain.into_iter().map(|permission| right(scope_of(keyspaces::DEFAULT), permission));
    Ok(plain
        .chain(scoped.into_iter().map(|grant| right(grant.scope, grant.permission.unwrap_or_default())))
        .collect())
}

impl Plan {
    fn make(source: &Auth, existing: &Existing, keyspace: &str) -> Plan {
        let mut plan = Plan::default();
        let mut roles = source.roles.clone();
        // etcd's `root` needs neither permissions nor to exist.
        if keyspace != keyspaces::DEFAULT {
            roles.retain(|role| role.name != ROOT);
            if source.users.iter().any(|user| user.roles.iter().any(|role| role == ROOT)) {
                let all = Permission {
                    perm_type: Type::Readwrite.into(),
                    key: "\0".into(),
                    range_end: "\0".into(),
                };
                roles.push(Role { name: ROOT.into(), key_permission: vec![all] });
            }
        }
        let mut names = BTreeMap::new();
        for role in roles {
            names.insert(text(&role.name), plan.add_role(role, source, existing, keyspace));
        }
        for user in &source.users {
            let roles =
                user.roles.iter().filter_map(|role| names.get(role).or((role == ROOT).then_some(role)));
            plan.add_user(User { roles: roles.cloned().collect(), ..user.clone() }, existing, keyspace);
        }
        plan
    }

    /// Returns the role's name in the cluster.
    fn add_role(&mut self, role: Role, source: &Auth, existing: &Existing, keyspace: &str) -> String {
        let own_name = text(&role.name);
        if own_name == ROOT && keyspace == keyspaces::DEFAULT {
            self.roles.push(role);
            return own_name;
        }
        let permissions = Users::valid_permissions(&role).into_iter();
        let rights = BTreeSet::from_iter(permissions.map(|permission| right(scope_of(keyspace), permission)));
        let fits = |name: &str| existing.roles.get(name).is_none_or(|theirs| *theirs == rights);
        let mut name = own_name.clone();
        let is_reserved = keyspace != keyspaces::DEFAULT && has_rights_by_name(&name);
        if is_reserved || !fits(&name) {
            name = format!("{name}@{keyspace}");
            while !fits(&name) || source.roles.iter().any(|other| other.name == name) {
                name = format!("{name}@{keyspace}");
            }
            self.notes.push(format!("the source's role {own_name} is {name} here, since its name is taken"));
        }
        if existing.roles.contains_key(&name) {
            self.notes.push(format!("kept this cluster's role {name}, which has the same permissions"));
        } else {
            self.roles.push(Role { name: name.clone().into(), ..role });
        }
        name
    }

    fn add_user(&mut self, user: User, existing: &Existing, keyspace: &str) {
        let name = user_name(&user, keyspace);
        if user.name != name {
            self.notes.push(format!("the source's user root is {name} here, and has only this keyspace"));
        }
        match existing.users.get(&name) {
            // The import turns authentication on with `root`, which keeps the password that it has.
            Some(_) if name == ROOT => self.users.push(user),
            Some(roles) if *roles == BTreeSet::from_iter(user.roles.iter().cloned()) => {
                self.notes.push(format!(
                    "kept this cluster's user {name}, which has the same roles, with its own password"
                ));
            }
            Some(_) => self.taken.push(name),
            None => self.users.push(User { name: name.into(), ..user }),
        }
    }
}

/// Whether the cluster gives a role of this name rights outside every keyspace. `dtm` may run all sagas.
fn has_rights_by_name(role: &str) -> bool {
    role == ROOT || role == "dtm" || etcd_machine::BUILT_IN_ROLES.contains(&role)
}

fn user_name(user: &User, keyspace: &str) -> String {
    match user.name == ROOT && keyspace != keyspaces::DEFAULT {
        true => format!("{ROOT}@{keyspace}"),
        false => text(&user.name),
    }
}

fn scope_of(keyspace: &str) -> String {
    Scope::Keyspace(keyspace.to_owned()).to_string()
}

fn right(scope: String, Permission { perm_type, key, range_end }: Permission) -> Right {
    (scope, perm_type, key, range_end)
}

/// Names are checked to be UTF-8 when the snapshot is read.
fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_keyspace_gets_the_users_and_a_root_of_its_own() {
        let mut source = source();
        source.roles.push(Role { name: "dtm".into(), key_permission: Vec::new() });
        let plan = Plan::make(&source, &existing(&[], &[(ROOT, ROOT)]), "k");
        assert_eq!(shown(&plan), "app dtm@k root@k | ann:app root@k:root@k");
        assert_eq!(plan.roles[2].key_permission[0].range_end, "\0");
    }

    #[test]
    fn default_takes_them_as_they_are() {
        let plan = Plan::make(&source(), &existing(&[], &[(ROOT, ROOT)]), "default");
        assert_eq!(shown(&plan), "app root | ann:app root:root");
        assert!(plan.notes.is_empty() && plan.taken.is_empty());
    }

    #[test]
    fn another_role_of_the_same_name_is_not_merged() {
        for (keyspace, theirs, expected) in [
            ("default", ("app", "default", "/other"), "app@default root | ann:app@default root:root"),
            ("k", ("app", "default", "/app"), "app@k root@k | ann:app@k root@k:root@k"),
        ] {
            let plan = Plan::make(&source(), &existing(&[theirs], &[]), keyspace);
            assert_eq!(shown(&plan), expected);
            assert!(plan.notes[0].starts_with("the source's role app is app@"), "{:?}", plan.notes);
        }
    }

    #[test]
    fn another_user_of_the_same_name_is_not_merged() {
        let plan = Plan::make(&source(), &existing(&[], &[("ann", "billing")]), "k");
        assert_eq!(
            (shown(&plan).as_str(), plan.taken),
            ("app root@k | root@k:root@k", vec!["ann".to_owned()])
        );
    }

    #[test]
    fn what_a_trial_copy_has_left_is_kept_and_named() {
        let plan = Plan::make(&source(), &existing(&[("app", "k", "/app")], &[("ann", "app")]), "k");
        assert_eq!(shown(&plan), "root@k | root@k:root@k");
        assert_eq!(plan.notes.iter().filter(|note| note.starts_with("kept")).count(), 2);
        assert!(plan.taken.is_empty());
    }

    fn source() -> Auth {
        let user = |name: &'static str, role: &str| User {
            name: name.into(),
            roles: vec![role.to_owned()],
            ..User::default()
        };
        Auth {
            roles: vec![
                Role { name: "app".into(), key_permission: vec![reading("/app")] },
                Role { name: ROOT.into(), key_permission: Vec::new() },
            ],
            users: vec![user("ann", "app"), user(ROOT, ROOT)],
            ..Auth::default()
        }
    }

    /// Each role has a keyspace and a key, and each user a role.
    fn existing(roles: &[(&str, &str, &str)], users: &[(&str, &str)]) -> Existing {
        let role = |&(name, keyspace, key): &(&str, &str, &str)| {
            (name.to_owned(), [right(scope_of(keyspace), reading(key))].into())
        };
        let user = |&(name, role): &(&str, &str)| (name.to_owned(), [role.to_owned()].into());
        Existing { roles: roles.iter().map(role).collect(), users: users.iter().map(user).collect() }
    }

    fn reading(key: &str) -> Permission {
        Permission { key: key.to_owned().into(), ..Permission::default() }
    }

    fn shown(plan: &Plan) -> String {
        let roles = Vec::from_iter(plan.roles.iter().map(|role| text(&role.name)));
        let users = Vec::from_iter(
            plan.users.iter().map(|user| format!("{}:{}", text(&user.name), user.roles.join(","))),
        );
        format!("{} | {}", roles.join(" "), users.join(" "))
    }
}
