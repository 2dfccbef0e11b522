//! The check of quotas by prefix, on the bytes of live keys and values, for every way of writing to a store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use etcd_machine::{BranchCommand, Command, RangeRequest, ReadError, RequestOp, TxnRequest};

use crate::Handle;

/// What one prefix may hold, and holds. A key counts for every prefix that it begins with.
#[derive(Debug)]
pub struct PrefixQuota {
    /// The prefix.
    pub prefix: Bytes,
    /// The limit.
    pub bytes_max: u64,
    /// 0 until it is counted.
    used_bytes: AtomicU64,
}

/// The longest value that a command may give each key.
type Puts<'c> = BTreeMap<&'c Bytes, usize>;

impl PrefixQuota {
    /// The last count.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Takes a new count.
    pub fn set_used_bytes(&self, bytes: u64) {
        self.used_bytes.store(bytes, Ordering::Relaxed);
    }

    fn has_room(&self, more_bytes: u64) -> bool {
        more_bytes == 0 || self.used_bytes().saturating_add(more_bytes) <= self.bytes_max
    }
}

impl Handle {
    /// Sets the quotas, unless this store has some. The caller keeps their counts.
    pub fn limit_prefixes<'a>(&self, limits: impl Iterator<Item = (&'a Bytes, &'a u64)>) {
        let quota = |(prefix, &bytes_max): (&Bytes, &u64)| PrefixQuota {
            prefix: prefix.clone(),
            bytes_max,
            used_bytes: AtomicU64::new(0),
        };
        self.shared.prefix_quotas.get_or_init(|| limits.map(quota).collect());
    }

    /// This store's quotas.
    pub fn prefix_quotas(&self) -> &[PrefixQuota] {
        self.shared.prefix_quotas.get().map_or(&[], Vec::as_slice)
    }

    /// A prefix that has no room for all that `command` may write.
    ///
    /// # Errors
    /// The values that it replaces cannot be read.
    pub fn full_prefix(&self, command: &Command) -> Result<Option<Bytes>, ReadError> {
        if self.prefix_quotas().is_empty() {
            return Ok(None);
        }
        for puts in outcomes(command) {
            for quota in self.prefix_quotas() {
                let below = || puts.iter().filter(|(key, _)| key.starts_with(&quota.prefix));
                let mut bytes: u64 = below().map(|(key, len)| (key.len() + len) as u64).sum();
                let mut replaced = below();
                while !quota.has_room(bytes) {
                    let Some((key, _)) = replaced.next() else { return Ok(Some(quota.prefix.clone())) };
                    bytes = bytes.saturating_sub(self.stored_bytes(key)?);
                }
            }
        }
        Ok(None)
    }

    fn stored_bytes(&self, key: &Bytes) -> Result<u64, ReadError> {
        let (_, found) =
            self.reader().range(&RangeRequest { key: key.clone(), ..RangeRequest::default() })?;
        Ok(found.kvs.iter().map(|pair| (pair.key.len() + pair.value.len()) as u64).sum())
    }
}

/// The puts of each branch of a command.
fn outcomes(command: &Command) -> Vec<Puts<'_>> {
    match command {
        Command::Put(put) => vec![Puts::from([(&put.key, put.value.len())])],
        Command::LeasedTxn(leased) => {
            [&leased.txn.success, &leased.txn.failure].map(|branch| with_puts(Puts::new(), branch)).into()
        }
        Command::Txn(TxnRequest { success, failure, .. }) => {
            [success, failure].map(|branch| with_puts(Puts::new(), branch)).into()
        }
        Command::Branch(BranchCommand::Prepare(prepare) | BranchCommand::Commit(prepare)) => {
            vec![
                prepare
                    .writes
                    .iter()
                    .filter_map(|write| Some((&write.key, write.value.as_ref()?.len())))
                    .collect(),
            ]
        }
        // A restore must be whole, and a prepared branch has been promised its commit.
        Command::Import(_) | Command::Branch(_) => Vec::new(),
        Command::DeleteRange(_)
        | Command::Compact { .. }
        | Command::LeaseGrant { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseExpire { .. }
        | Command::LeaseCheckpoint { .. }
        | Command::PublishMember(_)
        | Command::Auth(_)
        | Command::Cluster(_)
        | Command::Alarm { .. } => Vec::new(),
    }
}

/// Both branches of a nested transaction count.
fn with_puts<'c>(mut puts: Puts<'c>, operations: &'c [RequestOp]) -> Puts<'c> {
    for operation in operations {
        match operation {
            RequestOp::Put(put) if !put.ignore_value => {
                let len = puts.entry(&put.key).or_default();
                *len = put.value.len().max(*len);
            }
            RequestOp::Txn(nested) => puts = with_puts(with_puts(puts, &nested.success), &nested.failure),
            RequestOp::Put(_) | RequestOp::Range(_) | RequestOp::DeleteRange(_) => {}
        }
    }
    puts
}
