//! Endpoints as etcdctl takes them: `HOST:PORT`, with or without `http://` or `https://`, and Unix sockets.

use report::failure::Failure;
use secret::SecretUrl;

/// What the address of a Unix socket starts with.
const UNIX: &str = "unix://";

/// Whether the endpoint's scheme asks for TLS.
pub fn is_secure(endpoint: &str) -> bool {
    ["https://", "unixs:"].iter().any(|scheme| strip_scheme(endpoint.trim(), scheme).is_some())
}

/// Whether an address from [`authority`] is a Unix socket.
pub fn is_unix(address: &str) -> bool {
    address.starts_with(UNIX)
}

/// The address to connect to: `HOST:PORT` or `unix://PATH`.
///
/// # Errors
/// The endpoint is neither.
pub fn authority(endpoint: &str) -> Result<String, Failure> {
    let endpoint = endpoint.trim();
    let wrong = |why: &str| {
        Failure::new(format_args!("endpoint {:?} {why}", SecretUrl::new(endpoint))).next(
            "--endpoints 127.0.0.1:2379, https://HOST:PORT or unix://PATH; separate several with commas",
        )
    };
    let without = |schemes: &[&str]| schemes.iter().find_map(|scheme| strip_scheme(endpoint, scheme));
    // `unix:2379` is a port on a host called unix.
    let is_path = |path: &&str| endpoint.contains('/') || path.parse::<u16>().is_err();
    if let Some(path) = without(&[UNIX, "unixs://", "unix:", "unixs:"]).filter(is_path) {
        return if path.is_empty() { Err(wrong("has no socket path")) } else { Ok(format!("{UNIX}{path}")) };
    }
    let rest = without(&["http://", "https://"]);
    if rest.is_none() && endpoint.contains("://") {
        return Err(wrong("has an unknown scheme"));
    }
    let rest = rest.unwrap_or(endpoint).trim_end_matches('/');
    if rest.contains(|c: char| c.is_whitespace() || c == ';') {
        return Err(wrong("contains a space or a semicolon"));
    }
    if rest.contains('@') {
        return Err(wrong("has a login, which belongs in --user"));
    }
    if rest.contains('/') {
        return Err(wrong("has a path"));
    }
    match rest.rsplit_once(':') {
        Some((host, _)) if host.contains(':') && !host.starts_with('[') => {
            Err(wrong("is not HOST:PORT (an IPv6 address needs brackets, as in [::1]:2379)"))
        }
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(rest.to_owned()),
        _ => Err(wrong("is not HOST:PORT")),
    }
}

fn strip_scheme<'a>(endpoint: &'a str, scheme: &str) -> Option<&'a str> {
    let (start, rest) = endpoint.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_may_be_written_as_etcdctl_takes_it() {
        for (endpoint, address, secure) in [
            ("http://a:1/", "a:1", false),
            (" HTTPS://a:1\r", "a:1", true),
            ("[::1]:2379", "[::1]:2379", false),
            ("unix:///run/etcd.sock", "unix:///run/etcd.sock", false),
            ("unix:member.sock", "unix://member.sock", false),
            ("unixs://localhost:2379", "unix://localhost:2379", true),
            ("unix:2379", "unix:2379", false),
        ] {
            assert_eq!((authority(endpoint).unwrap().as_str(), is_secure(endpoint)), (address, secure));
        }
    }

    #[test]
    fn a_refusal_names_the_mistake() {
        for (endpoint, mistake) in [
            ("a", "is not HOST:PORT"),
            ("http://http://a:1", "has a path"),
            ("tcp://a:1", "unknown scheme"),
            ("a:1 b:1", "contains a space"),
            ("::1:2379", "needs brackets"),
            ("unix://", "no socket path"),
        ] {
            let refusal = authority(endpoint).unwrap_err();
            assert!(refusal.what().contains(mistake), "{refusal}");
        }
    }
}
