//! A handler's refusal, and the reason that travels with it.

use std::borrow::Cow;
use std::error::Error;
use std::fmt::{self, Write};

use http::HeaderValue;

use crate::limits::REASON_BYTES_MAX;

/// A handler has not acted on a request, so the caller may send it again. It never means "there is none", which is a response.
///
/// `?` turns any error into one, together with its sources. An error that may have had an effect belongs in the response instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declined(Cow<'static, str>);

impl Declined {
    /// Declines for a fixed reason. Allocates nothing.
    pub const fn new(reason: &'static str) -> Declined {
        Declined(Cow::Borrowed(reason))
    }

    /// Declines for a reason that is formatted.
    pub fn because(reason: impl fmt::Display) -> Declined {
        Declined(reason.to_string().into())
    }

    /// The reason on one line, shortened to fit the limit on headers.
    pub(crate) fn to_header(&self) -> HeaderValue {
        let end = (0..=REASON_BYTES_MAX).rfind(|end| self.0.is_char_boundary(*end)).unwrap_or(0);
        let line = self.0[..end].replace(char::is_control, " ");
        HeaderValue::from_bytes(line.trim().as_bytes()).expect("it has no control characters")
    }

    pub(crate) fn from_header(header: &HeaderValue) -> Declined {
        Declined::because(String::from_utf8_lossy(header.as_bytes()))
    }

    fn with_sources(error: &dyn Error) -> Declined {
        let mut reason = error.to_string();
        for source in std::iter::successors(error.source(), |error| (*error).source()) {
            write!(reason, ": {source}").expect("a string takes any text");
        }
        Declined(reason.into())
    }
}

impl<E: Error> From<E> for Declined {
    fn from(error: E) -> Declined {
        Declined::with_sources(&error)
    }
}

impl fmt::Display for Declined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot read the index")]
    struct Unreadable(#[source] std::io::Error);

    #[test]
    fn a_reason_keeps_the_sources_of_its_error() {
        let declined = Declined::from(Unreadable(std::io::Error::other("bad sector")));
        assert_eq!(declined.to_string(), "cannot read the index: bad sector");
    }

    #[test]
    fn any_reason_fits_a_header() {
        let sent = |reason: &str| Declined::from_header(&Declined::because(reason).to_header()).to_string();
        assert_eq!(sent("two\nlines\0"), "two lines");
        let long = format!("a{}", "é".repeat(REASON_BYTES_MAX));
        assert_eq!(sent(&long), long[..REASON_BYTES_MAX - 1]);
    }
}
