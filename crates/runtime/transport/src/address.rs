//! Parses peer URLs.

/// A URL that is not `http://host:port` or `https://host:port`.
#[derive(Debug, thiserror::Error)]
#[error("{url:?} cannot be used as a peer URL: {reason}")]
pub struct InvalidUrl {
    /// What was given.
    pub url: String,
    /// What is wrong with it.
    pub reason: &'static str,
}

/// Where a member can be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// Whether it is spoken to over TLS.
    pub is_secure: bool,
    /// `host:port`.
    pub authority: String,
}

impl Address {
    /// Reads `http://host:port` or `https://host:port`.
    ///
    /// # Errors
    /// [`InvalidUrl`] for anything else.
    pub fn of(url: &str) -> Result<Address, InvalidUrl> {
        let refused = |reason| InvalidUrl { url: url.to_owned(), reason };
        let (is_secure, rest) = match url.split_once("://") {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            _ => return Err(refused("it must begin with http:// or https://")),
        };
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        if authority.contains('/') {
            return Err(refused("it must not have a path"));
        }
        match authority.rsplit_once(':').map(|(host, port)| (host.is_empty(), port.parse::<u16>().is_ok())) {
            Some((false, true)) => Ok(Address { is_secure, authority: authority.to_owned() }),
            _ => Err(refused("it must name a host and a port, as in http://10.0.0.1:2380")),
        }
    }

    /// Without brackets around an IPv6 address.
    pub(crate) fn host(&self) -> &str {
        let host = self.authority.rsplit_once(':').map_or(&*self.authority, |(host, _)| host);
        host.trim_start_matches('[').trim_end_matches(']')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_are_checked_before_anything_starts() {
        let address = Address::of("https://[::1]:2380/").unwrap();
        assert_eq!((address.authority.as_str(), address.host()), ("[::1]:2380", "::1"));
        for bad in ["h:1", "ftp://h:1", "http://h", "http://:1", "http://h:99999", "http://h:1/path"] {
            assert!(Address::of(bad).is_err(), "{bad}");
        }
    }
}
