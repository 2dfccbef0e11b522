//! Lasting tokens, and two passwords during a rotation.

use etcd_machine::CredentialChange::{AddToken, DiscardOldPassword, RevokeToken, RotatePassword};
use etcd_machine::*;
use types::Wire;

use crate::harness::*;

#[test]
fn version_1_stores_no_credentials() {
    let mut h = with_ann();
    let before = h.reader.by(Caller::Server).auth_table(false).unwrap();
    assert_eq!(change(&mut h, add("ci")), Err(KvError::Undecodable));
    assert_eq!(h.reader.by(Caller::Server).auth_table(false).unwrap(), before);
}

#[test]
fn a_token_outlives_passwords_and_other_tokens_but_not_its_revocation_or_its_user() {
    let mut h = with_ann();
    h.upgrade();
    let [ci, web] = ["ci", "web"].map(|name| {
        change(&mut h, add(name)).unwrap();
        ann(&h).tokens.last().unwrap().login_revision()
    });
    run(&mut h, AuthChange::UserChangePassword { name: "ann".into(), password: secret("new") }).unwrap();
    assert_eq!(may_write(&mut h, [ci, web]), [true, true]);

    change(&mut h, RevokeToken("ci".into())).unwrap();
    change(&mut h, add("ci")).unwrap();
    assert_eq!(may_write(&mut h, [ci, web]), [false, true]);

    run(&mut h, AuthChange::UserDelete { name: "ann".into() }).unwrap();
    add_administrator(&mut h, "ann");
    assert_eq!(may_write(&mut h, [ci, web]), [false, false]);
}

#[test]
fn discarding_the_old_password_voids_only_its_logins() {
    let mut h = with_ann();
    h.upgrade();
    let before = h.reader.auth_status().revision;
    change(&mut h, RotatePassword(secret("new"))).unwrap();
    let logins = [before, ann(&h).old_password.unwrap().login_revision(), h.reader.auth_status().revision];
    assert_eq!(may_write(&mut h, logins), [true, true, true]);
    assert_eq!(change(&mut h, RotatePassword(secret("third"))), refused(CredentialError::TwoPasswords));

    change(&mut h, DiscardOldPassword).unwrap();
    assert_eq!(may_write(&mut h, logins), [false, false, true]);
    assert_eq!(change(&mut h, DiscardOldPassword), refused(CredentialError::NoOldPassword));
}

#[test]
fn tokens_are_unique_and_limited() {
    let mut h = with_ann();
    h.upgrade();
    for number in 0..TOKENS_MAX {
        change(&mut h, add(&number.to_string())).unwrap();
    }
    assert_eq!(change(&mut h, add("0")), refused(CredentialError::TokenExists));
    assert_eq!(change(&mut h, add("more")), refused(CredentialError::TooManyTokens));
    assert_eq!(change(&mut h, RevokeToken("more".into())), refused(CredentialError::TokenNotFound));
}

fn with_ann() -> Harness {
    let mut h = Harness::new();
    add_administrator(&mut h, "root");
    add_administrator(&mut h, "ann");
    run(&mut h, AuthChange::Enable { token_secret: secret("signs") }).unwrap();
    h
}

fn add_administrator(h: &mut Harness, name: &str) {
    run(h, AuthChange::UserAdd { name: name.into(), password: Some(secret("hash")) }).unwrap();
    run(h, AuthChange::UserGrantRole { user: name.into(), role: ROOT.into() }).unwrap();
}

fn ann(h: &Harness) -> User {
    h.reader.by(Caller::Server).user("ann").unwrap().unwrap()
}

fn may_write<const N: usize>(h: &mut Harness, logins: [u64; N]) -> [bool; N] {
    let write = |revision| Command::Put(put("k", "v")).by(Caller::User { name: "ann".into(), revision });
    logins.map(|revision| h.run_bytes(write(revision).to_bytes()).is_ok())
}

fn add(name: &str) -> CredentialChange {
    AddToken { name: name.into(), hash: secret(name), created: 0 }
}

fn change(h: &mut Harness, change: CredentialChange) -> Result<Response, KvError> {
    run(h, AuthChange::Credential { user: "ann".into(), change })
}

fn run(h: &mut Harness, change: AuthChange) -> Result<Response, KvError> {
    h.run_bytes(Command::Auth(change).by(Caller::Server).to_bytes())
}

fn refused(error: CredentialError) -> Result<Response, KvError> {
    Err(KvError::Auth(error.into()))
}

fn secret(text: &str) -> Secret {
    Secret(bytes(text))
}
