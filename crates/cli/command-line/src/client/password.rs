//! Passwords from a prompt or from standard input, so that they stay out of the shell's history and the process list.

use std::io::{self, IsTerminal};

use console::Term;
use report::{escape, input};

use crate::failure::Failure;

/// Far more than bcrypt reads of a password.
const INPUT_BYTES_MAX: u64 = 4096;

/// Asks on the terminal, without echo.
///
/// # Errors
/// There is no terminal.
pub fn prompt(question: &str) -> io::Result<String> {
    let terminal = Term::stderr();
    if !terminal.is_term() {
        return Err(io::Error::other("there is no terminal for a prompt"));
    }
    terminal.write_str(&format!("{}: ", escape::controls(question)))?;
    terminal.read_secure_line()
}

/// A new password: asked for twice on a terminal, else the first line of standard input.
///
/// # Errors
/// It cannot be read, is empty, or was not repeated exactly.
pub fn read_new(user: &str, may_prompt: bool) -> Result<String, Failure> {
    let failed = |why: &dyn std::fmt::Display| {
        Failure::new(format_args!("cannot read the password: {why}"))
            .next("type it at the prompt, or pass it as one line on standard input")
    };
    let text = if !io::stdin().is_terminal() {
        let bytes = input::read_bytes(io::stdin(), INPUT_BYTES_MAX);
        bytes.and_then(|bytes| input::decode(&bytes)).map_err(|error| failed(&error))?
    } else if may_prompt {
        let ask = |question: &str| prompt(question).map_err(|error| failed(&error));
        let password = ask(&format!("New password for {user}"))?;
        if password != ask("Repeat it")? {
            return Err(failed(&"the two entries differ"));
        }
        password
    } else {
        io::stdin().lines().next().transpose().map_err(|error| failed(&error))?.unwrap_or_default()
    };
    only_line(&text).map(str::to_owned).map_err(|why| failed(&why))
}

/// Scripts for etcdctl's prompt repeat the line. Spaces belong to the password.
fn only_line(text: &str) -> Result<&str, &'static str> {
    let mut lines = text.split(['\r', '\n']);
    let first = lines.next().filter(|line| !line.is_empty()).ok_or("it is empty")?;
    if lines.all(|line| line.is_empty() || line == first) {
        Ok(first)
    } else {
        Err("the input has lines that differ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_end_is_dropped_and_nothing_else() {
        for text in [" a b ", " a b \n", " a b \r\n a b \r\n\r\n"] {
            assert_eq!(only_line(text), Ok(" a b "));
        }
        assert_eq!(only_line("\n"), Err("it is empty"));
        assert_eq!(only_line("a\nb\n"), Err("the input has lines that differ"));
    }
}
