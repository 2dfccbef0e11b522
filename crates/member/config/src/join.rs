//! `--join`: addresses of the cluster, which may be peer ports or client ports, with or without a scheme.

use report::failure::Failure;

use crate::url::Url;
use crate::values;

/// Both readings of the addresses. They differ only where the scheme was left out.
#[derive(Clone, Debug, Default)]
pub struct Join {
    /// `HOST:PORT` has the scheme of this member's own peer URLs.
    pub as_peers: Vec<Url>,
    /// `HOST:PORT` has `http`. As with `--endpoints`, `--cacert` or `--cert` then turns TLS on.
    pub as_clients: Vec<Url>,
}

impl Join {
    /// `cite` is how messages name where it was set.
    pub(crate) fn parse(text: &str, cite: &str, own_peer_urls: &[Url]) -> Result<Join, Failure> {
        if text.is_empty() {
            return Ok(Join::default());
        }
        let with_scheme = |scheme: &str| {
            let complete = |address: &str| match address.contains("://") {
                true => address.to_owned(),
                false => format!("{scheme}://{address}"),
            };
            Url::parse_list(&Vec::from_iter(values::list(text).map(complete)).join(","), cite)
        };
        let as_clients = with_scheme("http")?;
        let peer_scheme = if own_peer_urls.iter().any(|url| url.is_secure) { "https" } else { "http" };
        Ok(Join { as_peers: with_scheme(peer_scheme)?, as_clients })
    }

    /// Whether the flag is not set.
    pub fn is_empty(&self) -> bool {
        self.as_peers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::url;

    #[test]
    fn an_address_without_a_scheme_uses_tls_as_a_peer_port_if_this_member_does() {
        let read = |text, own| {
            let join = Join::parse(text, "--join", &Url::parse_list(own, "").unwrap()).unwrap();
            [url::join(&join.as_peers), url::join(&join.as_clients)]
        };
        assert_eq!(read("a:1, [::1]:2", "http://me:1"), ["http://a:1,http://[::1]:2"; 2]);
        assert_eq!(read("a:1", "https://me:1"), ["https://a:1", "http://a:1"]);
        assert_eq!(read("http://a:1,https://b:2", "https://me:1"), ["http://a:1,https://b:2"; 2]);
    }

    #[test]
    fn a_value_that_names_no_port_is_refused() {
        for text in [",", "a", "a:1/path"] {
            assert!(Join::parse(text, "--join", &[]).is_err(), "{text}");
        }
    }
}
