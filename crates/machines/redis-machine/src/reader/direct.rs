//! Runs one read from a client's input into its output, without a [`Batch`](crate::Batch) or an [`Outcome`](crate::Outcome).
//!
//! **Invariant** `SameAsInBatch`: a read either gets the reply that [`StateGuard::read_within`] would give it, or leaves no trace.

use types::Rng;

use super::cost::scanned_bytes;
use super::{ReadLimit, StateGuard, note_used_keys};
use crate::commands::table_of;
use crate::limits::DATABASES;
use crate::memcached::{self, Reply};
use crate::number::Notation;
use crate::output::Output;
use crate::request::{ClientId, DbKey};
use crate::rights::Rights;
use crate::slot::ShardPosition;
use crate::spec::{Handler, Spec};
use crate::view::{Caller, View};

/// A command that only reads, with what a [`Batch`](crate::Batch) would say of its client.
#[derive(Clone, Copy, Debug)]
pub struct DirectRead<'a> {
    /// Whose it is.
    pub client: ClientId,
    /// The selected database.
    pub db: u8,
    /// What the client may do; `None` is everything.
    pub rights: Option<&'a Rights>,
    /// Which part of the keyspace this is, if it is a Redis Cluster.
    pub shard: Option<ShardPosition>,
    /// The command that `args` call.
    pub spec: &'a Spec,
    /// Its name and its arguments.
    pub args: &'a [&'a [u8]],
}

/// What a read has found, besides its reply.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Lookups {
    /// How many keys were found.
    pub hits: u64,
    /// How many keys were not found.
    pub misses: u64,
    /// As [`Outcome::used`](crate::Outcome::used).
    pub used: Vec<DbKey>,
}

impl StateGuard<'_> {
    /// Appends the reply to `out`, whose earlier bytes count towards the limit. `None` if the read needs a batch: it fails, exceeds
    /// `limit`, or must go through the log.
    pub fn read_direct(
        &self,
        read: &DirectRead<'_>,
        now_ms: i64,
        seed: u64,
        limit: ReadLimit,
        out: &mut Output,
    ) -> Option<Lookups> {
        let state = &*self.0;
        let args = read.args;
        if usize::from(read.db) >= DATABASES || self.hold().is_some() || state.lacks_keys {
            return None;
        }
        // The group's version may have another command of this name, or none. Mostly it is in the same place.
        let table = table_of(state.version());
        let spec = table.specs().get(read.spec.index).filter(|own| own.name == read.spec.name);
        let spec =
            spec.or_else(|| table.named(read.spec.name.as_bytes())).filter(|it| it.accepts(args.len()))?;
        let Handler::Read(run) = spec.handler else { return None };
        state.check_routing(read.shard, spec, args).ok()?;
        if let Some(rights) = read.rights {
            spec.authorise(rights, args).ok()?;
        }
        let caller = Caller {
            shard: read.shard,
            is_beside_log: true,
            ..Caller::new(read.client, read.db, read.rights, Rng::new(seed))
        };
        let view = View { state, caller: &caller, now_ms: now_ms.max(state.now_ms) };
        if limit.scanned_bytes.is_some_and(|bytes_max| scanned_bytes(view, spec, args) > bytes_max) {
            return None;
        }

        let start = out.bytes.len();
        let mut limited = Output::within(out.is_resp3, limit.reply_bytes);
        limited.notation = Notation::of(state.version());
        std::mem::swap(&mut limited.bytes, &mut out.bytes);
        let has_succeeded = limited.reply(|out| run(view, args, out));
        std::mem::swap(&mut limited.bytes, &mut out.bytes);

        let misses = caller.misses.get();
        let must_publish_miss = misses > 0 && state.settings.event_classes.contains('m');
        if !has_succeeded || caller.needs_log.get() || caller.blocked.borrow().is_some() || must_publish_miss
        {
            out.bytes.truncate(start);
            return None;
        }
        let mut used = Vec::new();
        note_used_keys(view, spec, args, &mut used);
        Some(Lookups { hits: caller.hits.get(), misses, used })
    }

    /// The reply to memcached's plain `get`, and the item's value, which the reply lacks. `None` if the log must decide. The key is
    /// added to `used` if eviction should hear of it.
    pub fn read_item(
        &self,
        key: &[u8],
        rights: Option<&Rights>,
        now_ms: i64,
        used: &mut Vec<DbKey>,
    ) -> Option<(Reply, &[u8])> {
        memcached::read_item(&self.whole()?.0, key, rights, now_ms, used)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Entry, Value};
    use crate::{Batch, Error, Reader, table};

    #[test]
    fn a_direct_read_is_answered_as_in_a_batch_or_leaves_no_trace() {
        let reader = Reader::default();
        let long = [b'x'; 500];
        for (key, value, deadline) in [
            ("plain", &b"value"[..], None),
            ("gone", b"1", Some(5)),
            ("due", b"1", Some(15)),
            ("long", &long, None),
        ] {
            reader.write().databases[0].insert(key.as_bytes(), Entry::new(Value::string(value), deadline, 0));
        }
        reader.write().now_ms = 10;
        let limit =
            ReadLimit { reply_bytes: 200, scanned_bytes: Some(100), refuse: || Error::REPLY_TOO_LONG };
        for (line, is_answered) in [
            ("GET plain", true),
            ("get missing", true),
            ("GET gone", true),
            ("MGET plain missing plain", true),
            ("TTL plain", true),
            ("HGETALL missing", true),
            ("STRLEN long", true),
            ("GET due", false),
            ("MGET plain due", false),
            ("GET long", false),
            ("LLEN plain", false),
            ("KEYS *", false),
            ("GET plain twice", false),
            ("SET plain 1", false),
        ] {
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            for is_resp3 in [false, true] {
                let spec = table().named(args[0]).unwrap();
                let read = DirectRead {
                    client: ClientId::default(),
                    db: 0,
                    rights: None,
                    shard: None,
                    spec,
                    args: &args,
                };
                let mut out = Output::new(is_resp3);
                out.ok();
                let lookups = reader.lock().read_direct(&read, 20, 0, limit, &mut out);
                assert_eq!(lookups.is_some(), is_answered, "{line}");
                let mut expected = b"+OK\r\n".to_vec();
                if let Some(lookups) = lookups {
                    let mut batch = Batch { is_resp3, ..Batch::default() };
                    batch.commands.push(&args);
                    let outcome = reader.lock().read(&batch, 20, 0).unwrap();
                    assert_eq!(
                        lookups,
                        Lookups { hits: outcome.hits, misses: outcome.misses, used: outcome.used }
                    );
                    expected.extend(outcome.replies);
                }
                assert_eq!(out.bytes, expected, "{line}");
            }
        }
    }
}
