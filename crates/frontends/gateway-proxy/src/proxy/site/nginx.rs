//! How nginx reads a request, where that differs. Routes with its defaults read alike, so that their guards judge the same request.

use gateway_routes::path::has_valid_escapes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, StatusCode, Version, header};
use sim_hooks::planted;

use super::backend::remove_where;
use crate::message::{self, BAD_HOST, Refusal, Target};
use crate::util::Alphabet;

/// nginx refuses a request that repeats one of these.
const UNIQUE: [HeaderName; 8] = [
    header::AUTHORIZATION,
    header::CONTENT_RANGE,
    header::EXPECT,
    header::IF_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_NONE_MATCH,
    header::IF_RANGE,
    header::IF_UNMODIFIED_SINCE,
];

/// Refuses what nginx refuses before it looks at its configuration.
pub(super) fn check(head: &Parts) -> Result<(), Refusal> {
    if !head.method.as_str().bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'_' | b'-')) {
        return Err(Refusal::BadRequest("the method is malformed"));
    }
    if !head.uri.path().starts_with('/') || !has_valid_escapes(head.uri.path()) {
        return Err(Refusal::BadRequest("the path is malformed, or holds %00"));
    }
    // Also if the request's URL names the host.
    if !message::host(&head.headers).map_or(head.version != Version::HTTP_11, Target::is_valid) {
        return Err(BAD_HOST);
    }
    if head.headers.len() > head.headers.keys_len()
        && UNIQUE.iter().any(|name| is_repeated(&head.headers, name))
    {
        return Err(Refusal::BadRequest("the request repeats a header that may occur only once"));
    }
    if head.method == Method::TRACE {
        return Err(Refusal::Status(StatusCode::METHOD_NOT_ALLOWED));
    }
    Ok(())
}

/// Some backends read `X.User` as `X-User`.
pub(super) fn drop_invalid_headers(headers: &mut HeaderMap) {
    planted!(OddHeaderNamesPass => return);
    static VALID: Alphabet = Alphabet::alphanumeric_and(b"-_");
    remove_where(headers, |name| !name.bytes().all(|byte| VALID.has(byte)));
}

/// The lines of a header in each of its spellings, as `underscores_in_headers on` reads them.
pub(super) fn lines_in_any_spelling<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Vec<&'h [u8]> {
    let spelling = |byte| if byte == b'_' { b'-' } else { byte };
    let is_it = |other: &HeaderName| other.as_str().bytes().map(spelling).eq(name.as_str().bytes());
    headers.iter().filter(|(other, _)| is_it(other)).map(|(_, line)| line.as_bytes()).collect()
}

/// The first cookie of this name, in any case. A comma may begin a cookie, but only a semicolon ends one.
pub(super) fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h [u8]> {
    let value_at = |rest: &'h [u8]| {
        let (key, rest) = rest.trim_ascii_start().split_at_checked(name.len())?;
        let value = rest
            .trim_ascii_start()
            .strip_prefix(b"=")
            .filter(|_| key.eq_ignore_ascii_case(name.as_bytes()))?;
        value.trim_ascii_start().split(|byte| *byte == b';').next()
    };
    headers.get_all(header::COOKIE).iter().map(|line| line.as_bytes()).find_map(|line| {
        let mut starts = (0..line.len()).filter(|at| *at == 0 || matches!(line[at - 1], b';' | b','));
        starts.find_map(|at| value_at(&line[at..]))
    })
}

/// Decodes the escapes before the query, except of characters that a URL cannot have or that would end its path.
pub(super) fn decode_printable(mut url: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(url.len());
    while let Some(next) = url.first().copied().filter(|next| *next != b'?') {
        let escaped = url.get(..3).and_then(|escape| percent_encoding::percent_decode(escape).next());
        let is_printable =
            |byte: &u8| next == b'%' && matches!(byte, b'&'..=b'~') && !matches!(byte, b'?' | b'\\');
        let (byte, length) = escaped.filter(is_printable).map_or((next, 1), |byte| (byte, 3));
        decoded.push(byte);
        url = &url[length..];
    }
    decoded.extend_from_slice(url);
    decoded
}

fn is_repeated(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.get_all(name).iter().nth(1).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_loses_only_the_escapes_that_change_nothing_in_its_shape() {
        assert_eq!(decode_printable(b"/x%2Fy%41%20%2541%3F%5C%zz%?a=%41"), b"/x/yA%20%2541%3F%5C%zz%?a=%41");
    }

    #[test]
    fn a_cookie_is_found_as_nginx_finds_it() {
        for (line, expected) in [
            ("a=1; beta=2; beta=3", Some("2")),
            ("BETA = 1", Some("1")),
            ("a=1, beta=2, c=3", Some("2, c=3")),
            ("betas=1; xbeta=2; beta", None),
        ] {
            let headers = HeaderMap::from_iter([(header::COOKIE, line.parse().unwrap())]);
            assert_eq!(cookie(&headers, "beta"), expected.map(str::as_bytes), "{line}");
        }
    }
}
