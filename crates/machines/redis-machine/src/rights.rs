//! What a user who is not an administrator may do. It travels with each batch, so that scripts are checked too.

use bytes::Bytes;
use types::{Reader, Wire, WireError};

use crate::acl::Acl;
use crate::glob::literal_prefix;

/// Stands where the number of readable ranges would, before [`CommandRights`]. No older entry has so many.
const HAS_COMMAND_RIGHTS: u32 = u32::MAX;
/// The same before an [`Acl`], which comes first.
const HAS_ACL: u32 = u32::MAX - 1;

/// The keys and channels that a user may read and write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    read: Vec<KeyRange>,
    write: Vec<KeyRange>,
    /// With these, listings show the readable keys. Without them, they need the right to every key. Set them only once the cluster
    /// has `Feature::ScopedPermissions`.
    pub commands: Option<CommandRights>,
    /// With this, the user's commands and channels are those that it names, and keys are checked as in Redis. It needs
    /// `Feature::AclUsers`.
    pub acl: Option<Acl>,
}

/// Which commands a user may run, whatever their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandRights {
    /// What is refused: categories, and single commands as `command:NAME`.
    pub denied: Vec<String>,
    /// Whether the administrative commands that only report are allowed.
    pub monitors: bool,
}

/// The keys from `start` up to, but without, `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The first key.
    pub start: Bytes,
    /// `None` is no upper bound.
    pub end: Option<Bytes>,
}

types::wire_fields! {
    CommandRights { denied, monitors }
    KeyRange { start, end }
}

impl Wire for Rights {
    fn encode(&self, out: &mut Vec<u8>) {
        if let Some(acl) = &self.acl {
            HAS_ACL.encode(out);
            acl.encode(out);
        }
        if let Some(commands) = &self.commands {
            HAS_COMMAND_RIGHTS.encode(out);
            commands.encode(out);
        }
        self.read.encode(out);
        self.write.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Rights, WireError> {
        let (acl, first) = match u32::decode(input)? {
            HAS_ACL => (Some(Acl::decode(input)?), u32::decode(input)?),
            first => (None, first),
        };
        let (commands, read) = match first {
            HAS_COMMAND_RIGHTS => (Some(CommandRights::decode(input)?), Vec::decode(input)?),
            count => (None, (0..count).map(|_| KeyRange::decode(input)).collect::<Result<_, _>>()?),
        };
        Ok(Rights { read, write: Vec::decode(input)?, commands, acl })
    }
}

/// Reading or writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Reading a key, or subscribing to a channel.
    Read,
    /// Changing a key, or publishing to a channel.
    Write,
}

impl KeyRange {
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }
}

/// No range can start below the key "\0", which therefore stands for the empty key too.
pub(crate) fn lowest_if_empty(key: &[u8]) -> &[u8] {
    if key.is_empty() { b"\0" } else { key }
}

impl Rights {
    /// Adds a range.
    pub fn grant(&mut self, access: Access, range: KeyRange) {
        match access {
            Access::Read => self.read.push(range),
            Access::Write => self.write.push(range),
        }
    }

    /// Whether `key` is in a granted range, or matches a granted pattern.
    pub fn allows(&self, access: Access, key: &[u8]) -> bool {
        let Some(acl) = &self.acl else { return self.has_in_range(access, key) };
        self.has_in_range(access, lowest_if_empty(key)) || acl.allows_key(access, key)
    }

    /// Without an [`Acl`], a channel needs the same rights as a key of its name.
    pub(crate) fn allows_channel(&self, access: Access, name: &[u8]) -> bool {
        self.acl.as_ref().map_or_else(|| self.allows(access, name), |acl| acl.allows_channel(name))
    }

    /// Without an [`Acl`], subscribing to a pattern needs the rights to all keys that it could match.
    pub(crate) fn allows_channel_pattern(&self, pattern: &[u8]) -> bool {
        match &self.acl {
            Some(acl) => acl.allows_channel_pattern(pattern),
            None => self.allows_prefix(Access::Read, literal_prefix(pattern)),
        }
    }

    fn has_in_range(&self, access: Access, key: &[u8]) -> bool {
        self.ranges(access).iter().any(|range| range.contains(key))
    }

    /// Whether `SCAN`, `KEYS` and `RANDOMKEY` show `key`, once they are allowed to run.
    pub fn lists(&self, key: &[u8]) -> bool {
        if self.acl.is_some() {
            return self.allows(Access::Read, key) || self.allows(Access::Write, key);
        }
        self.commands.is_none() || self.allows(Access::Read, lowest_if_empty(key))
    }

    /// Whether one granted range holds every key that starts with `prefix`.
    pub fn allows_prefix(&self, access: Access, prefix: &[u8]) -> bool {
        let ends_after = |end: &[u8]| prefix < end && !end.starts_with(prefix);
        // No range can start below the key "\0", which therefore stands for the lowest one.
        let starts_before = |start: &[u8]| start <= prefix || start == b"\0";
        self.ranges(access)
            .iter()
            .any(|range| starts_before(&range.start) && range.end.as_deref().is_none_or(ends_after))
    }

    pub(crate) fn ranges(&self, access: Access) -> &[KeyRange] {
        match access {
            Access::Read => &self.read,
            Access::Write => &self.write,
        }
    }
}
