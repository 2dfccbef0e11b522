//! The binary form of changes, as they stand in the log: a tag byte and the fields in order.

use bytes::Bytes;
use types::{Reader, Wire, WireError};

use crate::users::{AuthChange, Permission, Secret};

impl Wire for AuthChange {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            AuthChange::Enable { token_secret } => tagged(1, &[token_secret], out),
            AuthChange::Disable => tagged(2, &[], out),
            AuthChange::UserAdd { name, password } => tagged(3, &[name, password], out),
            AuthChange::UserDelete { name } => tagged(4, &[name], out),
            AuthChange::UserChangePassword { name, password } => tagged(5, &[name, password], out),
            AuthChange::UserGrantRole { user, role } => tagged(6, &[user, role], out),
            AuthChange::UserRevokeRole { user, role } => tagged(7, &[user, role], out),
            AuthChange::Credential { user, change } => tagged(12, &[user, change], out),
            AuthChange::Scoped { role, grant, revokes } => tagged(13, &[role, grant, revokes], out),
            AuthChange::Acl(change) => tagged(14, &[change], out),
            AuthChange::RoleAdd { name } => tagged(8, &[name], out),
            AuthChange::RoleDelete { name } => tagged(9, &[name], out),
            AuthChange::RoleGrantPermission { role, permission } => tagged(10, &[role, permission], out),
            AuthChange::RoleRevokePermission { role, key, range_end } => {
                tagged(11, &[role, key, range_end], out);
            }
        }
    }

    fn decode(input: &mut Reader) -> Result<AuthChange, WireError> {
        let tag = u8::decode(input)?;
        let mut text = || String::decode(input);
        Ok(match tag {
            1 => AuthChange::Enable { token_secret: Secret::decode(input)? },
            2 => AuthChange::Disable,
            3 => AuthChange::UserAdd { name: text()?, password: Option::decode(input)? },
            4 => AuthChange::UserDelete { name: text()? },
            5 => AuthChange::UserChangePassword { name: text()?, password: Secret::decode(input)? },
            6 => AuthChange::UserGrantRole { user: text()?, role: text()? },
            7 => AuthChange::UserRevokeRole { user: text()?, role: text()? },
            8 => AuthChange::RoleAdd { name: text()? },
            9 => AuthChange::RoleDelete { name: text()? },
            10 => AuthChange::RoleGrantPermission { role: text()?, permission: Permission::decode(input)? },
            11 => AuthChange::RoleRevokePermission {
                role: text()?,
                key: Bytes::decode(input)?,
                range_end: Bytes::decode(input)?,
            },
            12 => AuthChange::Credential { user: text()?, change: Wire::decode(input)? },
            13 => AuthChange::Scoped {
                role: text()?,
                grant: Wire::decode(input)?,
                revokes: bool::decode(input)?,
            },
            14 => AuthChange::Acl(Wire::decode(input)?),
            tag => return Err(WireError::Tag { what: "change of users and roles", tag }),
        })
    }
}

/// A field of any kind.
trait Field {
    fn put(&self, out: &mut Vec<u8>);
}

impl<T: Wire> Field for T {
    fn put(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }
}

fn tagged(tag: u8, fields: &[&dyn Field], out: &mut Vec<u8>) {
    out.push(tag);
    fields.iter().for_each(|field| field.put(out));
}
