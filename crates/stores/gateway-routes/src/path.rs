//! A request's path, which is decoded once, and the other ways in which backends read it.

use std::borrow::Cow;
use std::ops::Deref;

use percent_encoding::percent_decode_str;

/// A path without percent-encoding. Routing, guards, rules and file names all use this one value.
///
/// Invariant DecodedOnce: only text can be decoded, and this type gives out only bytes. A `%` in it is a percent sign.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecodedPath<'a>(Cow<'a, [u8]>);

/// Why a path that a rule has built is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidPath {
    Empty,
    /// Adding the slash would let `/appadmin` reach what `/app/admin` guards.
    Relative,
    /// A capture can bring `..` into a path that had none, as in `/static../secret`.
    DotSegment,
}

impl<'a> DecodedPath<'a> {
    /// Reads a path as a client sent it. Returns `None` if it has a `.` or `..` segment.
    #[inline]
    pub fn of_request(sent: &'a str) -> Option<DecodedPath<'a>> {
        if is_plain(sent) {
            return Some(DecodedPath(sent.as_bytes().into()));
        }
        normalize_path(sent).map(|_| DecodedPath::decode(sent))
    }

    /// Reads a path as nginx and WSGI servers do: everything decoded, `%2F` too, and repeated slashes merged.
    #[inline]
    pub fn decode(encoded: &str) -> DecodedPath<'static> {
        DecodedPath(merge_slashes(percent_decode_str(encoded).collect()).into())
    }

    /// Takes a path that was put together from decoded parts.
    ///
    /// # Errors
    /// [`InvalidPath`].
    #[inline]
    pub fn assemble(bytes: Vec<u8>) -> Result<DecodedPath<'static>, InvalidPath> {
        match bytes.first() {
            None => Err(InvalidPath::Empty),
            Some(_) if has_dot_segment(&bytes) => Err(InvalidPath::DotSegment),
            Some(b'/') => Ok(DecodedPath(bytes.into())),
            Some(_) => Err(InvalidPath::Relative),
        }
    }

    #[inline]
    pub fn into_owned(self) -> DecodedPath<'static> {
        DecodedPath(self.0.into_owned().into())
    }

    /// The path as servers read it that drop `;parameters` (Tomcat), take `\` for `/` (IIS), or both.
    ///
    /// `sent` is the client's spelling, in which `%3B` begins no parameter. A rewritten path has none.
    #[inline]
    pub fn lenient_readings(&self, sent: Option<&str>) -> [Vec<u8>; 3] {
        let segments = sent.map_or(&self[..], str::as_bytes).split(|byte| *byte == b'/');
        let names = segments.filter_map(|segment| segment.split(|byte| *byte == b';').next());
        let bare = names.collect::<Vec<_>>().join(&b'/');
        let bare = if sent.is_some() { percent_encoding::percent_decode(&bare).collect() } else { bare };
        let with_slashes = |path: &[u8]| {
            merge_slashes(path.iter().map(|byte| if *byte == b'\\' { b'/' } else { *byte }).collect())
        };
        [with_slashes(self), with_slashes(&bare), merge_slashes(bare)]
    }
}

impl Deref for DecodedPath<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

/// Whether a path has nothing to decode, merge or resolve.
#[inline]
fn is_plain(path: &str) -> bool {
    !path.as_bytes().windows(2).any(|pair| matches!(pair, [b'%' | b'\\', _] | [b'/', b'/' | b'.']))
}

/// Whether every `%` begins an escape, and none of those is a NUL.
#[inline]
pub fn has_valid_escapes(sent: &str) -> bool {
    sent.split('%').skip(1).all(|rest| match rest.as_bytes() {
        [b'0', b'0', ..] => false,
        [high, low, ..] => high.is_ascii_hexdigit() && low.is_ascii_hexdigit(),
        _ => false,
    })
}

#[inline]
pub fn has_dot_segment(path: &[u8]) -> bool {
    path.split(|byte| matches!(byte, b'/' | b'\\'))
        .any(|segment| matches!(segment, b"." | b".." | [b'.', b'.', b';', ..]))
}

/// The path in its normal form: unreserved characters decoded (RFC 3986 §6.2.2) and repeated slashes merged.
///
/// Returns `None` for a path with a `.` or `..` segment, which a backend would resolve to a path that another route guards.
#[inline]
pub fn normalize_path(path: &str) -> Option<Cow<'_, str>> {
    if is_plain(path) {
        return Some(path.into());
    }
    let mut normal = String::with_capacity(path.len());
    let mut rest = path;
    while let Some(next) = rest.chars().next() {
        let escape = rest
            .get(1..3)
            .filter(|digits| next == '%' && digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        match escape.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) => normal.push(byte.into()),
            Some(byte) => normal.push_str(&format!("%{byte:02X}")),
            None if next == '/' && normal.ends_with('/') => {}
            None => normal.push(next),
        }
        rest = &rest[if escape.is_some() { 3 } else { next.len_utf8() }..];
    }
    // Some servers also split at backslashes and encoded slashes, and drop what follows a semicolon.
    let split = normal.replace("%2F", "/").replace("%5C", "/");
    let has_dots =
        split.split(['/', '\\']).any(|segment| matches!(segment.split(';').next(), Some("." | "..")));
    (!has_dots).then_some(normal.into())
}

/// What follows a matched, decoded `prefix` in a path and query, in the client's spelling.
#[inline]
pub fn after_prefix(uri: &str, prefix: &[u8]) -> String {
    fn strip_slash(text: &str) -> Option<&str> {
        ["/", "%2F", "%2f"].iter().find_map(|slash| text.strip_prefix(slash))
    }
    let (mut rest, query) = uri.split_at(uri.find('?').unwrap_or(uri.len()));
    for _ in prefix.iter().filter(|byte| **byte == b'/') {
        while let Some(shorter) = strip_slash(rest) {
            rest = shorter;
        }
        let next =
            rest.char_indices().map(|(index, _)| &rest[index..]).find(|tail| strip_slash(tail).is_some());
        rest = next.unwrap_or_default();
    }
    strip_slash(rest).map_or_else(|| query.to_owned(), |rest| format!("/{rest}{query}"))
}

#[inline]
fn merge_slashes(mut path: Vec<u8>) -> Vec<u8> {
    path.dedup_by(|next, previous| (*previous, *next) == (b'/', b'/'));
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_matched_in_one_spelling_and_dot_segments_are_refused() {
        for (path, expected) in [
            ("/a/b.c", Some("/a/b.c")),
            ("//%61dmin//x%2fy%", Some("/admin/x%2Fy%")),
            ("/.well-known/é%+1", Some("/.well-known/é%+1")),
            ("/a/../b", None),
            ("/a/%2e%2E/b", None),
            ("/a/..%2fb", None),
            ("/a/..;/b", None),
            ("/a/.", None),
        ] {
            assert_eq!(normalize_path(path).as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn a_path_is_decoded_exactly_once() {
        for (sent, expected, is_valid) in [
            ("/%61dmin", &b"/admin"[..], true),
            ("/%2561dmin", b"/%61dmin", true),
            ("/%25%36%31dmin", b"/%61dmin", true),
            ("/%%36%31dmin", b"/%61dmin", false),
            ("//a%2F%2fb%3F%FF", b"/a/b?\xff", true),
            ("/a%00", b"/a\0", false),
            ("/a%", b"/a%", false),
        ] {
            let decoded = DecodedPath::of_request(sent).unwrap();
            assert_eq!((&decoded[..], has_valid_escapes(sent)), (expected, is_valid), "{sent}");
        }
    }

    #[test]
    fn the_rest_keeps_the_clients_spelling() {
        for (uri, prefix, expected) in [
            ("/api/a%2Fb?c=/d", "/api", "/a%2Fb?c=/d"),
            ("//%61pi%2fv1%2Fé", "/api/v1", "/é"),
            ("/api?x", "/api", "?x"),
            ("/api/", "/api", "/"),
            ("/a", "", "/a"),
        ] {
            assert_eq!(after_prefix(uri, prefix.as_bytes()), expected, "{uri}");
        }
    }
}
