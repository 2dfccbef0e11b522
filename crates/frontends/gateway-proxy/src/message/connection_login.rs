//! Recognises the authentication schemes that log in a connection and not a request (RFC 4559 §6).

use http::{HeaderMap, HeaderName, header};
use sim_hooks::planted;

/// Windows' HTTP server also offers the last two.
const SCHEMES: [&[u8]; 4] = [b"negotiate", b"ntlm", b"kerberos", b"nego2"];

/// Whether a request has credentials of such a scheme.
pub(crate) fn has_connection_login(request: &HeaderMap) -> bool {
    any_names_scheme(request, |name| name == header::AUTHORIZATION || name == header::PROXY_AUTHORIZATION)
}

/// Whether a response asks for such a login, or confirms one.
pub(crate) fn has_connection_challenge(response: &HeaderMap) -> bool {
    any_names_scheme(response, |name| name == header::WWW_AUTHENTICATE || name == header::PROXY_AUTHENTICATE)
}

/// Whether an element of a header's list begins with such a scheme. A comma between quotes is taken for a separator too, which can only
/// make a connection private without need.
pub(crate) fn names_connection_scheme(line: &[u8]) -> bool {
    planted!(LoginConnectionIsPooled => return false);
    line.split(|byte| *byte == b',').any(|element| {
        let mut words = element.trim_ascii_start().split(|byte| !byte.is_ascii_alphanumeric());
        words.next().is_some_and(|first| SCHEMES.iter().any(|scheme| first.eq_ignore_ascii_case(scheme)))
    })
}

fn any_names_scheme(headers: &HeaderMap, is_wanted: impl Fn(&HeaderName) -> bool) -> bool {
    let mut names = headers.keys().filter(|name| is_wanted(name));
    names.any(|name| headers.get_all(name).iter().any(|line| names_connection_scheme(line.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scheme_is_found_in_any_case_and_at_any_place_of_a_list() {
        for (line, expected) in [
            (&b"Negotiate"[..], true),
            (b"ntlm TlRMTVNTUAAB", true),
            (b"NEGOTIATE\tYII=", true),
            (b"Basic realm=\"caf\xe9\",NTLM", true),
            (b"Bearer, Negotiate \xff, Basic", true),
            (b"Basic realm=\"NTLM\"", false),
            (b"Bearer negotiate", false),
            (b"NTLMish", false),
            (b"", false),
        ] {
            assert_eq!(names_connection_scheme(line), expected, "{}", line.escape_ascii());
        }
    }
}
