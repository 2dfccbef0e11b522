//! Users and roles as they stand in the engine.

use bytes::Bytes;
use storage::EngineError;
use types::{Reader, Wire, WireError};

use crate::NAME_LEN_MAX;
use crate::layout::{AUTH, GRANTS, ROLE, TOKEN_SECRET_KEY, USER, named_bounds, named_key, undecodable};
use crate::store::Store;
use crate::users::{AclState, Grant, Permission, PermissionKind, Secret, User};

pub(crate) fn user(store: &Store, name: &str) -> Result<Option<User>, EngineError> {
    row(store, USER, name)?.map(|row| decode(row, "user")).transpose()
}

pub(crate) fn role(store: &Store, name: &str) -> Result<Option<Vec<Permission>>, EngineError> {
    row(store, ROLE, name)?.map(|row| decode(row, "role")).transpose()
}

pub(super) fn grants(store: &Store, role: &str) -> Result<Vec<Grant>, EngineError> {
    row(store, GRANTS, role)?.map_or(Ok(Vec::new()), |row| decode(row, "grant"))
}

/// The roles that have scoped permissions, sorted, and those.
pub(crate) fn all_grants(store: &Store) -> Result<Vec<(String, Vec<Grant>)>, EngineError> {
    named(store, GRANTS, "grant")
}

/// Names come from requests, tokens and certificates: the engine is not asked for one that it cannot hold.
fn row(store: &Store, kind: u8, name: &str) -> Result<Option<Bytes>, EngineError> {
    if name.len() > NAME_LEN_MAX { Ok(None) } else { store.get(AUTH, &named_key(kind, name)) }
}

/// Every user's name, sorted, and the user.
pub(crate) fn users(store: &Store) -> Result<Vec<(String, User)>, EngineError> {
    named(store, USER, "user")
}

/// Every role's name, sorted, and its permissions.
pub(crate) fn roles(store: &Store) -> Result<Vec<(String, Vec<Permission>)>, EngineError> {
    named(store, ROLE, "role")
}

pub(crate) fn token_secret(store: &Store) -> Result<Option<Secret>, EngineError> {
    Ok(store.get(AUTH, TOKEN_SECRET_KEY)?.map(Secret))
}

pub(super) fn put_user(store: &mut Store, name: &str, user: &User) {
    store.put(AUTH, named_key(USER, name), user.to_bytes());
}

pub(super) fn put_role(store: &mut Store, name: &str, permissions: &Vec<Permission>) {
    store.put(AUTH, named_key(ROLE, name), permissions.to_bytes());
}

/// Whether a store can read this row.
pub(crate) fn is_auth_row(key: &Bytes, value: Bytes) -> bool {
    let is_name = |name: &[u8]| std::str::from_utf8(name).is_ok();
    match key.split_first() {
        Some((&USER, name)) => is_name(name) && User::from_bytes(value).is_ok(),
        Some((&ROLE, name)) => is_name(name) && Vec::<Permission>::from_bytes(value).is_ok(),
        Some((&GRANTS, name)) => is_name(name) && Vec::<Grant>::from_bytes(value).is_ok(),
        _ => key == TOKEN_SECRET_KEY,
    }
}

fn named<T: Wire>(store: &Store, kind: u8, what: &'static str) -> Result<Vec<(String, T)>, EngineError> {
    let rows = store.scan(AUTH, named_bounds(kind)).map(|row| {
        let (key, value) = row?;
        let name = String::from_utf8(key.slice(1..).to_vec()).map_err(|_| undecodable(what))?;
        Ok((name, decode(value, what)?))
    });
    rows.collect()
}

fn decode<T: Wire>(row: Bytes, what: &'static str) -> Result<T, EngineError> {
    T::from_bytes(row).map_err(|_| undecodable(what))
}

impl Wire for Secret {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Secret, WireError> {
        Ok(Secret(Bytes::decode(input)?))
    }
}

impl Wire for User {
    fn encode(&self, out: &mut Vec<u8>) {
        self.password.encode(out);
        self.since.encode(out);
        self.roles.encode(out);
        // Without these, the row is that of version 1.
        if self.old_password.is_some() || !self.tokens.is_empty() || self.acl.is_some() {
            self.old_password.encode(out);
            self.tokens.encode(out);
        }
        // Without this, it is that of versions 2 and 3.
        if let Some(acl) = &self.acl {
            acl.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<User, WireError> {
        let (password, since, roles) = (Option::decode(input)?, u64::decode(input)?, Vec::decode(input)?);
        let (old_password, tokens) = match input.remaining() {
            0 => (None, Vec::new()),
            _ => (Option::decode(input)?, Vec::decode(input)?),
        };
        let acl = (input.remaining() > 0).then(|| AclState::decode(input)).transpose()?;
        Ok(User { password, since, roles, old_password, tokens, acl })
    }
}

/// The order is part of the form: append only.
const KINDS: [PermissionKind; 3] = [PermissionKind::Read, PermissionKind::Write, PermissionKind::ReadWrite];

impl Wire for Permission {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(KINDS.iter().position(|kind| *kind == self.kind).expect("every kind is listed") as u8);
        self.key.encode(out);
        self.range_end.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Permission, WireError> {
        let tag = u8::decode(input)?;
        let kind = KINDS.get(usize::from(tag)).ok_or(WireError::Tag { what: "kind of permission", tag })?;
        Ok(Permission { kind: *kind, key: Bytes::decode(input)?, range_end: Bytes::decode(input)? })
    }
}
