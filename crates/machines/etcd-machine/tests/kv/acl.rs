//! Users that Redis' `ACL` command manages.

use etcd_machine::*;
use types::Wire;

use crate::harness::*;

const ANN: &str = "ann@redis";

#[test]
fn an_older_version_stores_no_acl_users() {
    let mut h = Harness::new();
    assert_eq!(set(&mut h, false, &["a"]), Err(KvError::Undecodable));
    assert!(!h.reader.auth_table(false).unwrap().has_acl_rows());
    h.upgrade();
    set(&mut h, false, &["a"]).unwrap();
    assert!(h.reader.auth_table(false).unwrap().has_acl_rows());
}

#[test]
fn a_change_is_refused_if_any_user_has_changed_since_it_was_prepared() {
    let mut h = upgraded();
    let prepared = AclChange { name: ANN.into(), revision: revision(&h), account: Some(account(false, &[])) };
    run(&mut h, AuthChange::RoleAdd { name: "other".into() }).unwrap();
    assert_eq!(run(&mut h, AuthChange::Acl(prepared)), Err(AuthError::OldRevision.into()));
    assert_eq!(set(&mut h, false, &["a", "b", "c"]), Err(AuthError::InvalidManagement.into()));
    assert_eq!(h.reader.user(ANN).unwrap(), None);
}

#[test]
fn a_disabled_user_keeps_only_its_redis_connections() {
    let mut h = upgraded();
    set(&mut h, false, &["a"]).unwrap();
    let change = CredentialChange::AddToken { name: "ci".into(), hash: secret("sha"), created: 1 };
    run(&mut h, AuthChange::Credential { user: ANN.into(), change }).unwrap();
    let (password, token) = (revision(&h), ann(&h).tokens[0].login_revision());

    set(&mut h, true, &["a"]).unwrap();
    let certificate = revision(&h);
    assert_eq!([password, token, certificate].map(|login| holds(&h, login)), [false; 3]);
    assert!(is_connected(&h, password));

    set(&mut h, false, &["a"]).unwrap();
    assert_eq!([password, token, revision(&h)].map(|login| holds(&h, login)), [false, true, true]);
}

#[test]
fn a_removed_password_voids_its_logins_but_for_redis_connections() {
    let mut h = upgraded();
    set(&mut h, false, &["a"]).unwrap();
    let first = revision(&h);
    set(&mut h, false, &["a", "b"]).unwrap();
    assert!(holds(&h, first));

    set(&mut h, false, &["b", "c"]).unwrap();
    let (old, new) = (ann(&h).old_password.unwrap().login_revision(), revision(&h));
    assert_eq!([first, old, new].map(|login| holds(&h, login)), [false, true, true]);
    assert!(is_connected(&h, first));

    let change = CredentialChange::DiscardOldPassword;
    run(&mut h, AuthChange::Credential { user: ANN.into(), change }).unwrap();
    assert_eq!([first, old, new].map(|login| is_connected(&h, login)), [false, false, true]);
}

#[test]
fn a_user_without_a_password_can_get_one_and_goes_with_its_role() {
    let mut h = upgraded();
    set(&mut h, false, &[]).unwrap();
    run(&mut h, AuthChange::UserChangePassword { name: ANN.into(), password: secret("a") }).unwrap();
    assert_eq!(ann(&h).password, Some(secret("a")));
    assert_eq!(User::from_bytes(ann(&h).to_bytes()), Ok(ann(&h)));
    assert_eq!(h.reader.role_policy(ANN).unwrap().acl_in("redis").count(), 1);

    let login = revision(&h);
    run(&mut h, AuthChange::Acl(AclChange { name: ANN.into(), revision: login, account: None })).unwrap();
    assert!(h.reader.role(ANN).unwrap().is_none() && h.reader.grants().unwrap().is_empty());
    set(&mut h, false, &["a"]).unwrap();
    assert!(!is_connected(&h, login));
}

fn upgraded() -> Harness {
    let mut h = Harness::new();
    h.upgrade();
    h
}

fn secret(text: &str) -> Secret {
    Secret(bytes(text))
}

fn account(is_disabled: bool, passwords: &[&str]) -> AclAccount {
    let permission =
        Permission { kind: PermissionKind::ReadWrite, key: bytes("+@all"), range_end: bytes("") };
    let grants = vec![Grant { scope: Scope::Acl("redis".into()), permission }];
    AclAccount { is_disabled, passwords: passwords.iter().copied().map(secret).collect(), grants }
}

fn run(h: &mut Harness, change: AuthChange) -> Result<Response, KvError> {
    h.run(Command::Auth(change))
}

fn set(h: &mut Harness, is_disabled: bool, passwords: &[&str]) -> Result<Response, KvError> {
    let account = Some(account(is_disabled, passwords));
    run(h, AuthChange::Acl(AclChange { name: ANN.into(), revision: revision(h), account }))
}

fn revision(h: &Harness) -> u64 {
    h.reader.auth_status().revision
}

fn ann(h: &Harness) -> User {
    h.reader.user(ANN).unwrap().unwrap()
}

fn holds(h: &Harness, revision: u64) -> bool {
    h.reader.by(Caller::User { name: ANN.into(), revision }).policy().is_ok()
}

fn is_connected(h: &Harness, revision: u64) -> bool {
    h.reader.by(Caller::User { name: ANN.into(), revision }).connection_policy().is_ok()
}
