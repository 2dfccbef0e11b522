//! What a follower cannot hold, and where a stream first has such a thing.
//!
//! Redis drops a whole transaction for one unknown command, and still acknowledges its offset. It exits at a snapshot that it cannot
//! load, after that has replaced its own file. So neither may be sent.

use crate::args::is;
use crate::limits::DATABASES;
use crate::number::parse_i64;
use crate::rdb::FollowerSnapshot;

/// The only command by which the stream gives a hash field an expiry time.
const FIELD_EXPIRY: &str = "hpexpireat";

/// What a follower lacks. The default lacks nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerLimits {
    /// The commands that it cannot run, in lower case.
    pub missing_commands: Vec<String>,
    /// How many of a keyspace's databases it has.
    pub databases: u8,
}

/// What a follower must not be sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    /// A hash field with an expiry time.
    #[error("the keyspace has hash fields that expire, which need Redis 7.4 or Valkey from version 9 on")]
    FieldExpiry,
    /// Another command.
    #[error("it cannot run {}", .0.to_ascii_uppercase())]
    Command(String),
    /// A key in this database.
    #[error("it has no database {0}")]
    Database(i64),
}

/// Checks a stream, which begins with a command and arrives in pieces of any size. It holds no arguments.
#[derive(Debug, Default)]
pub struct StreamGuard {
    limits: FollowerLimits,
    /// The part of a line that has arrived.
    line: Vec<u8>,
    /// What is left of the current argument.
    skip_bytes: usize,
    next: Argument,
}

#[derive(Clone, Copy, Debug, Default)]
enum Argument {
    #[default]
    Name,
    Database,
    Other,
}

types::wire_fields! {
    FollowerLimits { missing_commands, databases }
}

impl Default for FollowerLimits {
    fn default() -> FollowerLimits {
        FollowerLimits { missing_commands: Vec::new(), databases: DATABASES as u8 }
    }
}

impl FollowerLimits {
    /// Those of Redis before 7.4, and of Valkey before 9.
    pub fn without_field_expiry() -> FollowerLimits {
        FollowerLimits { missing_commands: vec![FIELD_EXPIRY.to_owned()], ..FollowerLimits::default() }
    }

    /// Whether the follower can load a snapshot.
    ///
    /// # Errors
    /// What is in the way.
    pub fn check_snapshot(&self, snapshot: &FollowerSnapshot) -> Result<(), Unsupported> {
        if snapshot.has_expiring_fields() {
            self.check_command(FIELD_EXPIRY.as_bytes())?;
        }
        snapshot.last_database().map_or(Ok(()), |db| self.check_database(db as i64))
    }

    /// Whether the follower can run a command.
    ///
    /// # Errors
    /// It cannot.
    pub fn check_command(&self, name: &[u8]) -> Result<(), Unsupported> {
        match self.missing_commands.iter().find(|missing| is(name, missing)) {
            None => Ok(()),
            Some(missing) if missing == FIELD_EXPIRY => Err(Unsupported::FieldExpiry),
            Some(missing) => Err(Unsupported::Command(missing.clone())),
        }
    }

    fn check_database(&self, db: i64) -> Result<(), Unsupported> {
        if db < self.databases.into() { Ok(()) } else { Err(Unsupported::Database(db)) }
    }
}

impl StreamGuard {
    /// `None` for a follower that can hold everything.
    pub fn new(limits: FollowerLimits) -> Option<StreamGuard> {
        (limits != FollowerLimits::default()).then(|| StreamGuard { limits, ..StreamGuard::default() })
    }

    /// Checks the next bytes.
    ///
    /// # Errors
    /// The stream must end. `bytes` is then cut short within the command, so that a follower applies neither it nor its transaction.
    pub fn check(&mut self, bytes: &mut Vec<u8>) -> Result<(), Unsupported> {
        let mut start = 0;
        loop {
            let skipped = self.skip_bytes.min(bytes.len() - start);
            self.skip_bytes -= skipped;
            start += skipped;
            let Some(len) = memchr::memchr(b'\n', &bytes[start..]) else {
                self.line.extend_from_slice(&bytes[start..]);
                return Ok(());
            };
            self.line.extend_from_slice(&bytes[start..start + len]);
            self.end_line().inspect_err(|_| bytes.truncate(start))?;
            start += len + 1;
        }
    }

    /// Names and databases are read as lines, since they hold no line break and look like no header.
    fn end_line(&mut self) -> Result<(), Unsupported> {
        let number = |text: &[u8]| parse_i64(text).expect("the recorder writes valid numbers");
        match (self.line.trim_ascii_end(), self.next) {
            ([b'*', ..], _) => self.next = Argument::Name,
            ([b'$', len @ ..], Argument::Other) => self.skip_bytes = number(len) as usize + b"\r\n".len(),
            ([b'$', ..], _) => {}
            (db, Argument::Database) => self.limits.check_database(number(db))?,
            (name, _) => {
                self.limits.check_command(name)?;
                self.next = if is(name, "select") { Argument::Database } else { Argument::Other };
            }
        }
        self.line.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Output;

    #[test]
    fn a_stream_ends_within_the_first_command_that_a_follower_cannot_run() {
        let limits =
            FollowerLimits { missing_commands: vec!["flushdb".into(), FIELD_EXPIRY.into()], databases: 2 };
        let harmless = encode(&["SELECT 1", "MULTI", "SET flushdb *1\r\n$7\r\nFLUSHDB\r\n", "SET  select"]);
        for (command, expected) in [
            ("FlushDB", Unsupported::Command("flushdb".into())),
            ("HPEXPIREAT h 1 FIELDS 1 f", Unsupported::FieldExpiry),
            ("SELECT 2", Unsupported::Database(2)),
        ] {
            let stream = [harmless.clone(), encode(&[command])].concat();
            for piece_len in 1..=stream.len() {
                let (mut guard, mut sent) = (StreamGuard::new(limits.clone()).unwrap(), 0);
                let result = stream.chunks(piece_len).map(<[u8]>::to_vec).try_for_each(|mut piece| {
                    let result = guard.check(&mut piece);
                    sent += piece.len();
                    result
                });
                assert_eq!(result, Err(expected.clone()));
                assert!((harmless.len()..stream.len()).contains(&sent), "{command} in pieces of {piece_len}");
            }
        }
    }

    fn encode(lines: &[&str]) -> Vec<u8> {
        let mut out = Output::new(false);
        lines.iter().for_each(|line| out.bulks(Vec::from_iter(line.split(' ')).into_iter()));
        out.bytes
    }
}
