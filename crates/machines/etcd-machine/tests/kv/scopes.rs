//! Scoped permissions and built-in roles, and what permissions without a scope still mean.

use etcd_machine::*;
use types::{Rng, Wire};

use crate::harness::*;

#[test]
fn a_grant_holds_only_in_the_store_of_its_keyspace() {
    let mut default = with_ann(true);
    for (scope, key) in [("keyspace:default", "d"), ("keyspace:a", "a"), ("consul-kv", "c")] {
        change(&mut default, scoped("r", scope, key)).unwrap();
    }
    change(&mut default, unscoped("r", "e")).unwrap();
    assert_eq!(writable(&mut copy(&default, "a"), &ann()), "ae");
    assert_eq!(writable(&mut copy(&default, "b"), &ann()), "e");
    assert_eq!(writable(&mut default, &ann()), "de");
}

#[test]
fn a_grant_for_the_keys_of_default_opens_no_service() {
    let mut store = with_ann(true);
    change(&mut store, scoped("r", "keyspace:default", "registry/kv/a")).unwrap();
    let permit = |store: &Harness| {
        store.reader.by(ann()).permit(&[Need::In(&Scope::ConsulKv, Verb::Read, b"a", b"")]).is_ok()
    };
    assert!(!permit(&store));
    change(&mut store, unscoped("r", "registry/kv/a")).unwrap();
    assert!(permit(&store));
}

#[test]
fn a_role_that_is_added_again_has_no_grants() {
    let mut store = with_ann(true);
    change(&mut store, scoped("r", "keyspace:default", "d")).unwrap();
    for step in [
        AuthChange::RoleDelete { name: "r".into() },
        AuthChange::RoleAdd { name: "r".into() },
        give("ann", "r"),
    ] {
        change(&mut store, step).unwrap();
    }
    assert_eq!(writable(&mut store, &ann()), "");
}

#[test]
fn version_one_has_no_scopes_and_its_roles_never_become_built_in() {
    let mut store = with_ann(false);
    assert_eq!(change(&mut store, scoped("r", "keyspace:default", "d")), Err(KvError::Undecodable));
    for role in BUILT_IN_ROLES {
        assert_eq!(change(&mut store, give("ann", role)), Err(AuthError::RoleNotFound.into()));
        for step in [AuthChange::RoleAdd { name: role.into() }, unscoped(role, "e"), give("ann", role)] {
            change(&mut store, step).unwrap();
        }
    }
    store.upgrade();
    assert!(store.reader.by(ann()).backup().is_err() && store.reader.by(ann()).hash(0).is_err());
    assert_eq!(
        (writable(&mut store, &ann()), writable(&mut store, &Caller::Nobody)),
        ("e".into(), String::new())
    );
}

#[test]
fn the_backup_role_brings_no_other_right_into_system() {
    let mut default = with_ann(true);
    change(&mut default, unscoped("r", "e")).unwrap();
    change(&mut default, give("ann", BACKUP_ROLE)).unwrap();
    let mut system = copy(&default, "system");
    assert!(system.reader.by(ann()).backup().is_ok());
    assert_eq!(writable(&mut system, &ann()), "");
}

#[test]
fn anonymous_callers_get_the_grants_of_their_role_and_are_no_users_elsewhere() {
    let mut default = with_ann(true);
    change(&mut default, scoped(ANONYMOUS_ROLE, "keyspace:a", "a")).unwrap();
    assert_eq!(writable(&mut copy(&default, "a"), &Caller::Nobody), "a");
    assert_eq!(writable(&mut default, &Caller::Nobody), "");
    for need in [Need::User, Need::GrantLease, Need::BeUser(""), Need::HaveRole(ANONYMOUS_ROLE)] {
        assert!(default.reader.by(Caller::Nobody).permit(&[need]).is_err(), "{need:?}");
    }
}

#[test]
fn a_malformed_scope_or_grant_is_refused() {
    for text in ["", "keyspace", "keyspace:", "Services", "services:a", "denied-commands:", "*"] {
        assert_eq!(text.parse::<Scope>(), Err(GrantError::UnknownScope), "{text}");
    }
    let mut store = with_ann(true);
    for (scope, key) in [
        ("hosts", "*a.test"),
        ("hosts", "a.test:80"),
        ("services", "Web"),
        ("sessions", "a"),
        ("denied-commands", "x"),
        ("nodes", ""),
    ] {
        assert_eq!(
            change(&mut store, scoped("r", scope, key)),
            Err(AuthError::InvalidManagement.into()),
            "{scope} {key}"
        );
    }
    assert_eq!(store.reader.grants().unwrap(), []);
}

/// The releases guarded an object like the key that has its name behind a prefix.
#[test]
fn a_permission_without_a_scope_covers_the_objects_that_it_did_in_the_releases() {
    let mut rng = Rng::new(7);
    let mut pick = |from: &[&'static str]| from[rng.below(from.len() as u64) as usize];
    let bounds = [
        "",
        "\0",
        "/",
        "registry/",
        "registry/kv",
        "registry/kv/",
        "registry/kv/a",
        "registry/kv/b",
        "registry/kv/ab",
        "registry/kv0",
        "s",
    ];
    let mut allowed = 0;
    for _ in 0..200 {
        let mut store = with_ann(false);
        for _ in 0..2 {
            let permission = Permission {
                kind: PermissionKind::Read,
                key: bytes(pick(&bounds)),
                range_end: bytes(pick(&bounds)),
            };
            change(&mut store, AuthChange::RoleGrantPermission { role: "r".into(), permission }).ok();
        }
        let permits = |need: Need<'_>| store.reader.by(ann()).permit(&[need]).is_ok();
        for (name, end, key, key_end) in [
            ("a", "", "registry/kv/a", ""),
            ("b", "", "registry/kv/b", ""),
            ("a", "b", "registry/kv/a", "registry/kv/b"),
            ("\0", "\0", "registry/kv/", "registry/kv0"),
        ] {
            let before = permits(Need::Read(key.as_bytes(), key_end.as_bytes()));
            assert_eq!(
                permits(Need::In(&Scope::ConsulKv, Verb::Read, name.as_bytes(), end.as_bytes())),
                before,
                "{key}: {:?}",
                store.reader.role("r")
            );
            assert!(!permits(Need::In(&Scope::ConsulKv, Verb::Write, name.as_bytes(), end.as_bytes())));
            allowed += usize::from(before);
        }
    }
    assert!((100..700).contains(&allowed), "{allowed}");
}

/// Authentication is on, and `ann` has the empty role `r`.
fn with_ann(is_upgraded: bool) -> Harness {
    let mut store = Harness::new();
    if is_upgraded {
        store.upgrade();
    }
    let add = |name: &str| AuthChange::UserAdd { name: name.into(), password: None };
    let enable = AuthChange::Enable { token_secret: Secret(bytes("s")) };
    for step in [
        add("root"),
        give("root", "root"),
        add("ann"),
        AuthChange::RoleAdd { name: "r".into() },
        give("ann", "r"),
        enable,
    ] {
        change(&mut store, step).unwrap();
    }
    store
}

fn ann() -> Caller {
    Caller::User { name: "ann".into(), revision: 6 }
}

fn change(store: &mut Harness, change: AuthChange) -> Result<Response, KvError> {
    store.run_bytes(Command::Auth(change).by(Caller::Server).to_bytes())
}

fn give(user: &str, role: &str) -> AuthChange {
    AuthChange::UserGrantRole { user: user.into(), role: role.into() }
}

fn permission(key: &str) -> Permission {
    Permission { kind: PermissionKind::ReadWrite, key: bytes(key), range_end: bytes("") }
}

fn unscoped(role: &str, key: &str) -> AuthChange {
    AuthChange::RoleGrantPermission { role: role.into(), permission: permission(key) }
}

fn scoped(role: &str, scope: &str, key: &str) -> AuthChange {
    AuthChange::Scoped {
        role: role.into(),
        grant: Grant { scope: scope.parse().unwrap(), permission: permission(key) },
        revokes: false,
    }
}

/// The store of another keyspace.
fn copy(default: &Harness, keyspace: &str) -> Harness {
    let (mut store, table) = (Harness::new(), default.reader.auth_table(keyspace == "system").unwrap());
    store.run(Command::Cluster(ClusterChange::CopyAuth(table.for_keyspace(keyspace)))).unwrap();
    store
}

fn writable(store: &mut Harness, caller: &Caller) -> String {
    let may_write =
        |key: &&str| store.run_bytes(Command::Put(put(key, "")).by(caller.clone()).to_bytes()).is_ok();
    ["a", "c", "d", "e"].into_iter().filter(may_write).collect()
}
