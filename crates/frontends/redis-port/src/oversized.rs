//! Discards a command that is too large to run, so that its client gets an error and keeps its connection.

use redis_machine::{Error, parse_i64};

/// The longest header of an argument.
const HEADER_BYTES_MAX: usize = 32;

/// The rest of a command, from the header of one of its arguments on.
#[derive(Debug)]
pub(crate) struct Oversized {
    /// Those whose header has not been read.
    arguments: usize,
    /// Left of the current argument, with its line break.
    bytes: usize,
    pub(crate) excess: Excess,
}

/// Which limit a command exceeds.
#[derive(Debug, PartialEq)]
pub(crate) enum Excess {
    /// That of one argument.
    Argument,
    /// That of a whole command.
    Command,
    /// The member's memory, as the error says.
    Memory(Error),
}

impl Oversized {
    pub(crate) fn new(arguments: usize, excess: Excess) -> Oversized {
        Oversized { arguments, bytes: 0, excess }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.arguments == 0 && self.bytes == 0
    }

    /// Returns how many bytes at the start of `input` belong to the command.
    pub(crate) fn skip(&mut self, input: &[u8]) -> Result<usize, Error> {
        let mut skipped = 0;
        loop {
            let count = self.bytes.min(input.len() - skipped);
            (self.bytes, skipped) = (self.bytes - count, skipped + count);
            if self.bytes > 0 || self.arguments == 0 {
                return Ok(skipped);
            }
            let rest = &input[skipped..];
            let line =
                rest.iter().take(HEADER_BYTES_MAX).position(|byte| *byte == b'\n').map(|end| &rest[..=end]);
            if line.is_none() && rest.len() < HEADER_BYTES_MAX {
                return Ok(skipped);
            }
            let len = line.and_then(|line| {
                usize::try_from(parse_i64(line.strip_prefix(b"$")?.strip_suffix(b"\r\n")?)?).ok()
            });
            let (line, len) = line.zip(len).ok_or(Error::fixed("ERR Protocol error: invalid bulk length"))?;
            (self.arguments, self.bytes, skipped) =
                (self.arguments - 1, len.saturating_add(2), skipped + line.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_skipped_up_to_its_end_however_it_arrives() {
        let (rest, next) = (b"$5\r\n$1\r\nx\r\n$0\r\n\r\n$2\r\nab\r\n", b"PING\r\n");
        let input = [&rest[..], next].concat();
        for step in 1..input.len() {
            let mut command = Oversized::new(3, Excess::Command);
            let mut start = 0;
            for end in (0..input.len()).step_by(step).chain([input.len()]) {
                start += command.skip(&input[start..end]).unwrap();
            }
            assert_eq!((command.is_complete(), start), (true, rest.len()));
        }
        assert!(Oversized::new(1, Excess::Command).skip(b"PING\r\n").is_err());
    }
}
