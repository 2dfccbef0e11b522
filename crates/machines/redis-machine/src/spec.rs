//! The description of a command: its arity, keys, flags and code. Dispatch, routing, rights and `COMMAND` all derive from it.

use crate::args::{Keyword, is};
use crate::context::Context;
use crate::error::{Error, Result, excerpt};
use crate::number::parse_i64;
use crate::output::Output;
use crate::rights::{Access, Rights};
use crate::trial::TrialFn;
use crate::view::View;

/// The bits of [`Spec::has`].
pub mod flag {
    /// May change data.
    pub const WRITE: u16 = 1;
    /// Reads data and changes none.
    pub const READ: u16 = 1 << 1;
    /// May need more memory, so it is refused above `maxmemory` and above the quota.
    pub const GROWS: u16 = 1 << 2;
    /// May wait.
    pub const BLOCKING: u16 = 1 << 3;
    /// Only for administrators.
    pub const ADMIN: u16 = 1 << 4;
    /// Not allowed in scripts.
    pub const NO_SCRIPT: u16 = 1 << 5;
    /// Takes constant or logarithmic time.
    pub const FAST: u16 = 1 << 6;
    /// Reveals nothing of the values that it changes, so it needs no right to read them.
    pub const BLIND: u16 = 1 << 7;
    /// Writes its first key, and only reads the others.
    pub const STORE: u16 = 1 << 8;
    /// Concerns every key, so it needs rights to all of them.
    pub const ALL_KEYS: u16 = 1 << 9;
    /// Does not count as a use of its keys for eviction.
    pub const NO_TOUCH: u16 = 1 << 10;
    /// With shards, every one of them must run it.
    pub const ALL_SHARDS: u16 = 1 << 11;
    /// May need more memory, but Redis runs it above `maxmemory`. It is refused only at the hard limit above the quota.
    pub const MAY_GROW: u16 = 1 << 12;
}

/// The category `dangerous`, besides the administrative commands.
const DANGEROUS: [&str; 9] =
    ["flushall", "flushdb", "swapdb", "keys", "sort", "sort_ro", "restore", "info", "migrate"];

/// The administrative commands that change nothing.
const REPORTS: [&str; 8] = [
    "config|get",
    "client|list",
    "slowlog|get",
    "slowlog|len",
    "latency|histogram",
    "latency|latest",
    "latency|history",
    "latency|doctor",
];

/// Which arguments are keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// None.
    None,
    /// From the first position to the second (negative counts from the end), in steps of the third.
    Range(usize, isize, usize),
    /// The argument at this position says how many keys follow it.
    Counted(usize),
    /// A count, and as many keys, each followed by a value.
    CountedPairs,
    /// The first argument, then a count and as many keys.
    DestinationAndCounted,
    /// The first half of what follows `STREAMS`.
    Streams,
    /// The first argument, and what follows `STORE` or `STOREDIST` from this position on.
    OptionalDestination(usize),
}

impl Keys {
    pub(crate) const ONE: Keys = Keys::Range(1, 1, 1);
    pub(crate) const TWO: Keys = Keys::Range(1, 2, 1);
    pub(crate) const ALL: Keys = Keys::Range(1, -1, 1);
    /// The argument after a subcommand.
    pub(crate) const SECOND: Keys = Keys::Range(2, 2, 1);
}

pub(crate) type ReadFn = fn(View<'_>, &[&[u8]], &mut Output) -> Result;
pub(crate) type WriteFn = fn(&mut Context<'_>, &[&[u8]], &mut Output) -> Result;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Handler {
    Read(ReadFn),
    Logged(WriteFn),
    FrontEnd,
    Subcommands,
}

/// Where a command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// On any replica that is up to date.
    Read,
    /// In the log, unless it turns out to change nothing.
    Log,
    /// In the front-end: it concerns the connection or the server.
    FrontEnd,
}

/// A command, or a subcommand such as `config|get`.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// Its name in lower case.
    pub name: &'static str,
    /// The number of arguments with the name; negative for "at least".
    pub arity: i32,
    /// Which arguments are keys.
    pub keys: Keys,
    /// Its group in Redis' documentation.
    pub group: &'static str,
    /// Its position in [`Table::specs`].
    pub index: usize,
    flags: u16,
    pub(crate) handler: Handler,
    pub(crate) trial: Option<TrialFn>,
}

impl Spec {
    const fn new(name: &'static str, arity: i32, keys: Keys, flags: u16, handler: Handler) -> Spec {
        Spec { name, arity, keys, group: "", index: 0, flags, handler, trial: None }
    }

    pub(crate) const fn read(name: &'static str, arity: i32, keys: Keys, flags: u16, run: ReadFn) -> Spec {
        Spec::new(name, arity, keys, flags | flag::READ, Handler::Read(run))
    }

    pub(crate) const fn write(name: &'static str, arity: i32, keys: Keys, flags: u16, run: WriteFn) -> Spec {
        Spec::new(name, arity, keys, flags | flag::WRITE, Handler::Logged(run))
    }

    /// Lets a write be answered like a read whenever `trial` finds that it would change nothing.
    pub(crate) const fn tried_by(self, trial: TrialFn) -> Spec {
        Spec { trial: Some(trial), ..self }
    }

    /// Reads replicated state other than keys.
    pub(crate) const fn query(name: &'static str, arity: i32, flags: u16, run: ReadFn) -> Spec {
        Spec::new(name, arity, Keys::None, flags, Handler::Read(run))
    }

    /// Runs in the log, but does not itself change keys.
    pub(crate) const fn logged(name: &'static str, arity: i32, keys: Keys, flags: u16, run: WriteFn) -> Spec {
        Spec::new(name, arity, keys, flags, Handler::Logged(run))
    }

    pub(crate) const fn front_end(name: &'static str, arity: i32, flags: u16) -> Spec {
        Spec::new(name, arity, Keys::None, flags | flag::NO_SCRIPT, Handler::FrontEnd)
    }

    pub(crate) const fn subcommands(name: &'static str) -> Spec {
        Spec::new(name, -2, Keys::None, 0, Handler::Subcommands)
    }

    /// Whether any of these [`flag`]s is set.
    #[inline]
    pub fn has(&self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    /// Where it runs.
    #[inline]
    pub fn route(&self) -> Route {
        match self.handler {
            Handler::Read(_) => Route::Read,
            Handler::Logged(_) => Route::Log,
            Handler::FrontEnd | Handler::Subcommands => Route::FrontEnd,
        }
    }

    /// The keys among `args`, which must have the right arity.
    pub fn keys_of<'a>(&self, args: &[&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
        let counted = |at: usize, width: usize| {
            let count = args.get(at).and_then(|count| usize::try_from(parse_i64(count)?).ok());
            count.and_then(|count| args.get(at + 1..)?.get(..count.checked_mul(width)?)).unwrap_or_default()
        };
        let (first, rest, step): (Option<&[u8]>, &[&[u8]], usize) = match self.keys {
            Keys::None => (None, &[], 1),
            Keys::Range(first, last, step) => {
                let last =
                    if last < 0 { args.len().saturating_add_signed(last) } else { last.unsigned_abs() };
                (None, args.get(first..=last).unwrap_or_default(), step)
            }
            Keys::Counted(at) => (None, counted(at, 1), 1),
            Keys::CountedPairs => (None, counted(1, 2), 2),
            Keys::DestinationAndCounted => (args.get(1).copied(), counted(2, 1), 1),
            Keys::Streams => (None, stream_keys(args), 1),
            Keys::OptionalDestination(from) => {
                let is_store = |pair: &&[&[u8]]| is(pair[0], "store") || is(pair[0], "storedist");
                let destination = args.get(from..).and_then(|options| options.windows(2).rfind(is_store));
                (args.get(1).copied(), destination.map_or(&[], |pair| &pair[1..]), 1)
            }
        };
        first.into_iter().chain(rest.iter().copied().step_by(step))
    }

    /// Checks that `rights` allow the command. Scripts are checked when they call commands.
    pub fn authorise(&self, rights: &Rights, args: &[&[u8]]) -> Result {
        if let Some(acl) = &rights.acl {
            return acl.authorise(rights, self, args);
        }
        let access = if self.has(flag::WRITE) { Access::Write } else { Access::Read };
        if !self.is_runnable(rights, access) {
            return Err(self.denial());
        }
        let is_allowed = |(position, key): (usize, &[u8])| {
            let is_destination = match self.keys {
                Keys::OptionalDestination(_) => Some(position > 0),
                _ => self.has(flag::STORE).then_some(position == 0),
            };
            match is_destination {
                Some(true) => rights.allows(Access::Write, key),
                Some(false) => rights.allows(Access::Read, key),
                None => {
                    rights.allows(access, key) && (self.has(flag::BLIND) || rights.allows(Access::Read, key))
                }
            }
        };
        if self.group == "scripting" || self.keys_of(args).enumerate().all(is_allowed) {
            return Ok(());
        }
        Err(Error::KEY_DENIED)
    }

    /// As [`authorise`](Self::authorise), for a command that a client sends. The commands of followers give away all data, and need the
    /// right to read it instead of an administrator's.
    ///
    /// # Errors
    /// `NOPERM`.
    pub fn authorise_client(&self, rights: &Rights, args: &[&[u8]]) -> Result {
        if !self.has(flag::ADMIN) || !matches!(self.name, "psync" | "sync" | "replconf") {
            return self.authorise_listener(rights, args);
        }
        let mut denied = rights.commands.iter().flat_map(|commands| &commands.denied);
        match &rights.acl {
            Some(acl) => acl.authorise(rights, self, args)?,
            None if denied.any(|rule| rule == "read" || self.is_denied_by(rule)) => return Err(self.denial()),
            None => {}
        }
        if rights.allows_prefix(Access::Read, b"") {
            return Ok(());
        }
        Err(Error::with_code("NOPERM", format_args!("'{}' needs the right to read all keys", self.name)))
    }

    /// The refusal for a user who may not run it.
    pub(crate) fn denial(&self) -> Error {
        Error::with_code(
            "NOPERM",
            format_args!("this user has no permissions to run the '{}' command", self.name),
        )
    }

    /// The categories by which a role denies it, without the `@`.
    pub fn categories(&self) -> impl Iterator<Item = &'static str> {
        let command = self.name.split('|').next().unwrap_or_default();
        let is_sort = matches!(command, "sort" | "sort_ro");
        let group = match self.group {
            _ if is_sort || command == "memory" => None,
            _ if matches!(command, "command" | "asking" | "readonly" | "readwrite" | "wait" | "waitaof") => {
                Some("connection")
            }
            "generic" => Some("keyspace"),
            "sorted-set" => Some("sortedset"),
            "transactions" => Some("transaction"),
            "server" if self.has(flag::ALL_KEYS) || self.name == "dbsize" => Some("keyspace"),
            "server" | "cluster" | "sentinel" => None,
            group => Some(group),
        };
        let is_admin = self.has(flag::ADMIN) || matches!(self.name, "config|get" | "lastsave" | "role");
        let is_dangerous = is_admin || DANGEROUS.contains(&self.name);
        let others = [
            (self.has(flag::WRITE), "write"),
            (self.has(flag::READ) && self.group != "scripting", "read"),
            (is_admin, "admin"),
            (self.has(flag::BLOCKING), "blocking"),
            (is_sort, "set"),
            (is_sort, "sortedset"),
            (is_sort, "list"),
        ];
        others
            .into_iter()
            .filter_map(|(applies, name)| applies.then_some(name))
            .chain(group)
            .chain([if self.has(flag::FAST) { "fast" } else { "slow" }])
            .chain(is_dangerous.then_some("dangerous"))
    }

    /// Whether it only groups subcommands.
    pub fn is_container(&self) -> bool {
        matches!(self.handler, Handler::Subcommands)
    }

    /// Whether this is the command `name`, or one of its subcommands.
    pub fn belongs_to(&self, name: &str) -> bool {
        self.name.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
    }

    pub(crate) fn is_denied_by(&self, rule: &str) -> bool {
        match rule.strip_prefix("command:") {
            Some(name) => self.belongs_to(name),
            None => self.categories().any(|category| category == rule),
        }
    }

    /// Whether `rights` allow it, apart from the keys that it names.
    fn is_runnable(&self, rights: &Rights, access: Access) -> bool {
        if let Some(commands) = &rights.commands {
            if commands.denied.iter().any(|denied| self.is_denied_by(denied)) {
                // A connection can always log in again, or leave.
                return matches!(self.name, "auth" | "hello" | "quit" | "reset");
            }
            let is_listing = self.has(flag::ALL_KEYS) && matches!(self.name, "scan" | "keys" | "randomkey");
            if is_listing || (commands.monitors && REPORTS.contains(&self.name)) {
                return true;
            }
        }
        let may_read_all = || self.has(flag::BLIND) || rights.allows_prefix(Access::Read, b"");
        !self.has(flag::ADMIN)
            && (!self.has(flag::ALL_KEYS) || (rights.allows_prefix(access, b"") && may_read_all()))
    }

    /// Whether it takes `count` arguments, with the name.
    #[inline]
    pub fn accepts(&self, count: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        count == arity || (self.arity < 0 && count > arity)
    }
}

/// Skips the options of `XREAD` and `XREADGROUP`, whose values may spell `STREAMS` too.
fn stream_keys<'s, 'a>(args: &'s [&'a [u8]]) -> &'s [&'a [u8]] {
    let mut at = 1;
    while let Some(word) = args.get(at) {
        at += match Keyword::new(word).as_str() {
            "streams" => return &args[at + 1..][..(args.len() - at - 1) / 2],
            "group" => 3,
            "noack" => 1,
            _ => 2,
        };
    }
    &[]
}

/// All commands.
#[derive(Debug)]
pub struct Table {
    specs: Vec<Spec>,
    /// A hash table of positions in `specs`, with linear probing.
    buckets: [u16; Table::BUCKETS],
}

impl Table {
    const BUCKETS: usize = 4096;
    const EMPTY: u16 = u16::MAX;

    pub(crate) fn new(groups: &[(&'static str, &[Spec])]) -> Table {
        let mut table = Table { specs: Vec::new(), buckets: [Self::EMPTY; Self::BUCKETS] };
        for (group, specs) in groups {
            for spec in *specs {
                table.add(Spec { group, ..*spec });
            }
        }
        table
    }

    /// A later command replaces an earlier one of its name.
    fn add(&mut self, spec: Spec) {
        if let Some(index) = self.named(spec.name.as_bytes()).map(|old| old.index) {
            self.specs[index] = Spec { index, ..spec };
            return;
        }
        let index = self.specs.len();
        self.buckets[self.bucket(spec.name.as_bytes())] = index as u16;
        self.specs.push(Spec { index, ..spec });
    }

    /// The bucket that has this name, or would get it.
    #[inline]
    fn bucket(&self, name: &[u8]) -> usize {
        let mut hash = name
            .iter()
            .take(16)
            .fold(0_usize, |hash, byte| hash.wrapping_mul(33).wrapping_add(usize::from(byte | 0x20)));
        while self
            .specs
            .get(usize::from(self.buckets[hash % Self::BUCKETS]))
            .is_some_and(|spec| !is(name, spec.name))
        {
            hash = hash.wrapping_add(1);
        }
        hash % Self::BUCKETS
    }

    /// Every command and subcommand.
    pub fn specs(&self) -> &[Spec] {
        &self.specs
    }

    /// The command or subcommand with this name, in any case.
    #[inline]
    pub fn named(&self, name: &[u8]) -> Option<&Spec> {
        self.specs.get(usize::from(self.buckets[self.bucket(name)]))
    }

    /// The command that `args` call, without checking their number.
    pub fn identify(&self, args: &[&[u8]]) -> Result<&Spec> {
        let Some(spec) = self.named(args[0]).filter(|_| args[0].iter().all(|byte| *byte != b'|')) else {
            return Err(unknown_command(args));
        };
        let has_subcommands = spec.is_container() || spec.name == "command";
        let Some(subcommand) = args.get(1).filter(|_| has_subcommands) else { return Ok(spec) };
        self.named(&[spec.name.as_bytes(), b"|", Keyword::new(subcommand).as_bytes()].concat()).ok_or_else(
            || {
                Error::new(format_args!(
                    "unknown subcommand '{}'. Try {} HELP.",
                    excerpt(subcommand),
                    spec.name.to_uppercase()
                ))
            },
        )
    }

    /// The command that `args` call, if they have the right number.
    #[inline]
    pub fn resolve(&self, args: &[&[u8]]) -> Result<&Spec> {
        let spec = self.identify(args)?;
        if spec.accepts(args.len()) { Ok(spec) } else { Err(Error::arity(spec.name)) }
    }
}

fn unknown_command(args: &[&[u8]]) -> Error {
    let mut quoted = String::new();
    for arg in &args[1..] {
        if quoted.len() < 128 {
            quoted += &format!("'{}' ", excerpt(&arg[..arg.len().min(128 - quoted.len())]));
        }
    }
    Error::new(format_args!("unknown command '{}', with args beginning with: {quoted}", excerpt(args[0])))
}
