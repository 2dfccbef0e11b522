//! How a command ends when it cannot do what it was asked: one fact, and the command that helps.
//!
//! ```text
//!   error: cannot reach 127.0.0.1:2379: connection refused
//!     help: althing dev            (starts a three-node cluster here)
//! ```

use std::fmt;
use std::process::ExitCode;

use crate::escape;

/// What every command returns.
pub type Outcome = Result<(), Failure>;

/// One clear line about what is wrong, and what to do next.
#[derive(Debug)]
pub struct Failure {
    what: String,
    next: Option<String>,
    code: u8,
    /// The command's own output has said what is wrong.
    is_verdict: bool,
}

/// What the process ends with when nothing more particular is to be said.
const CODE: u8 = 1;

/// Ends a command whose output is its verdict, with 0 or 1.
///
/// # Errors
/// The verdict is not good.
pub fn verdict(is_good: bool) -> Outcome {
    exit_with(if is_good { 0 } else { CODE })
}

/// Ends a command with `code`, and adds nothing to its output.
///
/// # Errors
/// The code is not 0.
pub fn exit_with(code: u8) -> Outcome {
    if code == 0 {
        return Ok(());
    }
    Err(Failure { what: format!("exit code {code}"), next: None, code, is_verdict: true })
}

/// Prints the failure, if any, and returns what the process ends with.
pub fn conclude(outcome: Outcome) -> ExitCode {
    let Err(failure) = outcome else { return ExitCode::SUCCESS };
    failure.report();
    failure.code()
}

impl Failure {
    /// A failure with nothing more to advise.
    pub fn new(what: impl fmt::Display) -> Failure {
        Failure { what: what.to_string(), next: None, code: CODE, is_verdict: false }
    }

    /// Names the command, or the change, that helps.
    #[must_use]
    pub fn next(mut self, next: impl fmt::Display) -> Failure {
        self.next = Some(next.to_string());
        self
    }

    /// Tells a supervisor what happened.
    #[must_use]
    pub fn exit_code(mut self, code: u8) -> Failure {
        self.code = code;
        self
    }

    /// The fact alone, without advice.
    pub fn what(&self) -> &str {
        &self.what
    }

    /// The advice alone.
    pub fn advice(&self) -> Option<&str> {
        self.next.as_deref()
    }

    /// What the process ends with.
    pub fn code(&self) -> ExitCode {
        ExitCode::from(self.code)
    }

    /// Whether the command has done its work, and [found](verdict) something wrong.
    pub fn is_verdict(&self) -> bool {
        self.is_verdict
    }

    /// Prints it on standard error.
    pub fn report(&self) {
        if self.is_verdict {
            return;
        }
        eprintln!("error: {}", printable(&self.what));
        if let Some(next) = &self.next {
            eprintln!("  help: {}", printable(next));
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.next {
            Some(next) => write!(f, "{}; help: {next}", self.what),
            None => f.write_str(&self.what),
        }
    }
}

/// Messages quote paths, names and what servers say. Only their line breaks may act on the terminal.
fn printable(message: &str) -> String {
    message.split('\n').map(escape::controls).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_keeps_its_exit_code() {
        assert_eq!(conclude(verdict(true)), ExitCode::SUCCESS);
        assert_eq!(conclude(verdict(false)), ExitCode::FAILURE);
        assert_eq!(conclude(exit_with(130)), ExitCode::from(130));
    }

    #[test]
    fn a_failure_reads_as_a_fact_and_an_advice() {
        let failure = Failure::new("port 2379 is in use").next("althing dev --base-port 3379");
        assert_eq!(failure.to_string(), "port 2379 is in use; help: althing dev --base-port 3379");
    }
}
