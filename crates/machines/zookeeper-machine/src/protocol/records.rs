//! The records that several packets have.

use super::jute::{Decoder, Encode, Malformed};

/// The number of a write. It rises with the order of writes.
pub type Zxid = i64;

/// Names a client's session; never 0.
pub type SessionId = i64;

/// One entry of a node's access control list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// What it allows: bits of [`permission`](super::permission).
    pub permissions: i32,
    /// How `id` is to be read, such as `world` or `digest`.
    pub scheme: String,
    /// Whom it allows that.
    pub id: String,
}

impl Acl {
    /// `world:anyone` with these permissions.
    pub fn anyone(permissions: i32) -> Acl {
        Acl { permissions, scheme: "world".to_owned(), id: "anyone".to_owned() }
    }

    /// Reads a list.
    pub fn decode_list(input: &mut Decoder<'_>) -> Result<Vec<Acl>, Malformed> {
        input.vector(|input| {
            Ok(Acl { permissions: input.int()?, scheme: input.string()?.into(), id: input.string()?.into() })
        })
    }

    /// Appends a list.
    pub fn encode_list(list: &[Acl], out: &mut Vec<u8>) {
        out.vector(list, |out, entry| {
            out.int(entry.permissions);
            out.string(&entry.scheme);
            out.string(&entry.id);
        });
    }
}

/// A node's metadata as clients see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// The write that created it.
    pub czxid: Zxid,
    /// The write that last set its data.
    pub mzxid: Zxid,
    /// When it was created, in milliseconds since the Unix epoch.
    pub ctime: i64,
    /// When its data was last set.
    pub mtime: i64,
    /// How often its data was set.
    pub version: i32,
    /// How often a child was created or deleted.
    pub cversion: i32,
    /// How often its ACL was set.
    pub aversion: i32,
    /// Its session if it is ephemeral, or else 0.
    pub ephemeral_owner: SessionId,
    /// The size of its data.
    pub data_length: i32,
    /// How many children it has.
    pub num_children: i32,
    /// The write that last created or deleted a child.
    pub pzxid: Zxid,
}

impl Stat {
    /// Reads one.
    pub fn decode(input: &mut Decoder<'_>) -> Result<Stat, Malformed> {
        Ok(Stat {
            czxid: input.long()?,
            mzxid: input.long()?,
            ctime: input.long()?,
            mtime: input.long()?,
            version: input.int()?,
            cversion: input.int()?,
            aversion: input.int()?,
            ephemeral_owner: input.long()?,
            data_length: input.int()?,
            num_children: input.int()?,
            pzxid: input.long()?,
        })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.long(self.czxid);
        out.long(self.mzxid);
        out.long(self.ctime);
        out.long(self.mtime);
        out.int(self.version);
        out.int(self.cversion);
        out.int(self.aversion);
        out.long(self.ephemeral_owner);
        out.int(self.data_length);
        out.int(self.num_children);
        out.long(self.pzxid);
    }
}
