//! Name constraints: the names for which a CA may issue certificates (RFC 5280 §4.2.1.10).

use std::fmt;
use std::mem::discriminant;
use std::net::IpAddr;

use crate::refusal::Cause;

/// Bounds the work for one certificate under one CA. Go has the same limit.
const COMPARISONS_MAX: usize = 250_000;

/// A subject alternative name, or in a constraint the root of a subtree of such names.
#[derive(Debug)]
pub(crate) enum Name {
    /// In lower case.
    Dns(String),
    /// An address; in a constraint, followed by its mask.
    Ip(Vec<u8>),
    Email(String),
    /// In lower case; in a constraint, only a domain.
    Uri(String),
}

/// The default permits every name.
#[derive(Debug, Default)]
pub(crate) struct Constraints {
    permitted: Vec<Name>,
    excluded: Vec<Name>,
}

impl Constraints {
    /// Refuses subtrees that could match nothing: as exclusions they would be silently without effect.
    pub(crate) fn new(permitted: Vec<Name>, excluded: Vec<Name>) -> Result<Constraints, &'static str> {
        let is_subtree =
            |domain: &str| domain.is_empty() || is_domain(domain.strip_prefix('.').unwrap_or(domain));
        let is_valid = |subtree: &Name| match subtree {
            Name::Dns(domain) | Name::Uri(domain) => is_subtree(domain),
            Name::Email(text) => is_subtree(text.rsplit_once('@').map_or(text, |(_, domain)| domain)),
            Name::Ip(bytes) => matches!(bytes.len(), 8 | 32),
        };
        if !permitted.iter().chain(&excluded).all(is_valid) {
            return Err("one of its name constraints is neither a domain nor an address range");
        }
        Ok(Constraints { permitted, excluded })
    }

    /// Each name must lie in no excluded subtree, and in a permitted one if any of its type is listed.
    pub(crate) fn check(&self, names: &[Name]) -> Result<(), Cause> {
        if names.len().saturating_mul(self.permitted.len() + self.excluded.len()) > COMPARISONS_MAX {
            return Err(Cause::TooComplex);
        }
        match names.iter().find(|name| !self.allows(name)) {
            Some(name) => Err(Cause::NameConstraint { name: name.to_string() }),
            None => Ok(()),
        }
    }

    /// A name that cannot be compared with a subtree of its type counts as excluded, and as not permitted.
    fn allows(&self, name: &Name) -> bool {
        let same_type = |subtree: &&Name| discriminant(*subtree) == discriminant(name);
        let mut excluded = self.excluded.iter().filter(same_type);
        if excluded.any(|subtree| name.is_within(subtree) != Some(false) || name.can_stand_for(subtree)) {
            return false;
        }
        let mut permitted = self.permitted.iter().filter(same_type).peekable();
        permitted.peek().is_none() || permitted.any(|subtree| name.is_within(subtree) == Some(true))
    }
}

impl Name {
    /// The address, if this is one. IPv4 that is written as IPv6 comes back as IPv4.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        let Name::Ip(bytes) = self else { return None };
        let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
        v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok().map(|ip| ip.to_canonical())
    }

    /// `None` if this name is malformed.
    fn is_within(&self, subtree: &Name) -> Option<bool> {
        match (self, subtree) {
            (Name::Dns(host), Name::Dns(domain)) => is_in_domain(host, domain),
            (Name::Uri(uri), Name::Uri(domain)) => is_in_domain(host_of(uri)?, domain),
            (Name::Email(mailbox), Name::Email(subtree)) => {
                let (user, host) =
                    mailbox.rsplit_once('@').filter(|(user, _)| !user.contains(['"', '\\']))?;
                match subtree.rsplit_once('@') {
                    Some((only_user, only_host)) => {
                        Some(user == only_user && host.eq_ignore_ascii_case(only_host))
                    }
                    None => is_in_domain(&host.to_ascii_lowercase(), &subtree.to_ascii_lowercase()),
                }
            }
            (Name::Ip(_), Name::Ip(range)) => {
                let address = match self.address()? {
                    IpAddr::V4(v4) => v4.octets().to_vec(),
                    IpAddr::V6(v6) => v6.octets().to_vec(),
                };
                let (network, mask) = range.split_at(range.len() / 2);
                let agrees = |at: usize| (address[at] ^ network[at]) & mask[at] == 0;
                Some(address.len() == network.len() && (0..address.len()).all(agrees))
            }
            _ => Some(false),
        }
    }

    /// Whether this is a wildcard that matches the root of `subtree`: `*.a.com` would evade an exclusion of `b.a.com`.
    fn can_stand_for(&self, subtree: &Name) -> bool {
        let (Name::Dns(pattern), Name::Dns(domain)) = (self, subtree) else { return false };
        let parent = domain.split_once('.').map_or("", |(_, parent)| parent);
        pattern.strip_prefix("*.").or((pattern == "*").then_some("")) == Some(parent)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self, self.address()) {
            (Name::Dns(text) | Name::Email(text) | Name::Uri(text), _) => {
                write!(f, "{}", text.escape_debug())
            }
            (Name::Ip(_), Some(address)) => write!(f, "{address}"),
            (Name::Ip(bytes), None) => write!(f, "{bytes:?}"),
        }
    }
}

/// A domain holds itself and all below it; with a leading dot, only what is below it; the empty one, everything.
fn is_in_domain(host: &str, domain: &str) -> Option<bool> {
    let is_at_label = |before: &str| {
        domain.is_empty() || domain.starts_with('.') || before.is_empty() || before.ends_with('.')
    };
    is_domain(host).then(|| host.strip_suffix(domain).is_some_and(is_at_label))
}

fn is_domain(text: &str) -> bool {
    text.split('.').all(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// The host name of a URI; `None` if it has none, or an address in its place.
fn host_of(uri: &str) -> Option<&str> {
    let authority = uri.split_once(':')?.1.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?.split(':').next()?;
    (!host.contains(['[', '%', '\\']) && host.parse::<IpAddr>().is_err()).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row: a subtree, a name, whether the name passes if the subtree is permitted, and if it is excluded.
    #[test]
    fn names_are_held_against_subtrees_of_their_type() {
        let dns = |text: &str| Name::Dns(text.to_owned());
        let uri = |text: &str| Name::Uri(text.to_owned());
        let email = |text: &str| Name::Email(text.to_owned());
        let ten = || Name::Ip(vec![10, 0, 0, 0, 255, 0, 0, 0]);
        let mapped = [&[0; 10][..], &[255, 255, 10, 1, 2, 3]].concat();
        for (subtree, name, if_permitted, if_excluded) in [
            (dns("a.com"), dns("a.com"), true, false),
            (dns("a.com"), dns("x.y.a.com"), true, false),
            (dns("a.com"), dns("xa.com"), false, true),
            (dns("a.com"), dns("a.com.org"), false, true),
            (dns(".a.com"), dns("a.com"), false, true),
            (dns(".a.com"), dns("*.a.com"), true, false),
            (dns(""), dns("a.com"), true, false),
            (dns("b.a.com"), dns("*.a.com"), false, false),
            (dns("a.com"), dns("x.a.com."), false, false),
            (dns("a.com"), dns("b.com\0.a.com"), false, false),
            (dns("a.com"), email("ann@b.com"), true, true),
            (ten(), Name::Ip(vec![10, 1, 2, 3]), true, false),
            (ten(), Name::Ip(vec![11, 1, 2, 3]), false, true),
            (ten(), Name::Ip(mapped), true, false),
            (ten(), Name::Ip(vec![10; 16]), false, true),
            (ten(), Name::Ip(vec![10; 5]), false, false),
            (email("a.com"), email("ann@A.com"), true, false),
            (email("ann@a.com"), email("bob@a.com"), false, true),
            (email("a.com"), email("a.com"), false, false),
            (uri("a.com"), uri("spiffe://x.a.com:1/y"), true, false),
            (uri("a.com"), uri("https://a.com@b.com/a.com"), false, true),
            (uri("a.com"), uri("urn:a.com"), false, false),
            (uri("a.com"), uri("https://10.0.0.1/"), false, false),
        ] {
            let row = format!("{name:?} under {subtree:?}");
            let permitting = Constraints::new(vec![subtree], Vec::new()).unwrap();
            assert_eq!(permitting.allows(&name), if_permitted, "permitted: {row}");
            let excluding = Constraints::new(Vec::new(), permitting.permitted).unwrap();
            assert_eq!(excluding.allows(&name), if_excluded, "excluded: {row}");
        }
    }

    #[test]
    fn a_subtree_that_can_match_nothing_is_malformed() {
        for subtree in [Name::Dns("a.com.".to_owned()), Name::Ip(vec![10, 0, 0, 0])] {
            assert!(Constraints::new(Vec::new(), vec![subtree]).is_err());
        }
    }
}
