//! The URLs of a member: `http://HOST:PORT`, `https://HOST:PORT`, `unix://PATH` and `unixs://PATH`.
//!
//! The `url` crate is not used: it drops default ports and normalises hosts, and member ids are computed from the text as written.

use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use super::values;
use report::failure::Failure;

/// One address of a member, kept as it was written: that is what clients are told, and what ids are computed from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// Whether it uses TLS.
    pub is_secure: bool,
    /// Where it points.
    pub address: Address,
}

/// A URL without its scheme.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// An IPv6 host keeps its brackets.
    Tcp {
        /// A name or an IP address.
        host: String,
        /// 0 lets the system choose.
        port: u16,
    },
    /// The socket's path. etcd takes all that follows `://`, so `unix://name:0` is the file `name:0`.
    Unix(String),
}

impl Url {
    /// Parses one URL. `cite` is how messages name where it was set.
    ///
    /// # Errors
    /// It has none of the four forms.
    pub fn parse(text: &str, cite: &str) -> Result<Url, Failure> {
        let wrong =
            |why: &str, next: &str| Err(Failure::new(format_args!("{cite}: {text:?} {why}")).next(next));
        let Some((scheme, rest)) = text.split_once("://") else {
            return wrong("has no scheme", &format!("http://{text}"));
        };
        let scheme = scheme.to_ascii_lowercase();
        let is_secure = scheme.ends_with('s');
        match scheme.as_str() {
            "http" | "https" => {}
            "unix" | "unixs" if rest.is_empty() => return wrong("has no path", "unix:///run/etcd.sock"),
            "unix" | "unixs" => return Ok(Url { is_secure, address: Address::Unix(rest.to_owned()) }),
            _ => return wrong("is not an http, https, unix or unixs URL", "http://127.0.0.1:2379"),
        }
        if rest.contains("://") || rest.contains(char::is_whitespace) {
            return wrong("is not one URL", "separate URLs with commas");
        }
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        if authority.contains('/') {
            return wrong("has a path", "remove everything after the port");
        }
        let Some((host, port)) = authority.rsplit_once(':') else {
            return wrong("has no port", &format!("http://{authority}:2379"));
        };
        match port.parse() {
            Ok(port) if !host.is_empty() => {
                Ok(Url { is_secure, address: Address::Tcp { host: host.to_owned(), port } })
            }
            Ok(_) => wrong("has no host", &format!("http://0.0.0.0:{port}")),
            Err(_) => wrong("has no port from 0 to 65535", "http://127.0.0.1:2379"),
        }
    }

    /// Parses a comma-separated list and drops repetitions.
    ///
    /// # Errors
    /// As for `parse`, or the list has no URL.
    pub fn parse_list(text: &str, cite: &str) -> Result<Vec<Url>, Failure> {
        let mut urls = Vec::new();
        for url in values::list(text).map(|one| Url::parse(one, cite)) {
            let url = url?;
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        if urls.is_empty() {
            Err(Failure::new(format_args!("{cite}: {text:?} has no URL")))
        } else {
            Ok(urls)
        }
    }

    /// Checks that members can use the URL among themselves.
    ///
    /// # Errors
    /// It is a Unix socket.
    pub fn check_for_peers(&self, cite: &str) -> Result<(), Failure> {
        match self.address {
            Address::Tcp { .. } => Ok(()),
            Address::Unix(_) => Err(Failure::new(format_args!("{cite}: {self} cannot be a peer URL"))
                .next("use a TCP address, such as http://127.0.0.1:2380")),
        }
    }

    /// The name that a certificate needs: without brackets around an IPv6 address.
    pub fn host(&self) -> &str {
        match &self.address {
            Address::Tcp { host, .. } => host.trim_start_matches('[').trim_end_matches(']'),
            Address::Unix(_) => "localhost",
        }
    }

    /// Whether the host is `0.0.0.0` or `[::]`.
    pub fn is_wildcard(&self) -> bool {
        self.host().parse().is_ok_and(|address: IpAddr| address.is_unspecified())
    }

    /// Whether only this machine can reach it.
    pub fn is_local(&self) -> bool {
        self.host() == "localhost" || self.host().parse().is_ok_and(|address: IpAddr| address.is_loopback())
    }

    /// Whether both are spelled alike, or have the same scheme and resolve to a common address.
    pub fn is_equivalent(&self, other: &Url) -> bool {
        let resolve = |url: &Url| -> Vec<SocketAddr> {
            url.address.to_string().to_socket_addrs().map(Iterator::collect).unwrap_or_default()
        };
        let have_common = |ours: Vec<_>, theirs: Vec<_>| ours.iter().any(|address| theirs.contains(address));
        self == other || self.is_secure == other.is_secure && have_common(resolve(self), resolve(other))
    }
}

impl Address {
    /// Whether the system chooses the port, so that equal addresses are different sockets.
    pub fn is_ephemeral(&self) -> bool {
        matches!(self, Address::Tcp { port: 0, .. })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Tcp { host, port } => write!(f, "{host}:{port}"),
            Address::Unix(path) => f.write_str(path),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if matches!(self.address, Address::Unix(_)) { "unix" } else { "http" };
        write!(f, "{scheme}{}://{}", if self.is_secure { "s" } else { "" }, self.address)
    }
}

/// The URLs as a flag takes them.
pub fn join(urls: &[Url]) -> String {
    urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_read_and_written_the_same() {
        for text in [
            "http://localhost:2379",
            "https://[::1]:2380",
            "http://10.0.0.1:0",
            "unix://s:0",
            "unixs:///run/s",
        ] {
            assert_eq!(Url::parse(text, "--x").unwrap().to_string(), text);
        }
    }

    #[test]
    fn a_list_may_have_spaces_repetitions_and_a_trailing_comma() {
        let urls = Url::parse_list("HTTP://a:1/, https://b:2,http://a:1,", "--x").unwrap();
        assert_eq!(join(&urls), "http://a:1,https://b:2");
        assert!(Url::parse_list(",", "--x").is_err());
    }

    #[test]
    fn what_is_wrong_with_a_url_is_said() {
        let why = |text: &str| Url::parse(text, "--x").unwrap_err().to_string();
        assert!(why("localhost:2379").contains("has no scheme; help: http://localhost:2379"));
        assert!(why("tcp://a:1").contains("is not an http, https, unix or unixs URL"));
        assert!(why("http://a").contains("has no port"));
        assert!(why("http://:1").contains("has no host"));
        assert!(why("http://a:99999").contains("from 0 to 65535"));
        assert!(why("http://a:1/b").contains("has a path"));
        assert!(why("http://a:1 http://b:1").contains("separate URLs with commas"));
    }
}
