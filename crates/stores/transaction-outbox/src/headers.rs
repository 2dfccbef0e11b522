//! Which headers a message may have. A publisher must not be able to change how a call is framed, or whom it seems to come from.

use std::collections::BTreeSet;

use service_kit::outbox::{Destination, Headers};

const HEADERS_MAX: usize = 32;
/// Of all names and values. Common servers take 8 KiB of headers.
const BYTES_MAX: usize = 4096;

const RESERVED_IN_STREAMS: [&str; 2] = ["id", "message"];
const RESERVED_IN_HTTP: [&str; 17] = [
    "accept-encoding",
    "authorization",
    "connection",
    "content-length",
    "content-type",
    "cookie",
    "expect",
    "forwarded",
    "host",
    "keep-alive",
    "te",
    "traceparent",
    "tracestate",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-real-ip",
];
const RESERVED_PREFIXES: [&str; 4] = ["althing-", "proxy", "x-forwarded-", "x-http-method"];

#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    #[error("a list's messages have no headers; use a stream")]
    InList,
    #[error("a message has at most {HEADERS_MAX} headers, of {BYTES_MAX} bytes in all")]
    TooLarge,
    #[error("the header name {0:?} must consist of letters, digits and hyphens")]
    Name(String),
    #[error("the header {0} is reserved")]
    Reserved(String),
    #[error("the header {0} is given twice")]
    Repeated(String),
    #[error("the value of the header {0} must be printable ASCII, without a space at either end")]
    Value(String),
}

pub fn check(destination: &Destination, headers: &Headers) -> Result<(), HeaderError> {
    let bytes: usize = headers.keys().chain(headers.values()).map(String::len).sum();
    if headers.len() > HEADERS_MAX || bytes > BYTES_MAX {
        return Err(HeaderError::TooLarge);
    }
    let mut names = BTreeSet::new();
    for (name, value) in headers {
        // Some servers read an underscore as a hyphen, which would get around the reserved names.
        if name.is_empty() || !name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-') {
            return Err(HeaderError::Name(name.clone()));
        }
        let lower = name.to_ascii_lowercase();
        let is_reserved = match destination {
            Destination::List { .. } => return Err(HeaderError::InList),
            Destination::Stream { .. } => RESERVED_IN_STREAMS.contains(&lower.as_str()),
            Destination::Topic(_) => {
                RESERVED_IN_HTTP.contains(&lower.as_str())
                    || RESERVED_PREFIXES.iter().any(|prefix| lower.starts_with(prefix))
            }
        };
        if is_reserved {
            return Err(HeaderError::Reserved(name.clone()));
        }
        if !names.insert(lower) {
            return Err(HeaderError::Repeated(name.clone()));
        }
        if value.trim() != value || !value.bytes().all(|it| matches!(it, b' '..=b'~')) {
            return Err(HeaderError::Value(name.clone()));
        }
    }
    Ok(())
}
