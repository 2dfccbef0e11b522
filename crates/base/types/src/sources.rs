//! Errors as text.

use std::error::Error;

/// The error and its causes on one line, outermost first. A cause that is already quoted is not repeated.
pub fn with_sources(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text.push_str(": ");
            text.push_str(&cause);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    enum OpenError {
        #[error("cannot open the log")]
        Plain(#[source] io::Error),
        #[error("cannot open the log ({0})")]
        Quoting(#[source] io::Error),
    }

    #[test]
    fn each_cause_is_named_once() {
        let cause = || io::Error::other("the disk is full");
        assert_eq!(with_sources(&OpenError::Plain(cause())), "cannot open the log: the disk is full");
        assert_eq!(with_sources(&OpenError::Quoting(cause())), "cannot open the log (the disk is full)");
    }
}
