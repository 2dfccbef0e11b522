//! The case of header names in HTTP/1, which routes with nginx's defaults keep.
//!
//! hyper's own option cannot do that. It holds for a whole connection, whatever its routes, and knows nothing of the names that rules
//! add. So hyper writes names in lower case, and `spelt_writes` changes their case on the way to the socket.

use gateway_routes::{HeaderRule, Site};
use http::HeaderMap;
use sim_hooks::planted;

/// The standard names that are not written with one capital for each word.
const IRREGULAR: [(&[u8], &[u8]); 5] = [
    (b"etag", b"ETag"),
    (b"te", b"TE"),
    (b"www-authenticate", b"WWW-Authenticate"),
    (b"traceparent", b"traceparent"),
    (b"tracestate", b"tracestate"),
];
/// The names that nginx writes itself, whatever it has received.
const OWN_IN_REQUEST: [&[u8]; 4] = [b"host", b"content-length", b"transfer-encoding", b"connection"];
const OWN_IN_RESPONSE: [&[u8]; 5] =
    [b"content-type", b"date", b"content-length", b"transfer-encoding", b"connection"];
/// Room for the names of most messages, so that the list seldom grows.
const USUAL_BYTES: usize = 192;
/// hyper may write this just before a response's head.
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// Header names as somebody wrote them, each after its length in two bytes.
#[derive(Clone, Default)]
pub(crate) struct Spellings(Vec<u8>);

impl Spellings {
    /// As HTTP/2 has them.
    pub(crate) fn in_lower_case(headers: &HeaderMap) -> Spellings {
        let mut spellings = Spellings::default();
        headers.keys().for_each(|name| spellings.push(name.as_ref()));
        spellings
    }

    #[inline]
    pub(crate) fn push(&mut self, name: &[u8]) {
        // hyper refuses a longer name.
        let Ok(len) = u16::try_from(name.len()) else { return };
        if self.0.capacity() == 0 {
            self.0 = Vec::with_capacity(USUAL_BYTES);
        }
        self.0.extend_from_slice(&len.to_ne_bytes());
        self.0.extend_from_slice(name);
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.0.len()
    }

    /// Of the request to a backend, if these are the client's. A rule that replaces a header also spells it.
    pub(crate) fn for_request(&self, site: &Site) -> Spellings {
        self.after(&OWN_IN_REQUEST, &site.request_headers)
    }

    /// Of the response to a client, if these are the backend's.
    pub(crate) fn for_response(&self, site: &Site) -> Spellings {
        let mut spellings = self.after(&OWN_IN_RESPONSE, &site.response_headers);
        let by_status = site.add_headers_by_status.iter().map(|header| &header.rule);
        for rule in site.add_headers.iter().chain(&site.add_headers_always).chain(by_status) {
            spellings.push(rule.spelling.as_bytes());
        }
        spellings
    }

    /// Appends hyper's `output` to `spelt`, with these names in the head that it begins with. Any other name gets its customary case.
    /// Nothing but the case of names changes.
    pub(crate) fn apply(&self, output: &[u8], spelt: &mut Vec<u8>) {
        let offset = spelt.len();
        spelt.extend_from_slice(output);
        planted!(HeaderNamesLoseCase => return);
        let skipped = if output.starts_with(CONTINUE) { CONTINUE.len() } else { 0 };
        let (head, spelt) = (&output[skipped..], &mut spelt[offset + skipped..]);
        let mut line_ends = memchr::memchr_iter(b'\n', head);
        let Some(first_end) = line_ends.next().filter(|end| is_start_line(&head[..*end])) else { return };
        let mut start = first_end + 1;
        // hyper writes the lines of one name in a row.
        let (mut previous, mut repeats) = (&b""[..], 0);
        for end in line_ends {
            // The empty line has no name, and ends the head.
            let Some(len) = capitalise_name(&mut spelt[start..end]) else { return };
            let name = &head[start..start + len];
            repeats = if name == previous { repeats + 1 } else { 0 };
            if let Some(spelling) = self.find(name, repeats).or_else(|| irregular(name)) {
                spelt[start..start + len].copy_from_slice(spelling);
            }
            previous = name;
            start = end + 1;
        }
    }

    /// Those that are left after the `replacing` rules, without the `own` names.
    fn after<const COUNT: usize>(&self, own: &[&[u8]; COUNT], replacing: &[HeaderRule]) -> Spellings {
        let mut left = Spellings::default();
        for name in self.iter() {
            let is_replaced = replacing.iter().any(|rule| is_spelling(name, rule.name.as_ref()));
            if !is_replaced && !own.iter().any(|own| is_spelling(name, own)) {
                left.push(name);
            }
        }
        for rule in replacing.iter().filter(|rule| rule.constant.as_ref().is_none_or(|it| !it.is_empty())) {
            left.push(rule.spelling.as_bytes());
        }
        left
    }

    /// The spelling of a line that follows so many `repeats` of its name, or else the last one of that name.
    fn find(&self, name: &[u8], repeats: usize) -> Option<&[u8]> {
        self.iter().filter(|spelling| is_spelling(spelling, name)).take(repeats + 1).last()
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (len, tail) = rest.split_first_chunk()?;
            let name;
            (name, rest) = tail.split_at(u16::from_ne_bytes(*len).into());
            Some(name)
        })
    }
}

/// Whether `spelling` is the lower-case `name` in any case.
#[inline]
fn is_spelling(spelling: &[u8], name: &[u8]) -> bool {
    spelling.len() == name.len()
        && spelling
            .iter()
            .zip(name)
            .all(|(spelt, lower)| spelt == lower || spelt.to_ascii_lowercase() == *lower)
}

/// Whether a line, without its line feed, is that of a status or of a request.
fn is_start_line(line: &[u8]) -> bool {
    line.starts_with(b"HTTP/1.") || line.ends_with(b" HTTP/1.1\r") || line.ends_with(b" HTTP/1.0\r")
}

/// Gives each word before the colon a capital, and returns the position of the colon.
fn capitalise_name(line: &mut [u8]) -> Option<usize> {
    let mut word_start = 0;
    loop {
        line.get_mut(word_start)?.make_ascii_uppercase();
        let word_end = word_start + line[word_start..].iter().position(|byte| matches!(byte, b'-' | b':'))?;
        if line[word_end] == b':' {
            return Some(word_end);
        }
        word_start = word_end + 1;
    }
}

fn irregular(name: &[u8]) -> Option<&'static [u8]> {
    IRREGULAR.iter().find(|(lower, _)| *lower == name).map(|(_, spelling)| *spelling)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_one_head_change() {
        let mut spellings = Spellings::default();
        ["x-A", "SOAPAction", "X-a"].iter().for_each(|name| spellings.push(name.as_bytes()));
        for (output, expected) in [
            (
                "GET /a-b:c HTTP/1.1\r\nx-a: a-b\r\nx-a: \r\nx-a: c\r\nsoapaction: d:e\r\n\r\nx-a: f\r\n",
                "GET /a-b:c HTTP/1.1\r\nx-A: a-b\r\nX-a: \r\nX-a: c\r\nSOAPAction: d:e\r\n\r\nx-a: f\r\n",
            ),
            (
                "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 a-b: c\r\netag: a\r\nx--request-id-: b\r\n\r\n",
                "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 a-b: c\r\nETag: a\r\nX--Request-Id-: b\r\n\r\n",
            ),
            ("a body\r\nx-a: 1\r\n\r\n", "a body\r\nx-a: 1\r\n\r\n"),
        ] {
            let mut spelt = Vec::new();
            spellings.apply(output.as_bytes(), &mut spelt);
            assert_eq!(String::from_utf8(spelt).unwrap(), expected);
        }
    }
}
