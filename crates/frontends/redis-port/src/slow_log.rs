//! What `SLOWLOG` keeps of the commands that took long.

use std::collections::VecDeque;
use std::net::SocketAddr;

use redis_machine::args::is;
use redis_machine::{Commands, Spec};

use crate::pipeline::Step;

const LOGGED_ARGUMENTS_MAX: usize = 32;
const LOGGED_BYTES_MAX: usize = 128;

/// Replication alone takes this long only during an election.
const LONG_MICROSECONDS: u64 = 1_000_000;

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

impl SlowLog {
    /// A write's time includes its replication, so a busy machine fills the log with ordinary writes. In the older half of a full log,
    /// these give way before any entry of [`LONG_MICROSECONDS`] or more.
    pub(crate) fn add(&mut self, entry: SlowEntry, len_max: usize) {
        self.next_id = entry.id + 1;
        self.entries.push_front(entry);
        self.entries.truncate(len_max.saturating_add(1));
        if self.entries.len() > len_max {
            let mut older = (len_max / 2 + 1..=len_max).rev();
            let short = older.find(|place| self.entries[*place].microseconds < LONG_MICROSECONDS);
            self.entries.remove(short.unwrap_or(len_max));
        }
    }
}

/// The settings of Redis, Valkey and Sentinel whose values are credentials.
const SECRET_SETTINGS: [&str; 9] = [
    "requirepass",
    "masterauth",
    "masteruser",
    "primaryauth",
    "primaryuser",
    "tls-key-file-pass",
    "tls-client-key-file-pass",
    "auth-pass",
    "sentinel-pass",
];

/// A command's arguments without passwords.
pub(crate) fn redacted<'a>(args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let has_secrets = ["auth", "hello", "migrate"].iter().any(|name| is(args[0], name));
    let public = if is(args[0], "acl") && args.get(1).is_some_and(|word| is(word, "setuser")) {
        2
    } else {
        let is_login = |arg: &&[u8]| has_secrets && (is(arg, "auth") || is(arg, "auth2"));
        args.iter().position(is_login).map_or(args.len(), |at| at + 1)
    };
    let has_settings = is(args[0], "config") || is(args[0], "sentinel");
    let is_secret_value =
        |at: usize| has_settings && at > 2 && SECRET_SETTINGS.iter().any(|name| is(args[at - 1], name));
    let shown = |(at, arg): (usize, &&'a [u8])| {
        if at < public && !is_secret_value(at) { *arg } else { b"(redacted)" }
    };
    args.iter().enumerate().map(shown).collect()
}

/// A queued command as far as it is known. `ACL WHOAMI` stands in the log for some others, of which only the name is left.
pub(crate) fn as_sent<'a>(spec: &Spec, logged: &[&'a [u8]]) -> Vec<&'a [u8]> {
    match logged {
        [b"acl", b"whoami"] => spec.name.split('|').map(str::as_bytes).collect(),
        _ => logged.to_vec(),
    }
}

/// A command's arguments for the slow log.
pub(crate) fn abbreviated(args: &[&[u8]]) -> Vec<Vec<u8>> {
    abbreviated_of(args, args.len())
}

/// The same for a command of `count` arguments, given at least those that are shown.
fn abbreviated_of(args: &[&[u8]], count: usize) -> Vec<Vec<u8>> {
    let shorten = |arg: &[u8]| match arg.len().checked_sub(LOGGED_BYTES_MAX) {
        Some(more @ 1..) => {
            [&arg[..LOGGED_BYTES_MAX], format!("... ({more} more bytes)").as_bytes()].concat()
        }
        _ => arg.to_vec(),
    };
    let shown = if count > LOGGED_ARGUMENTS_MAX { LOGGED_ARGUMENTS_MAX - 1 } else { count };
    let summary = (shown < count).then(|| format!("... ({} more arguments)", count - shown).into_bytes());
    redacted(&args[..shown]).into_iter().map(shorten).chain(summary).collect()
}

/// The arguments of one entry for each step of a batch.
///
/// The commands of a transaction are not timed one by one. So several of them make one entry: `exec`, with a command in each argument.
pub(crate) fn entries_of(commands: &Commands, queued: &[Step]) -> Vec<Vec<Vec<u8>>> {
    let mut specs = queued.iter().map(|step| step.spec).filter(|spec| spec.name != "exec");
    let mut cursor = commands.cursor();
    let mut args = Vec::new();
    let mut entries = Vec::new();
    let mut transaction = None::<Queued>;
    while cursor.read(&mut args) {
        if is(args[0], "multi") {
            transaction = Some(Queued::default());
        } else if let Some(queued) = transaction.take_if(|_| is(args[0], "exec")) {
            entries.push(queued.into_entry());
        } else if let Some(queued) = &mut transaction {
            queued.add(specs.next(), &args);
        } else {
            entries.push(abbreviated(&args));
        }
    }
    entries
}

/// A transaction's commands. Only those that its entry can show are kept, since there may be millions.
#[derive(Default)]
struct Queued {
    first: Vec<Vec<Vec<u8>>>,
    count: usize,
}

impl Queued {
    fn add(&mut self, spec: Option<&Spec>, args: &[&[u8]]) {
        self.count += 1;
        if self.first.len() < LOGGED_ARGUMENTS_MAX {
            self.first.push(abbreviated(&spec.map_or_else(|| args.to_vec(), |spec| as_sent(spec, args))));
        }
    }

    fn into_entry(mut self) -> Vec<Vec<u8>> {
        if self.count == 1 {
            return self.first.remove(0);
        }
        let lines = Vec::from_iter(self.first.iter().map(|command| command.join(&b' ')));
        let args = Vec::from_iter([&b"exec"[..]].into_iter().chain(lines.iter().map(Vec::as_slice)));
        abbreviated_of(&args, 1 + self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_script_outlasts_ordinary_writes_and_the_newest_entries_are_always_kept() {
        let kept = |len_max: usize, long: std::ops::Range<u64>| {
            let mut log = SlowLog::default();
            for id in 0..100 {
                let entry = SlowEntry {
                    id,
                    unix_seconds: 0,
                    microseconds: if long.contains(&id) { 22_000_000 } else { 15_000 },
                    arguments: Vec::new(),
                    address: ([127, 0, 0, 1], 1).into(),
                    client_name: String::new(),
                };
                log.add(entry, len_max);
            }
            Vec::from_iter(log.entries.iter().map(|entry| entry.id))
        };
        assert_eq!(kept(4, 0..0), [99, 98, 97, 96]);
        assert_eq!(kept(4, 7..8), [99, 98, 97, 7]);
        assert_eq!(kept(4, 0..90), [99, 98, 97, 89]);
        assert_eq!((kept(1, 7..8), kept(0, 7..8)), (vec![99], Vec::new()));
    }

    #[test]
    fn a_transaction_is_one_entry() {
        let mut commands = Commands::default();
        for line in ["GET a", "multi", "SET a 1", "acl whoami", "exec", "multi", "KEYS *", "exec", "GET b"] {
            commands.push(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
        }
        let step = |name: &str| Step {
            spec: redis_machine::table().named(name.as_bytes()).unwrap(),
            is_muted: true,
            bytes: 0,
        };
        let entries = entries_of(&commands, &["set", "acl|setuser", "exec", "keys", "exec"].map(step));
        let shown = entries.into_iter().map(|entry| String::from_utf8(entry.join(&b',')).unwrap());
        assert_eq!(Vec::from_iter(shown), ["GET,a", "exec,SET a 1,acl setuser", "KEYS,*", "GET,b"]);
    }

    #[test]
    fn a_long_transaction_shows_its_first_commands_and_counts_the_others() {
        let mut queued = Queued::default();
        (0..1_000).for_each(|_| queued.add(None, &[b"incr", b"n"]));
        assert_eq!(queued.first.len(), LOGGED_ARGUMENTS_MAX);
        let entry = queued.into_entry();
        assert_eq!(entry[LOGGED_ARGUMENTS_MAX - 2..], [&b"incr n"[..], b"... (970 more arguments)"]);
    }

    #[test]
    fn no_password_is_shown() {
        for (line, shown) in [
            ("AUTH secret", "AUTH (redacted)"),
            ("ACL SETUSER ann >secret", "ACL SETUSER (redacted) (redacted)"),
            (
                "CONFIG SET RequirePass a timeout 5 masterauth b",
                "CONFIG SET RequirePass (redacted) timeout 5 masterauth (redacted)",
            ),
            ("MIGRATE host 1 key 0 9 AUTH2 ann secret", "MIGRATE host 1 key 0 9 AUTH2 (redacted) (redacted)"),
            ("SET key requirepass value", "SET key requirepass value"),
            ("ACL GETUSER ann", "ACL GETUSER ann"),
        ] {
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            assert_eq!(redacted(&args).join(&b' '), shown.as_bytes());
        }
    }
}
