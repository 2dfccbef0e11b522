//! What front-ends propose, and what they get back.

use bytes::Bytes;
use types::{Reader, Wire, WireError};

use crate::args::is;
use crate::limits::parts::{Assembled, Part};
use crate::long_script::{ScriptStep, is_script_call};
use crate::memcached;
use crate::rdb::Import;
use crate::reader::large_values::LargeValues;
use crate::reshard::Step;
use crate::rights::Rights;
use crate::script_calls::ScriptCalls;
use crate::script_reads::ScriptReads;
use crate::slot::ShardPosition;

/// One run of one member's front-end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The member's id.
    pub member: u64,
    /// Grows with each restart. The clients of earlier runs are forgotten.
    pub incarnation: u64,
}

/// A client connection, anywhere in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientId {
    /// Where it is connected.
    pub origin: Origin,
    /// What `CLIENT ID` answers there.
    pub number: u64,
}

/// A key and its database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DbKey {
    /// The database's number.
    pub db: u8,
    /// The key.
    pub key: Bytes,
}

impl DbKey {
    pub(crate) fn new(db: u8, key: &[u8]) -> DbKey {
        DbKey { db, key: Bytes::copy_from_slice(key) }
    }
}

/// A command of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Executes a client's commands in order.
    Batch(Batch),
    /// Ends a client's wait, if it still waits. [`Outcome::blocked_ms`] is set if it did.
    Unblock(ClientId),
    /// Forgets a client's wait, watches and subscriptions.
    Disconnect(ClientId),
    /// Shows that a front-end is alive, and accepts what was [offered](EventKind::Offered) to it.
    KeepAlive(Origin),
    /// Reports keys that were read without the log, for eviction.
    Touch(Vec<DbKey>),
    /// Removes expired keys and unresponsive front-ends. The leader proposes it.
    Tick,
    /// Executes a memcached client's operations in order.
    Memcached(memcached::Batch),
    /// Loads a part of an RDB file. [`Outcome::replies`] is empty, or the text of the first error.
    Import {
        /// What to load.
        import: Import,
        /// As in a [`Batch`].
        quota_bytes: u64,
    },
    /// Takes a step of a reshard. [`Outcome::replies`] is a [`Report`](crate::reshard::Report).
    Reshard(Step),
    /// Continues or ends a script that runs outside the log.
    Script(ScriptStep),
    /// Follows another server. [`Outcome::replies`] is a [`Report`](crate::follow::Report).
    Follow {
        /// What to do.
        step: crate::follow::Step,
        /// As in a [`Batch`].
        quota_bytes: u64,
    },
    /// Starts or renews the stream for this shard's followers.
    Mark(crate::replication::Mark),
    /// Changes what the shard knows of its fallback. [`Outcome::replies`] is a [`Report`](crate::fallback::Report).
    Fallback(crate::fallback::Step),
    /// Stores a part of a step that is too large for one entry.
    Part(Part),
    /// Runs that step.
    Assembled(Assembled),
}

impl Request {
    /// The commands of an encoded [`Request::Batch`] that names neither rights nor a shard, read in place. `None` for any other request.
    pub fn peek_commands(encoded: &[u8]) -> Option<Cursor<'_>> {
        const CLIENT_DB_AND_PROTOCOL: usize = 3 * size_of::<u64>() + 2;
        let rights = encoded.strip_prefix(&[0])?.get(CLIENT_DB_AND_PROTOCOL..)?;
        let watches = rights.strip_prefix(&[0])?;
        let quota = watches.get(size_of::<u32>()..)?.strip_prefix(&[0])?;
        Cursor(quota.get(size_of::<u64>()..)?).argument().map(Cursor)
    }

    /// Fills in the shard's quota, if this kind of request carries it. An import with the quota `u64::MAX` is exempt.
    pub fn set_quota(&mut self, bytes: u64) {
        match self {
            Request::Import { quota_bytes: u64::MAX, .. } => {}
            Request::Batch(Batch { quota_bytes, .. })
            | Request::Memcached(memcached::Batch { quota_bytes, .. })
            | Request::Part(Part { quota_bytes, .. })
            | Request::Assembled(Assembled { batch: Batch { quota_bytes, .. }, .. })
            | Request::Follow { quota_bytes, .. }
            | Request::Import { quota_bytes, .. } => *quota_bytes = bytes,
            _ => {}
        }
    }
}

/// Commands that one client sent together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Whose they are.
    pub client: ClientId,
    /// The selected database.
    pub db: u8,
    /// Whether to answer in RESP3.
    pub is_resp3: bool,
    /// What the client may do; `None` is everything.
    pub rights: Option<Rights>,
    /// How many `WATCH` commands the client has sent since its last transaction. `EXEC` fails if the machine remembers fewer.
    pub watches: u32,
    /// Which part of the keyspace this is, if it is a Redis Cluster.
    pub shard: Option<ShardPosition>,
    /// The shard's quota in bytes; 0 is none. It is in the log so that every replica applies the same one.
    pub quota_bytes: u64,
    /// The commands. `MULTI` to `EXEC` is one step with one reply; any other command is a step of its own.
    pub commands: Commands,
}

impl Batch {
    /// The steps that `outcome` has no reply to, if any.
    pub fn rest_after(&self, outcome: &Outcome) -> Option<Batch> {
        let (mut rest, mut watches) = (self.commands.cursor(), self.watches);
        for _ in &outcome.ends {
            if rest.take_step().peek_name().is_some_and(|name| is(name, "multi")) {
                watches = 0;
            }
        }
        rest.peek_name()?;
        Some(Batch {
            db: outcome.db,
            watches,
            commands: rest.to_commands(),
            rights: self.rights.clone(),
            ..*self
        })
    }
}

/// A sequence of commands in one buffer: for each, the number of arguments, then each argument's length and bytes.
#[derive(Clone, Debug)]
pub struct Commands(Buffer);

#[derive(Clone, Debug)]
enum Buffer {
    Own(Vec<u8>),
    /// A part of the entry or message that they were decoded from, which they keep in memory. It is copied at the first change.
    Shared(Bytes),
}

impl Default for Commands {
    #[inline]
    fn default() -> Commands {
        Commands(Buffer::Own(Vec::new()))
    }
}

impl PartialEq for Commands {
    fn eq(&self, other: &Commands) -> bool {
        self.encoded() == other.encoded()
    }
}

impl Eq for Commands {}

impl Commands {
    /// Appends a command: its name and its arguments.
    pub fn push(&mut self, args: &[&[u8]]) {
        let out = self.own();
        // All at once, or an option that follows a large value would move that value.
        out.reserve(Commands::size_of(args));
        out.extend_from_slice(&(args.len() as u32).to_le_bytes());
        for arg in args {
            out.extend_from_slice(&(arg.len() as u32).to_le_bytes());
            out.extend_from_slice(arg);
        }
    }

    /// What [`push`](Commands::push) adds to the size.
    #[inline]
    pub fn size_of(args: &[&[u8]]) -> usize {
        size_of::<u32>() + args.iter().map(|arg| size_of::<u32>() + arg.len()).sum::<usize>()
    }

    /// Appends `MULTI`, the `queued` commands and `EXEC`.
    pub fn push_transaction(&mut self, queued: &Commands) {
        let (multi, exec): (&[&[u8]], &[&[u8]]) = (&[b"multi"], &[b"exec"]);
        self.own().reserve(Commands::size_of(multi) + queued.size() + Commands::size_of(exec));
        self.push(multi);
        self.extend(queued);
        self.push(exec);
    }

    pub(crate) fn from_encoded(encoded: Vec<u8>) -> Commands {
        Commands(Buffer::Own(encoded))
    }

    /// Appends all commands of `other`.
    pub fn extend(&mut self, other: &Commands) {
        self.own().extend_from_slice(other.encoded());
    }

    /// Removes the commands that were appended since it had this [`size`](Commands::size).
    pub(crate) fn truncate(&mut self, size: usize) {
        self.own().truncate(size);
    }

    /// Removes all commands.
    pub fn clear(&mut self) {
        match &mut self.0 {
            Buffer::Own(bytes) => bytes.clear(),
            Buffer::Shared(_) => *self = Commands::default(),
        }
    }

    /// The encoded size.
    #[inline]
    pub fn size(&self) -> usize {
        self.encoded().len()
    }

    /// How many replies to make room for, without counting the commands.
    pub(crate) fn likely_steps(&self) -> usize {
        const SHORT_COMMAND_BYTES: usize = 24;
        (self.size() / SHORT_COMMAND_BYTES).min(32)
    }

    /// A cursor at the first command.
    #[inline]
    pub fn cursor(&self) -> Cursor<'_> {
        Cursor(self.encoded())
    }

    #[inline]
    fn encoded(&self) -> &[u8] {
        match &self.0 {
            Buffer::Own(bytes) => bytes,
            Buffer::Shared(bytes) => bytes,
        }
    }

    #[inline]
    fn own(&mut self) -> &mut Vec<u8> {
        if let Buffer::Shared(bytes) = &self.0 {
            self.0 = Buffer::Own(bytes.to_vec());
        }
        match &mut self.0 {
            Buffer::Own(bytes) => bytes,
            Buffer::Shared(_) => unreachable!("they were just copied"),
        }
    }
}

/// Reads [`Commands`].
#[derive(Clone, Copy, Debug)]
pub struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    /// Replaces `args` by the next command, which has at least a name. Returns false at the end.
    pub fn read(&mut self, args: &mut Vec<&'a [u8]>) -> bool {
        args.clear();
        let Some(count) = self.length() else { return false };
        for _ in 0..count {
            let Some(arg) = self.argument() else { return false };
            args.push(arg);
        }
        count > 0
    }

    /// How many commands are left.
    pub fn count(mut self) -> usize {
        std::iter::from_fn(|| self.skip()).count()
    }

    /// Skips the next command if it is a `GET`, and returns its key.
    #[inline]
    pub(crate) fn take_get(&mut self) -> Option<&'a [u8]> {
        let ([2, 0, 0, 0, 3, 0, 0, 0, b'g' | b'G', b'e' | b'E', b't' | b'T'], rest) =
            self.0.split_first_chunk()?
        else {
            return None;
        };
        let mut rest = Cursor(rest);
        let key = rest.argument()?;
        *self = rest;
        Some(key)
    }

    /// Skips a command, and returns its name.
    #[inline]
    pub(crate) fn skip(&mut self) -> Option<&'a [u8]> {
        self.skip_counted().map(|(name, _)| name)
    }

    /// Skips a command, and returns its name and its number of arguments, which includes the name.
    #[inline]
    pub fn skip_counted(&mut self) -> Option<(&'a [u8], usize)> {
        let count = self.length()?;
        let name = self.argument()?;
        (1..count).try_for_each(|_| self.argument().map(drop))?;
        Some((name, count))
    }

    /// The argument of each command that is nearly always its first key. It ends at a command without one.
    pub(crate) fn likely_keys(mut self) -> impl Iterator<Item = &'a [u8]> + Clone {
        std::iter::from_fn(move || {
            let (count, mut key) = (self.length()?, None);
            let position = if is_script_call(self.argument()?) { 3 } else { 1 };
            for at in 1..count {
                let arg = self.argument()?;
                if at == position {
                    key = Some(arg);
                }
            }
            key
        })
    }

    /// Whether any of the commands runs a script or a function.
    pub fn has_script(mut self) -> bool {
        std::iter::from_fn(|| self.skip()).any(is_script_call)
    }

    /// The name of the next command.
    pub fn peek_name(mut self) -> Option<&'a [u8]> {
        self.skip()
    }

    /// Splits off the next command, or the whole transaction that it begins.
    pub(crate) fn take_step(&mut self) -> Cursor<'a> {
        let start = self.0;
        if self.skip().is_some_and(|name| is(name, "multi")) {
            while self.skip().is_some_and(|name| !is(name, "exec")) {}
        }
        Cursor(&start[..start.len() - self.0.len()])
    }

    /// Splits off as many steps as fit into `bytes_max`, which may be none.
    pub(crate) fn take_steps_within(&mut self, bytes_max: usize) -> Cursor<'a> {
        let start = self.0;
        let mut ahead = *self;
        while !ahead.take_step().0.is_empty() && start.len() - ahead.0.len() <= bytes_max {
            *self = ahead;
        }
        Cursor(&start[..start.len() - self.0.len()])
    }

    /// The encoding of the commands that are left.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// A copy of the commands that are left.
    pub fn to_commands(self) -> Commands {
        Commands::from_encoded(self.0.to_vec())
    }

    #[inline]
    fn argument(&mut self) -> Option<&'a [u8]> {
        let len = self.length()?;
        let (argument, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(argument)
    }

    #[inline]
    fn length(&mut self) -> Option<usize> {
        let (length, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u32::from_le_bytes(*length) as usize)
    }
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Orders this answer among the [`Event`]s of the same replica.
    pub sequence: u64,
    /// The encoded replies.
    pub replies: Vec<u8>,
    /// The replies were discarded, because this replica holds too many. The client must be disconnected.
    pub is_discarded: bool,
    /// For each step, where its reply ends.
    pub ends: Vec<usize>,
    /// For each command of a transaction that only the front-end can run, where its reply belongs.
    pub gaps: Vec<usize>,
    /// Why the step after those in `ends` was not run. Nor was any later one.
    pub refusal: Option<Refusal>,
    /// The selected database afterwards.
    pub db: u8,
    /// Set if the last command waits, to its timeout (0 is forever). Its reply will be an [`EventKind::Served`].
    pub blocked_ms: Option<u64>,
    /// The client's subscriptions afterwards: channels, patterns and shard channels.
    pub subscriptions: [usize; 3],
    /// How many keys were read and found.
    pub hits: u64,
    /// How many keys were read and not found.
    pub misses: u64,
    /// Keys that a read without the log used, to be reported in a [`Request::Touch`].
    pub used: Vec<DbKey>,
    /// The keys that scripts read. They are not part of an outcome's encoding, which earlier versions must decode.
    pub script_reads: ScriptReads,
    /// The commands that scripts called, if the replica [reports](crate::StateGuard::report_script_calls) them. They are never encoded.
    pub script_calls: ScriptCalls,
    /// Only from [`read_by_reference`](crate::StateGuard::read_by_reference). Such an outcome is never encoded or appended.
    pub large_values: Option<Box<LargeValues>>,
    /// The replies to a [`Request::Memcached`].
    pub memcached: Vec<memcached::Reply>,
}

impl Outcome {
    /// Adds the outcome of the steps that follow.
    pub fn append(&mut self, mut next: Outcome) {
        let offset = self.replies.len();
        self.replies.append(&mut next.replies);
        self.ends.extend(next.ends.iter().map(|end| offset + end));
        self.gaps.extend(next.gaps.iter().map(|gap| offset + gap));
        self.script_reads.append(&next.script_reads);
        self.script_calls.append(&next.script_calls);
        let Outcome { replies, ends, gaps, hits, misses, script_reads, script_calls, .. } =
            std::mem::take(self);
        let (hits, misses) = (hits + next.hits, misses + next.misses);
        *self = Outcome { replies, ends, gaps, hits, misses, script_reads, script_calls, ..next };
    }
}

/// Why a shard does not run a command now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The slot has left this shard, or has not arrived yet.
    NotOwned,
    /// The slot is being copied, and can only be read.
    Frozen,
    /// The front-end needs a newer layout.
    Outdated,
    /// A script runs outside the log.
    Held,
    /// The step was undone, and the shard is held with this id until the proposer has run it as a [`LongScript`](crate::LongScript).
    LongScript(u64),
}

/// Something that front-ends must act on. Every replica produces the same events, unless too many are waiting there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The [`Outcome::sequence`] of the request that caused it.
    pub sequence: u64,
    /// What happened.
    pub kind: EventKind,
}

/// See [`Event`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A message for subscribers.
    Message {
        /// Who subscribed.
        clients: Vec<ClientId>,
        /// What to push to them, such as `message`, the channel and the payload.
        parts: Vec<Bytes>,
    },
    /// A blocked client's command has run.
    Served(ClientId, Vec<u8>),
    /// A client of this front-end is next in line for an element. It gets it with the next [`Request::KeepAlive`].
    Offered(Origin),
    /// A blocked client lost its place because its front-end ignored an offer. It should send its command again.
    Requeue(ClientId),
    /// The slot that a client waits in is moving. It should send this command in place of its own, whose `$` may mean something else by now.
    Moved(ClientId, Commands),
    /// A client's wait or subscriptions were forgotten because its front-end was silent, or an event for it was discarded. It must be
    /// disconnected.
    Dropped(ClientId),
    /// A key changed. Produced only on request: see [`Reader::report_changes`](crate::Reader::report_changes).
    Changed(Bytes, Option<ClientId>),
    /// A database was emptied or swapped. Produced like `Changed`.
    Flushed,
}

types::wire_fields! {
    Origin { member, incarnation }
    ClientId { origin, number }
    DbKey { db, key }
    Batch { client, db, is_resp3, rights, watches, shard, quota_bytes, commands }
}

impl Wire for Commands {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.size() as u32).encode(out);
        out.extend_from_slice(self.encoded());
    }

    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(Commands(Buffer::Shared(Bytes::decode(input)?)))
    }
}

types::wire_enum!(Request as "Redis request" {
    0 => Batch(batch),
    1 => Unblock(client),
    2 => Disconnect(client),
    3 => KeepAlive(origin),
    4 => Touch(keys),
    5 => Tick,
    6 => Memcached(batch),
    7 => Import { import, quota_bytes },
    8 => Reshard(step),
    9 => Script(step),
    10 => Follow { step, quota_bytes },
    11 => Mark(mark),
    12 => Fallback(step),
    13 => Part(part),
    14 => Assembled(assembled),
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoded_commands_refer_to_their_encoding_until_they_are_changed() {
        let mut commands = Commands::default();
        commands.push(&[b"set", b"key", b"value"]);
        let encoded = commands.to_bytes();
        let mut decoded = Commands::from_bytes(encoded.clone()).unwrap();
        assert_eq!(decoded.encoded().as_ptr(), encoded[size_of::<u32>()..].as_ptr());
        assert_eq!(decoded, commands);

        decoded.push(&[b"ping"]);
        commands.push(&[b"ping"]);
        assert_eq!(decoded, commands);
    }
}
