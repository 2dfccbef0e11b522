//! Who a connection is, and what the cluster's roles allow it.

use std::net::{IpAddr, Ipv6Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use sha1::{Digest, Sha1};
use types::{Reader, Wire, WireError};

use super::path::CONFIG;
use crate::protocol::ErrorCode;

/// They are part of every command, so that each replica decides alike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// For the scheme `ip`.
    pub address: IpAddr,
    /// For the schemes `digest`, `sasl` and `x509`.
    pub identities: Vec<Identity>,
    /// The cluster user that it has logged in as, for the scheme `sasl`.
    pub user: Option<String>,
    /// They apply in addition to the ACLs.
    pub rights: Rights,
}

/// What a client has proved, in the form that an ACL has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub(crate) scheme: String,
    pub(crate) id: String,
}

/// What the cluster's roles allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rights {
    /// Authentication is off: only the ACLs decide.
    Unrestricted,
    /// The role `root`, which no ACL restricts.
    Superuser,
    /// These paths, as far as their ACLs agree.
    Paths(Vec<Grant>),
    /// Authentication is on, and the client has not logged in.
    Nothing,
}

/// Access to a range of paths, compared as bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Whether they may be read and watched.
    pub reads: bool,
    /// Whether they may be created, changed and deleted.
    pub writes: bool,
    /// The first path.
    pub start: Bytes,
    /// The first path that is not included, if there is one.
    pub end: Option<Bytes>,
}

impl Credentials {
    /// A client that has proved nothing, in a cluster without authentication.
    pub fn anonymous(address: IpAddr) -> Credentials {
        Credentials {
            address: address.to_canonical(),
            identities: Vec::new(),
            user: None,
            rights: Rights::Unrestricted,
        }
    }

    pub(crate) fn has_scheme(&self, scheme: &str) -> bool {
        self.identities.iter().any(|identity| identity.scheme == scheme)
    }
}

impl Identity {
    /// The scheme that marks the keyspace's super user. It passes every ACL, and no ACL can name it.
    pub(crate) const SUPER: &str = "super";

    /// That of whoever knows `user:password`.
    pub fn digest(secret: &str) -> Identity {
        let user = secret.split(':').next().unwrap_or_default();
        Identity {
            scheme: "digest".to_owned(),
            id: format!("{user}:{}", STANDARD.encode(Sha1::digest(secret))),
        }
    }

    /// That of a verified certificate.
    pub fn x509(subject: String) -> Identity {
        Identity { scheme: "x509".to_owned(), id: subject }
    }

    /// Without a digest's hash.
    pub(crate) fn user(&self) -> &str {
        match self.id.split_once(':') {
            Some((user, _)) if self.scheme == "digest" => user,
            _ => &self.id,
        }
    }
}

impl Rights {
    /// Every user may read `/zookeeper/config`, because Curator does at its start.
    pub(crate) fn check_read(&self, path: &str) -> Result<(), ErrorCode> {
        self.check(|grants| path == CONFIG || grants.iter().any(|grant| grant.reads && grant.covers(path)))
    }

    pub(crate) fn check_write(&self, path: &str) -> Result<(), ErrorCode> {
        self.check(|grants| grants.iter().any(|grant| grant.writes && grant.covers(path)))
    }

    /// Also allows the ancestors of a granted range: clients look for each of them before they create a node.
    pub(crate) fn check_exists(&self, path: &str) -> Result<(), ErrorCode> {
        self.check(|grants| {
            let below = format!("{}/", path.trim_end_matches('/'));
            path == CONFIG
                || grants.iter().any(|grant| grant.covers(path) || grant.start.starts_with(below.as_bytes()))
        })
    }

    pub(crate) fn check_login(&self) -> Result<(), ErrorCode> {
        self.check(|_| true)
    }

    fn check(&self, allows: impl FnOnce(&[Grant]) -> bool) -> Result<(), ErrorCode> {
        match self {
            Rights::Unrestricted | Rights::Superuser => Ok(()),
            Rights::Paths(grants) if allows(grants) => Ok(()),
            Rights::Paths(_) | Rights::Nothing => Err(ErrorCode::NoAuth),
        }
    }
}

impl Grant {
    fn covers(&self, path: &str) -> bool {
        self.start[..] <= *path.as_bytes() && self.end.as_ref().is_none_or(|end| *path.as_bytes() < end[..])
    }
}

types::wire_fields! {
    Identity { scheme, id }
    Grant { reads, writes, start, end }
}

impl Wire for Credentials {
    fn encode(&self, out: &mut Vec<u8>) {
        let address = match self.address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        address.to_bits().encode(out);
        self.identities.encode(out);
        self.user.encode(out);
        self.rights.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Credentials, WireError> {
        Ok(Credentials {
            address: Ipv6Addr::from_bits(u128::decode(input)?).to_canonical(),
            identities: Wire::decode(input)?,
            user: Wire::decode(input)?,
            rights: Wire::decode(input)?,
        })
    }
}

types::wire_enum!(Rights as "rights" {
    0 => Unrestricted,
    1 => Superuser,
    2 => Paths(grants),
    3 => Nothing,
});
