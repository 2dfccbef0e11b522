//! The host that a request asks for, checked so that the gateway and the backend cannot read it differently.

use http::request::Parts;
use http::{HeaderValue, Method, Uri, Version, header};
use sim_hooks::planted;

use super::refusal::Refusal;
use crate::util::Alphabet;

pub(crate) const BAD_HOST: Refusal = Refusal::BadRequest("the Host is missing or malformed");
static IN_LABEL: Alphabet = Alphabet::alphanumeric_and(b"-_~");

/// The authority of a request, with its port if it has one. Empty for HTTP/1.0 without `Host`.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) authority: HeaderValue,
    /// The length of the host at its beginning.
    host_len: usize,
    /// That host in lower case, if the client has not sent it so.
    lowered: Option<Box<str>>,
}

impl Default for Target {
    fn default() -> Target {
        Target { authority: HeaderValue::from_static(""), host_len: 0, lowered: None }
    }
}

impl Target {
    /// Takes the authority from the URI or from `Host`, and leaves the URI in origin form.
    pub(crate) fn take(head: &mut Parts) -> Result<Target, Refusal> {
        if head.method == Method::CONNECT {
            return Err(Refusal::NotImplemented("CONNECT is not supported"));
        }
        let mut hosts = head.headers.get_all(header::HOST).into_iter();
        let authority = match (head.uri.authority(), hosts.next(), hosts.next()) {
            (_, _, Some(_)) => return Err(Refusal::BadRequest("the request has more than one Host")),
            (Some(authority), ..) => HeaderValue::from_str(authority.as_str()).ok(),
            (None, Some(host), _) => Some(host.clone()),
            (None, None, _) => (head.version == Version::HTTP_10).then(|| HeaderValue::from_static("")),
        };
        let target = authority.and_then(Target::parse).ok_or(BAD_HOST)?;
        if head.uri.authority().is_some() {
            head.uri = head.uri.path_and_query().cloned().map_or_else(Uri::default, Uri::from);
        }
        Ok(target)
    }

    /// Whether a `Host` is well-formed and not empty.
    pub(crate) fn is_valid(host: &HeaderValue) -> bool {
        host_of(host.as_bytes()).is_some_and(|host| !host.is_empty())
    }

    fn parse(authority: HeaderValue) -> Option<Target> {
        let host = host_of(authority.as_bytes())?;
        let lower = || String::from_utf8_lossy(host).to_ascii_lowercase().into();
        let lowered = host.iter().any(u8::is_ascii_uppercase).then(lower);
        Some(Target { host_len: host.len(), lowered, authority })
    }

    /// In lower case, without the port and a final dot. It is empty, or a safe name for a file.
    pub(crate) fn host(&self) -> &str {
        let as_sent = || str::from_utf8(&self.authority.as_bytes()[..self.host_len]).unwrap_or_default();
        self.lowered.as_deref().unwrap_or_else(as_sent)
    }
}

/// The host of a well-formed authority.
fn host_of(authority: &[u8]) -> Option<&[u8]> {
    let (host, rest) = authority.split_at(match authority {
        [] => 0,
        [b'[', rest @ ..] => {
            let end = rest.iter().position(|byte| !(byte.is_ascii_hexdigit() || b":.".contains(byte)))?;
            (rest[end] == b']').then_some(end + 2)?
        }
        _ => name_len(authority)?,
    });
    let has_only_port = match rest {
        [] => true,
        [b':', port @ ..] => port.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    has_only_port.then(|| host.strip_suffix(b".").unwrap_or(host))
}

/// The length of the name that `text` begins with. An empty label is refused, because a file name with `$host` in it would lead to
/// another directory.
fn name_len(text: &[u8]) -> Option<usize> {
    let mut label_start = 0;
    for (index, byte) in text.iter().enumerate().filter(|(_, byte)| !IN_LABEL.has(**byte)) {
        if *byte != b'.' {
            return (index > 0).then_some(index);
        }
        let ends_empty_label = index == label_start;
        planted!(HostMayBeEmpty => let ends_empty_label = false);
        if ends_empty_label {
            return None;
        }
        label_start = index + 1;
    }
    Some(text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_is_a_host_and_a_port_and_nothing_else() {
        for (authority, expected) in [
            ("web.test.:80", Some("web.test")),
            ("[::1]:80", Some("[::1]")),
            ("[::1]", Some("[::1]")),
            ("web.test:", Some("web.test")),
            ("[::1", None),
            ("[::1]80", None),
            ("[::g]", None),
            ("web.test]", None),
            ("", Some("")),
            (".", None),
            ("..", None),
            (":80", None),
            (".web.test", None),
            ("web..test", None),
            ("user@web.test", None),
            ("web.test:80:80", None),
            ("a\";for=b", None),
        ] {
            assert_eq!(host_of(authority.as_bytes()), expected.map(str::as_bytes), "{authority}");
        }
    }
}
