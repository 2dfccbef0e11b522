//! Users and roles: etcd-api.md §4.8, and what etcd has got wrong there.

use bytes::Bytes;
use etcd_machine::*;
use types::Wire;

use crate::harness::*;

fn secret(text: &str) -> Secret {
    Secret(bytes(text))
}

fn user_add(name: &str) -> AuthChange {
    AuthChange::UserAdd { name: name.into(), password: Some(secret("hash")) }
}

fn grant(user: &str, role: &str) -> AuthChange {
    AuthChange::UserGrantRole { user: user.into(), role: role.into() }
}

fn allow(role: &str, kind: PermissionKind, key: &str, range_end: &str) -> AuthChange {
    let permission = Permission { kind, key: bytes(key), range_end: bytes(range_end) };
    AuthChange::RoleGrantPermission { role: role.into(), permission }
}

fn enable() -> AuthChange {
    AuthChange::Enable { token_secret: secret("signs tokens") }
}

fn user(name: &str, revision: u64) -> Caller {
    Caller::User { name: name.into(), revision }
}

fn refused<T>(error: AuthError) -> Result<T, KvError> {
    Err(KvError::Auth(error))
}

impl Harness {
    fn change(&mut self, change: AuthChange) -> Result<Response, KvError> {
        self.run_bytes(Command::Auth(change).by(Caller::Server).to_bytes())
    }

    /// As a user who has just shown who they are.
    fn run_by(&mut self, name: &str, command: Command) -> Result<Response, KvError> {
        let revision = self.reader.auth_status().revision;
        self.run_bytes(command.by(user(name, revision)).to_bytes())
    }
}

/// Users `root` and `ann`; ann reads `a…` up to `c`, writes `b…` up to `d`, and both `x`.
fn guarded() -> Harness {
    let mut h = Harness::new();
    for change in [
        user_add("root"),
        grant("root", "root"),
        user_add("ann"),
        AuthChange::RoleAdd { name: "r".into() },
        allow("r", PermissionKind::Read, "a", "c"),
        allow("r", PermissionKind::Write, "b", "d"),
        allow("r", PermissionKind::ReadWrite, "x", ""),
        grant("ann", "r"),
        enable(),
    ] {
        assert_eq!(h.change(change), Ok(Response::Auth));
    }
    h
}

fn put_with(key: &str, change: impl FnOnce(&mut PutRequest)) -> Command {
    let mut put = put(key, "");
    change(&mut put);
    Command::Put(put)
}

fn txn(txn: TxnRequest) -> Command {
    Command::Txn(txn)
}

#[test]
fn a_command_needs_rights_on_every_key_that_it_touches() {
    let mut h = guarded();
    for (id, key) in [(1, "b"), (2, "a"), (3, "")] {
        h.run_by("root", Command::LeaseGrant { id, ttl_seconds: 60 }).unwrap();
        if !key.is_empty() {
            h.run_by("root", put_with(key, |put| put.lease = id)).unwrap();
        }
    }
    let read = |key, end| txn(always(vec![range_op(key, end)]));
    let delete_unseen =
        |key, end| Command::DeleteRange(DeleteRangeRequest { prev_kv: false, ..delete(key, end) });
    let guess = compare("z", CompareResult::Equal, CompareTarget::Version(0));
    let allowed = [
        put_with("c", |_| {}),
        put_with("b", |put| put.prev_kv = true),
        put_with("x", |put| put.lease = 3),
        put_with("b", |put| put.lease = 1),
        delete_unseen("c", ""),
        delete_unseen("b", "d"),
        read("a", "c"),
        read("b", ""),
        txn(always(vec![range_op("a", ""), put_op("b", "")])),
        txn(TxnRequest::default()),
        Command::LeaseGrant { id: 9, ttl_seconds: 60 },
        Command::LeaseRevoke { id: 9 },
    ];
    let denied = [
        put_with("a", |_| {}),
        put_with("c", |put| put.prev_kv = true),
        put_with("x", |put| put.lease = 2),
        delete_unseen("b", "e"),
        delete_unseen("a", "c"),
        delete_unseen("b", "\0"),
        Command::DeleteRange(delete("b", "d")),
        read("a", "d"),
        read("b", "\0"),
        read("c", "a"),
        txn(always(vec![put_op("b", ""), range_op("z", "")])),
        txn(TxnRequest { failure: vec![put_op("z", "")], ..TxnRequest::default() }),
        txn(TxnRequest { compare: vec![guess.clone()], ..TxnRequest::default() }),
        // A transaction inside is no way around (CVE-2026-33343).
        txn(always(vec![RequestOp::Txn(always(vec![range_op("z", "")]))])),
        txn(always(vec![RequestOp::Txn(TxnRequest { compare: vec![guess], ..TxnRequest::default() })])),
        Command::LeaseRevoke { id: 2 },
        Command::Compact { revision: 1 },
        Command::PublishMember(Member::default()),
        Command::Auth(user_add("eve")),
        Command::Auth(AuthChange::Disable),
    ];
    for command in allowed {
        assert!(h.run_by("ann", command.clone()).is_ok(), "{command:?}");
        assert_eq!(h.run(command.clone()), refused(AuthError::UserEmpty), "{command:?}");
        assert_eq!(h.run_by("eve", command), refused(AuthError::Denied));
    }
    for command in &denied {
        let before = h.kv.revision();
        assert_eq!(h.run_by("ann", command.clone()), refused(AuthError::Denied), "{command:?}");
        assert_eq!(h.kv.revision(), before);
    }
    for command in denied {
        assert_ne!(h.run_by("root", command.clone()), refused(AuthError::Denied), "{command:?}");
    }
}

#[test]
fn reads_are_held_against_the_state_that_they_read() {
    let mut h = guarded();
    let seen = |h: &Harness, caller: Caller| {
        let reader = h.reader.by(caller);
        let range = |key, end| reader.range(&range(key, end)).is_ok();
        let lease = reader.lease(1).is_ok();
        [range("a", "c"), range("x", ""), range("a", "\0"), lease, reader.users().is_ok()]
    };
    h.run_by("root", Command::LeaseGrant { id: 1, ttl_seconds: 60 }).unwrap();
    assert_eq!(seen(&h, Caller::Nobody), [false; 5]);
    assert_eq!(seen(&h, user("eve", 99)), [false; 5]);
    assert_eq!(seen(&h, user("root", 99)), [true; 5]);
    assert_eq!(seen(&h, user("ann", 99)), [true, true, false, true, false]);
    h.run_by("root", put_with("z", |put| put.lease = 1)).unwrap();
    assert_eq!(seen(&h, user("ann", 99)), [true, true, false, false, false]);
    h.change(AuthChange::UserRevokeRole { user: "ann".into(), role: "r".into() }).unwrap();
    assert_eq!(seen(&h, user("ann", 99)), [false; 5]);
    h.change(AuthChange::Disable).unwrap();
    assert_eq!(seen(&h, Caller::Nobody), [true; 5]);
}

#[test]
fn users_see_themselves_and_the_roles_that_they_have() {
    let h = guarded();
    let ann = h.reader.by(user("ann", 99));
    assert_eq!(ann.user("ann").unwrap().unwrap().roles, ["r"]);
    assert_eq!(ann.role("r").unwrap().unwrap().len(), 3);
    assert!(ann.user("root").is_err() && ann.role("root").is_err() && ann.roles().is_err());
    assert!(ann.token_secret().is_err());
    let names = |all: Vec<(String, User)>| all.into_iter().map(|(name, _)| name).collect::<Vec<_>>();
    assert_eq!(names(h.reader.users().unwrap()), ["ann", "root"]);
}

/// An old password must not outlive its change, and neither must a user.
#[test]
fn whoever_showed_an_old_password_is_refused() {
    let mut h = guarded();
    let then = h.reader.auth_status().revision;
    let put =
        |h: &mut Harness, revision| h.run_bytes(put_with("b", |_| {}).by(user("ann", revision)).to_bytes());
    h.change(user_add("bob")).unwrap();
    assert!(put(&mut h, then).is_ok(), "what happened to others is no reason");
    h.change(AuthChange::UserChangePassword { name: "ann".into(), password: secret("new") }).unwrap();
    assert_eq!(put(&mut h, then), refused(AuthError::OldRevision));
    let now = h.reader.auth_status().revision;
    assert!(put(&mut h, now).is_ok());
    h.change(AuthChange::UserDelete { name: "ann".into() }).unwrap();
    assert_eq!(put(&mut h, now), refused(AuthError::Denied));
    h.change(user_add("ann")).unwrap();
    assert_eq!(put(&mut h, now), refused(AuthError::OldRevision));
}

#[test]
fn changes_are_refused_as_in_etcd() {
    let mut h = Harness::new();
    let role = |name: &str| AuthChange::RoleAdd { name: name.into() };
    let revoke = |user: &str, role: &str| AuthChange::UserRevokeRole { user: user.into(), role: role.into() };
    let delete_user = |name: &str| AuthChange::UserDelete { name: name.into() };
    let delete_role = |name: &str| AuthChange::RoleDelete { name: name.into() };
    let disallow = |role: &str, key: &str| AuthChange::RoleRevokePermission {
        role: role.into(),
        key: bytes(key),
        range_end: Bytes::new(),
    };
    let new_password =
        |name: &str| AuthChange::UserChangePassword { name: name.into(), password: secret("") };
    use AuthError::*;
    // The change, what is answered, and the auth revision after it.
    let script = [
        (AuthChange::Disable, None, 1),
        (enable(), Some(RootUserMissing), 1),
        (user_add(""), Some(UserEmpty), 1),
        (user_add("root"), None, 2),
        (user_add("root"), Some(UserExists), 2),
        (enable(), Some(RootRoleMissing), 2),
        (grant("root", "nothing"), Some(RoleNotFound), 2),
        (grant("nobody", "root"), Some(UserNotFound), 2),
        (grant("root", "root"), None, 3),
        (grant("root", "root"), None, 3),
        (enable(), None, 3),
        (enable(), None, 3),
        (delete_user("root"), Some(InvalidManagement), 3),
        (revoke("root", "root"), Some(InvalidManagement), 3),
        (delete_role("root"), Some(InvalidManagement), 3),
        (role(""), Some(RoleEmpty), 3),
        (role("r"), None, 4),
        (role("r"), Some(RoleExists), 4),
        (revoke("root", "r"), Some(RoleNotGranted), 4),
        (allow("s", PermissionKind::Read, "a", ""), Some(RoleNotFound), 4),
        (allow("r", PermissionKind::Read, "b", "a"), Some(InvalidManagement), 4),
        (allow("r", PermissionKind::Read, "", "\0"), Some(InvalidManagement), 4),
        (allow("r", PermissionKind::Read, "a", ""), None, 5),
        (allow("r", PermissionKind::Write, "a", ""), None, 6),
        (disallow("s", "a"), Some(RoleNotFound), 6),
        (disallow("r", "b"), Some(PermissionNotGranted), 6),
        (grant("root", "r"), None, 7),
        (new_password("nobody"), Some(UserNotFound), 7),
        (new_password("root"), None, 8),
        (delete_role("r"), None, 9),
        (delete_role("r"), Some(RoleNotFound), 9),
        (delete_user("nobody"), Some(UserNotFound), 9),
        (AuthChange::Disable, None, 10),
        (delete_user("root"), None, 11),
    ];
    for (change, error, revision) in script {
        let expected = error.map_or(Ok(Response::Auth), refused);
        assert_eq!(h.change(change.clone()), expected, "{change:?}");
        assert_eq!(h.reader.auth_status().revision, revision, "{change:?}");
    }
}

#[test]
fn a_permission_replaces_the_one_for_the_same_range() {
    let mut h = guarded();
    h.change(allow("r", PermissionKind::Write, "a", "c")).unwrap();
    let kinds: Vec<_> =
        h.reader.role("r").unwrap().unwrap().iter().map(|permission| permission.kind).collect();
    assert_eq!(kinds, [PermissionKind::Write, PermissionKind::Write, PermissionKind::ReadWrite]);
}

#[test]
fn users_outlive_a_restart_and_a_checkpoint() {
    let mut h = guarded();
    let reopened = open(&h.engine);
    assert_eq!(reopened.reader().auth_status(), h.reader.auth_status());
    let chunks = crate::checkpoint::chunks(&h.kv);
    let mut other = Harness::new();
    other.kv.install(h.kv.applied(), |index| chunks.get(index as usize).cloned()).unwrap();
    assert_eq!(other.kv.digest().unwrap(), h.kv.digest().unwrap());
    assert_eq!(other.reader.auth_status(), h.reader.auth_status());
    assert!(other.reader.by(user("ann", 99)).range(&range("z", "")).is_err());
    assert!(h.run_by("ann", put_with("z", |_| {})).is_err());
}

#[test]
fn hashes_are_never_printed() {
    let text = format!("{:?}", (user_add("ann"), enable()));
    assert!(!text.contains("hash") && !text.contains("signs"), "{text}");
}
