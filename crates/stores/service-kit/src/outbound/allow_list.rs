//! The hosts and address ranges of `--allow-outbound`.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// Where services may connect. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowList {
    /// In lower case, without a final dot.
    names: Vec<String>,
    ranges: Vec<IpNet>,
}

/// An entry that is neither a host name, an address nor a range.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a host name, an IP address or a CIDR range")]
pub struct AllowListError(String);

impl AllowList {
    /// For a location that the operator has named to a command.
    pub fn everything() -> AllowList {
        AllowList {
            names: Vec::new(),
            ranges: vec![IpNet::V4(Default::default()), IpNet::V6(Default::default())],
        }
    }

    /// Whether `host` is allowed whatever it resolves to.
    pub(super) fn allows_unresolved(&self, host: &str) -> bool {
        let allows_all = || AllowList::everything().ranges.iter().all(|range| self.ranges.contains(range));
        host.parse()
            .map_or_else(|_| self.has_name(host) || allows_all(), |address| self.allows(host, address))
    }

    /// Whether a connection to `address`, which `host` resolved to, is allowed.
    pub fn allows(&self, host: &str, address: IpAddr) -> bool {
        self.has_name(host) || self.ranges.iter().any(|range| range.contains(&address.to_canonical()))
    }

    fn has_name(&self, host: &str) -> bool {
        self.names.iter().any(|name| name.eq_ignore_ascii_case(host.trim_end_matches('.')))
    }
}

impl FromStr for AllowList {
    type Err = AllowListError;

    /// Reads entries that are separated by commas.
    fn from_str(text: &str) -> Result<AllowList, AllowListError> {
        let mut list = AllowList::default();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let address = entry.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
            match entry.parse::<IpNet>().ok().or(address.ok().map(IpNet::from)) {
                Some(range) => list.ranges.push(range),
                None if is_host_name(entry) => {
                    list.names.push(entry.trim_end_matches('.').to_ascii_lowercase())
                }
                None => return Err(AllowListError(entry.to_owned())),
            }
        }
        Ok(list)
    }
}

/// Only digits and dots are a mistyped address, which resolvers would read in surprising ways.
fn is_host_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        && text.bytes().any(|byte| byte.is_ascii_alphabetic())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_allowed_by_its_name_or_by_its_resolved_address() {
        let list: AllowList = "DB.example., 192.0.2.0/24, [::1]".parse().unwrap();
        let allows = |host, address: &str| list.allows(host, address.parse().unwrap());
        assert!(allows("db.example", "198.51.100.1"));
        assert!(allows("other.example", "192.0.2.7") && allows("other.example", "::ffff:192.0.2.7"));
        assert!(allows("::1", "::1"));
        assert!(!allows("other.example", "198.51.100.1") && !allows("x.db.example", "198.51.100.1"));
        assert!(!AllowList::default().allows("localhost", "127.0.0.1".parse().unwrap()));
    }

    #[test]
    fn ports_urls_and_mistyped_addresses_are_refused() {
        for entry in ["db:5432", "http://db", "192.0.2", "192.0.2.0/33", "*"] {
            assert!(entry.parse::<AllowList>().unwrap_err().to_string().contains(entry));
        }
    }
}
