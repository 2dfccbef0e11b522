//! What the decoders of all protocols produce.

use bytes::{Buf, Bytes, BytesMut};
use redis_machine::memcached::{Action, Delete, Operation, Reply, Status};
use serving::failures::Reason;

use crate::stats::Class;

/// memcached's limit.
pub(crate) const KEY_LEN_MAX: usize = 250;
/// The release of memcached whose behaviour is followed. Clients parse it.
pub(crate) const VERSION: &str = "1.6.18";

/// One thing to do for a client, in order. `F` says how its protocol words the answer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Command<F> {
    Run(Operation, F),
    /// An answer that needs no data.
    Say(Bytes),
    /// With the name of a group, or empty.
    Stats(Bytes, F),
    /// `lru_crawler metadump`, which only the text protocol has.
    Dump(F),
    LogIn {
        user: String,
        password: String,
        format: F,
    },
    Close,
}

/// A request for the value of one key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LoneGet<'i, F> {
    pub key: &'i [u8],
    pub format: F,
    /// What follows its reply.
    pub end: &'static [u8],
}

/// A wire protocol. No I/O.
pub(crate) trait Protocol: Default + Send {
    type Format: Send + Sync;

    /// With another limit on values than the usual one.
    fn with_limit(value_bytes_max: Option<usize>) -> Self;

    /// Takes one request from the front of `input`, and appends its commands. Returns false if it is incomplete.
    ///
    /// While `needs_login`, only a login is accepted.
    fn decode(
        &mut self,
        input: &mut BytesMut,
        needs_login: bool,
        commands: &mut Vec<Command<Self::Format>>,
    ) -> bool;

    /// How much more the value that is arriving needs, if `decode` has left `input` as incomplete; 0 if there is none.
    fn missing_bytes(&self, input: &[u8]) -> usize;

    /// What `decode` would make of `input`, if that is one plain `get` of one key and nothing else. Dropping the input consumes it.
    fn lone_get<'i>(&self, input: &'i [u8]) -> Option<LoneGet<'i, Self::Format>>;

    /// Why the last call of `decode` has refused its request, if that is worth recording.
    fn take_rejection(&mut self) -> Option<(Class, Reason)>;

    /// What an operation counts as, once it has ended with `status`.
    fn class_of(operation: &Operation, _format: &Self::Format, _status: Option<Status>) -> Class {
        Class::of(&operation.action)
    }

    /// Whether `stats` counts it in `cmd_meta`. memcached counts only `me` there.
    fn is_meta(_format: &Self::Format) -> bool {
        false
    }

    /// Whether `decode` has more commands without more input.
    fn has_pending(&self) -> bool {
        false
    }

    /// Writes an answer up to its item's value. If it has that value, it returns what follows it.
    fn write_reply(
        format: &Self::Format,
        key: &[u8],
        reply: &Reply,
        out: &mut Vec<u8>,
    ) -> Option<&'static [u8]>;

    /// Whether the client expects a reply if its write succeeds. If not, it may close the connection without having given up.
    fn asks_for_reply(format: &Self::Format) -> bool;

    /// Whether the server has refused a write whose client would not be told. Its later commands would then run without that write, so
    /// the connection is closed. By default every refusal is answered.
    fn hides_refusal(_format: &Self::Format, _reply: &Reply) -> bool {
        false
    }

    /// `None` for a group that does not exist.
    fn write_stats(format: &Self::Format, stats: Option<&[(&str, String)]>, out: &mut Vec<u8>);

    fn write_login(format: &Self::Format, is_accepted: bool, out: &mut Vec<u8>);

    /// Reports that a request does not fit into memory, if the protocol can answer one that is incomplete. The connection is closed afterwards.
    fn write_shortage(_message: &str, _out: &mut Vec<u8>) {}

    /// Reports that the cluster did not answer. The connection is closed afterwards.
    fn write_failure(format: &Self::Format, message: &str, out: &mut Vec<u8>);
}

/// The bytes of a refused request that are still to come, and are dropped as they do.
#[derive(Default)]
pub(crate) struct Skip(pub usize);

impl Skip {
    /// Returns whether they are all gone.
    pub(crate) fn consume(&mut self, input: &mut BytesMut) -> bool {
        let count = self.0.min(input.len());
        input.advance(count);
        self.0 -= count;
        self.0 == 0
    }
}

/// A `set` that is too large removes the old value, which its client believes to be replaced.
pub(crate) fn remove_outdated(key: Bytes) -> Operation {
    Operation { key, action: Action::Delete(Delete::default()) }
}
