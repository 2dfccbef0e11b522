//! What this member counts about its clients' commands.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redis_machine::args::is;
use redis_machine::{Spec, table};
use serving::failures::{Failures, RequestKind};
use serving::health::Report;
use types::sync::lock;

use crate::latency::{Histogram, Spikes};

/// Scripts can make up error codes, so only this many are counted apart.
const ERROR_CODES_MAX: usize = 128;

const LOGGED_ARGUMENTS_MAX: usize = 32;
const LOGGED_BYTES_MAX: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, amount: u64) {
        if amount > 0 {
            self.0.fetch_add(amount, Ordering::Relaxed);
        }
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
pub(crate) struct CommandCounts {
    pub(crate) calls: Histogram,
    pub(crate) nanoseconds: Count,
    pub(crate) rejected: Count,
    pub(crate) failed: Count,
    failures: Failures,
}

#[derive(Debug)]
pub(crate) struct SlowEntry {
    pub(crate) id: u64,
    pub(crate) unix_seconds: i64,
    pub(crate) microseconds: u64,
    pub(crate) arguments: Vec<Vec<u8>>,
    pub(crate) address: SocketAddr,
    pub(crate) client_name: String,
}

#[derive(Debug, Default)]
pub(crate) struct SlowLog {
    /// Newest first.
    pub(crate) entries: VecDeque<SlowEntry>,
    pub(crate) next_id: u64,
}

#[derive(Debug)]
pub(crate) struct Statistics {
    commands: Vec<CommandCounts>,
    /// Those of unknown commands, and of whole pipelines.
    pub(crate) other_failures: Failures,
    pub(crate) connections: Count,
    pub(crate) rejected_connections: Count,
    pub(crate) hits: Count,
    pub(crate) misses: Count,
    pub(crate) commands_per_second: Count,
    pub(crate) errors: Mutex<BTreeMap<String, u64>>,
    /// The error that writes get, while a local replica is full.
    pub(crate) lack_of_room: Mutex<Option<redis_machine::Error>>,
    /// What holds commands up.
    pub(crate) waits: Mutex<Vec<serving::health::Wait>>,
    pub(crate) slow_log: Mutex<SlowLog>,
    pub(crate) spikes: Spikes,
}

impl Statistics {
    pub(crate) fn new() -> Statistics {
        Statistics {
            commands: table().specs().iter().map(|_| CommandCounts::default()).collect(),
            other_failures: Failures::default(),
            connections: Count::default(),
            rejected_connections: Count::default(),
            hits: Count::default(),
            misses: Count::default(),
            commands_per_second: Count::default(),
            errors: Mutex::default(),
            lack_of_room: Mutex::default(),
            waits: Mutex::default(),
            slow_log: Mutex::default(),
            spikes: Spikes::default(),
        }
    }

    pub(crate) fn of(&self, spec: &Spec) -> &CommandCounts {
        &self.commands[spec.index]
    }

    pub(crate) fn total_calls(&self) -> u64 {
        self.commands.iter().map(|counts| counts.calls.total()).sum()
    }

    pub(crate) fn total_time(&self) -> Duration {
        self.commands.iter().map(|counts| Duration::from_nanos(counts.nanoseconds.get())).sum()
    }

    /// Counts a command that has run, given the start of its reply.
    pub(crate) fn count_call(&self, spec: &Spec, nanoseconds: u64, reply: &[u8]) {
        self.count_calls(spec, 1, nanoseconds);
        self.count_if_failed(spec, reply);
    }

    /// Counts commands that took `nanoseconds` each.
    pub(crate) fn count_calls(&self, spec: &Spec, count: u64, nanoseconds: u64) {
        self.of(spec).calls.add(nanoseconds, count);
        self.of(spec).nanoseconds.add(nanoseconds * count);
    }

    pub(crate) fn count_if_failed(&self, spec: &Spec, reply: &[u8]) {
        if let [b'-', text @ ..] = reply {
            self.of(spec).failed.add(1);
            self.count_error(Some(spec), text);
        }
    }

    pub(crate) fn report_failures(&self, keyspace: &str, report: &mut Report) {
        let kind = |name: String| RequestKind::named(name).in_keyspace(keyspace);
        for (spec, counts) in table().specs().iter().zip(&self.commands) {
            counts.failures.report(report, &|| {
                (
                    kind(format!("Redis {} commands", spec.name.to_uppercase())),
                    counts.calls.total() + counts.rejected.get(),
                )
            });
        }
        self.other_failures.report(report, &|| (kind("Redis commands".to_owned()), self.total_calls()));
    }

    #[cold]
    pub(crate) fn count_error(&self, spec: Option<&Spec>, text: &[u8]) {
        if let Some(reason) = crate::failures::reason(spec, text) {
            spec.map_or(&self.other_failures, |spec| &self.of(spec).failures).add(reason);
        }
        let code = &text[..text
            .iter()
            .take(32)
            .take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_')
            .count()];
        let (mut errors, code) = (lock(&self.errors), String::from_utf8_lossy(code));
        let is_counted_apart =
            !code.is_empty() && (errors.len() < ERROR_CODES_MAX || errors.contains_key(&*code));
        *errors.entry(if is_counted_apart { code.into_owned() } else { "ERR".to_owned() }).or_default() += 1;
    }

    pub(crate) fn reset(&self) {
        let per_command =
            self.commands.iter().flat_map(|counts| [&counts.nanoseconds, &counts.rejected, &counts.failed]);
        per_command
            .chain([&self.connections, &self.rejected_connections, &self.hits, &self.misses])
            .for_each(|count| count.set(0));
        self.commands.iter().for_each(|counts| counts.calls.reset());
        lock(&self.errors).clear();
    }
}

/// A command's arguments without passwords.
pub(crate) fn redacted<'a>(args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let has_secrets = is(args[0], "auth") || is(args[0], "hello");
    let public = if is(args[0], "acl") && args.get(1).is_some_and(|word| is(word, "setuser")) {
        2
    } else {
        args.iter().position(|arg| has_secrets && is(arg, "auth")).map_or(args.len(), |at| at + 1)
    };
    args.iter().enumerate().map(|(at, arg)| if at < public { *arg } else { b"(redacted)" }).collect()
}

/// A command's arguments for the slow log.
pub(crate) fn abbreviated(args: &[&[u8]]) -> Vec<Vec<u8>> {
    let shorten = |arg: &[u8]| match arg.len().checked_sub(LOGGED_BYTES_MAX) {
        Some(more @ 1..) => {
            [&arg[..LOGGED_BYTES_MAX], format!("... ({more} more bytes)").as_bytes()].concat()
        }
        _ => arg.to_vec(),
    };
    let shown = if args.len() > LOGGED_ARGUMENTS_MAX { LOGGED_ARGUMENTS_MAX - 1 } else { args.len() };
    let summary =
        (shown < args.len()).then(|| format!("... ({} more arguments)", args.len() - shown).into_bytes());
    redacted(&args[..shown]).into_iter().map(shorten).chain(summary).collect()
}

#[cfg(test)]
mod tests {
    use super::redacted;

    #[test]
    fn no_password_is_shown() {
        for (line, shown) in [
            ("AUTH secret", "AUTH (redacted)"),
            ("ACL SETUSER ann >secret", "ACL SETUSER (redacted) (redacted)"),
            ("ACL GETUSER ann", "ACL GETUSER ann"),
        ] {
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            assert_eq!(redacted(&args).join(&b' '), shown.as_bytes());
        }
    }
}
