//! Which ACLs are valid, and whom they allow.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::credentials::{Credentials, Identity, Rights};
use crate::protocol::{Acl, ErrorCode, permission};

/// Every request walks the list of its node.
const ENTRIES_MAX: usize = 1_000;

/// Of one list. The scheme `auth` lets a few bytes of a request stand for many.
const LIST_BYTES_MAX: usize = 256 << 10;

/// What an entry counts besides its text.
const ENTRY_BYTES: usize = 32;

/// Below this size of all lists, unused ones are not looked for.
const PRUNE_AT_BYTES_MIN: usize = 1 << 20;

/// A list that any number of nodes share.
pub(crate) type SharedAcl = Arc<Vec<Acl>>;

/// Keeps one copy of each list in use. It is not part of the replicated state.
#[derive(Debug, Default)]
pub(crate) struct AclCache {
    lists: BTreeSet<SharedAcl>,
    size_bytes: usize,
    prune_at_bytes: usize,
}

impl AclCache {
    pub(crate) fn share(&mut self, list: Vec<Acl>) -> SharedAcl {
        if let Some(shared) = self.lists.get(&list) {
            return shared.clone();
        }
        if self.size_bytes >= self.prune_at_bytes {
            self.lists.retain(|shared| Arc::strong_count(shared) > 1);
            self.size_bytes = self.lists.iter().map(|list| acl_bytes(list)).sum();
            self.prune_at_bytes = PRUNE_AT_BYTES_MIN.max(2 * self.size_bytes);
        }
        self.size_bytes += acl_bytes(&list);
        let shared = Arc::new(list);
        self.lists.insert(shared.clone());
        shared
    }
}

impl Credentials {
    /// Fails unless `acl` gives this client at least one of `permissions`.
    pub(crate) fn check_acl(&self, acl: &[Acl], permissions: i32) -> Result<(), ErrorCode> {
        let allows = |entry: &Acl| entry.permissions & permissions != 0 && self.is_named_by(entry);
        // Only an import can bring an empty list. ZooKeeper treats that as open.
        if self.rights == Rights::Superuser
            || acl.is_empty()
            || acl.iter().any(allows)
            || self.has_scheme(Identity::SUPER)
        {
            return Ok(());
        }
        Err(ErrorCode::NoAuth)
    }

    /// The list that is stored when this client asks for `wanted`: without duplicates, and with its identities in place of `auth`.
    pub(crate) fn resolve_acl(&self, mut wanted: Vec<Acl>) -> Result<Vec<Acl>, ErrorCode> {
        if wanted.len() > 1 {
            let mut seen = BTreeSet::new();
            wanted.retain(|entry| seen.insert(entry.clone()));
        }
        let (mut resolved, mut size_bytes) = (Vec::new(), 0);
        for entry in wanted {
            let first_new = resolved.len();
            match entry.scheme.as_str() {
                "auth" if !self.identities.is_empty() => {
                    let named = |Identity { scheme, id }| Acl { permissions: entry.permissions, scheme, id };
                    let proved = self.identities.iter().filter(|identity| identity.scheme != Identity::SUPER);
                    resolved.extend(proved.cloned().map(named));
                }
                _ if entry.is_valid() => resolved.push(entry),
                _ => return Err(ErrorCode::InvalidAcl),
            }
            size_bytes += acl_bytes(&resolved[first_new..]);
            if resolved.len() > ENTRIES_MAX || size_bytes > LIST_BYTES_MAX {
                return Err(ErrorCode::InvalidAcl);
            }
        }
        if resolved.is_empty() { Err(ErrorCode::InvalidAcl) } else { Ok(resolved) }
    }

    fn is_named_by(&self, Acl { scheme, id, .. }: &Acl) -> bool {
        match scheme.as_str() {
            "world" => id == "anyone",
            "ip" => Network::parse(id).is_some_and(|network| network.contains(self.address)),
            "sasl" if self.user.as_ref() == Some(id) => true,
            _ => self.identities.iter().any(|identity| identity.scheme == *scheme && identity.id == *id),
        }
    }
}

/// The size of a list, as the quota and the limits count it.
pub(super) fn acl_bytes(acl: &[Acl]) -> usize {
    acl.iter().map(|entry| ENTRY_BYTES + entry.scheme.len() + entry.id.len()).sum()
}

/// The list as a client may see it: the hashes of passwords only if it may change the list.
pub(crate) fn visible_acl<'a>(acl: &'a [Acl], credentials: &Credentials) -> Cow<'a, [Acl]> {
    if credentials.check_acl(acl, permission::ADMIN).is_ok() {
        return Cow::Borrowed(acl);
    }
    let masked = |entry: &Acl| match entry.id.split_once(':') {
        Some((user, _)) if entry.scheme == "digest" => Acl { id: format!("{user}:x"), ..entry.clone() },
        _ => entry.clone(),
    };
    acl.iter().map(masked).collect()
}

impl Acl {
    /// Whether a node can be given this entry. No client matches any other.
    pub fn is_valid(&self) -> bool {
        let id = &self.id;
        match self.scheme.as_str() {
            "world" => id == "anyone",
            "digest" => id.trim_end_matches(':').matches(':').count() == 1,
            "ip" => Network::parse(id).is_some(),
            "x509" => id.contains('='),
            "sasl" => !id.is_empty(),
            _ => false,
        }
    }
}

/// An address, or `address/bits`.
struct Network {
    address: IpAddr,
    host_bits: u32,
}

impl Network {
    fn parse(text: &str) -> Option<Network> {
        let Some((address, prefix_bits)) = text.split_once('/') else {
            return Some(Network { address: text.parse().ok()?, host_bits: 0 });
        };
        let address: IpAddr = address.parse().ok()?;
        let bits = if address.is_ipv4() { u32::BITS } else { u128::BITS };
        Some(Network { address, host_bits: bits.checked_sub(prefix_bits.parse().ok()?)? })
    }

    fn contains(&self, address: IpAddr) -> bool {
        let difference = match (self.address, address) {
            (IpAddr::V4(network), IpAddr::V4(address)) => (network.to_bits() ^ address.to_bits()).into(),
            (IpAddr::V6(network), IpAddr::V6(address)) => network.to_bits() ^ address.to_bits(),
            _ => return false,
        };
        difference.unbounded_shr(self.host_bits) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_the_addresses_that_share_its_prefix() {
        let contains =
            |network, address: &str| Network::parse(network).unwrap().contains(address.parse().unwrap());
        assert!(contains("10.1.0.0/16", "10.1.255.3") && !contains("10.1.0.0/16", "10.2.0.0"));
        assert!(contains("10.0.0.1", "10.0.0.1") && !contains("10.0.0.1", "10.0.0.2"));
        assert!(contains("::/0", "fe80::1") && !contains("0.0.0.0/0", "::1"));
        assert!(
            ["10.0.0.0/33", "10.0.0", "host", "10.0.0.0/"].iter().all(|text| Network::parse(text).is_none())
        );
    }

    #[test]
    fn lists_that_no_node_uses_are_dropped() {
        let mut cache = AclCache::default();
        let kept = cache.share(vec![Acl::anyone(0)]);
        for permissions in 1..100 {
            cache.share(vec![Acl { id: "x".repeat(100_000), ..Acl::anyone(permissions) }]);
        }
        assert!(cache.lists.len() <= 12);
        assert!(Arc::ptr_eq(&kept, &cache.share(vec![Acl::anyone(0)])));
    }
}
