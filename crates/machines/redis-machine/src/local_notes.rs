//! What one replica notes about requests that need no entry. Nothing here is replicated, and no entry's effect depends on it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use types::sync::lock;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A table that is full starts again. A lost note costs one needless attempt, or makes a consumer look idle for under a second.
const NOTES_MAX: usize = 16_384;

/// A script that has outrun the quick budget starts on a copy so many times. It is then tried again, in case its data has shrunk.
const QUICK_ATTEMPTS_SKIPPED: u8 = 32;

/// The copies of a state share one.
#[derive(Debug, Default)]
pub(crate) struct LocalNotes {
    /// The scripts whose last run was not that of a quick read.
    scripts: Mutex<BTreeMap<ScriptKey, LastRun>>,
    /// When each consumer of a stream last polled it without an entry in the log.
    polls_ms: Mutex<BTreeMap<ConsumerKey, i64>>,
}

/// A hash of what names a script in a command: its text, its SHA-1 or a function's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScriptKey(u64);

/// A hash of a consumer's database, stream, group and name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConsumerKey(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastRun {
    NeededLog,
    OutranQuickBudget { skips_left: u8 },
}

impl ScriptKey {
    /// `args` are a command of the `EVAL` or `FCALL` family.
    pub(crate) fn of(args: &[&[u8]]) -> ScriptKey {
        ScriptKey(xxh3_64(args[1]))
    }
}

impl ConsumerKey {
    pub(crate) fn of(db: u8, stream: &[u8], group: &[u8], consumer: &[u8]) -> ConsumerKey {
        let mut hash = u64::from(db);
        for name in [stream, group, consumer] {
            hash = xxh3_64_with_seed(name, hash);
        }
        ConsumerKey(hash)
    }
}

impl LocalNotes {
    /// Whether a script needed the log when it last ran. It then goes there at once, so that a script that always writes runs once.
    pub(crate) fn has_needed_log(&self, script: ScriptKey) -> bool {
        lock(&self.scripts).get(&script) == Some(&LastRun::NeededLog)
    }

    pub(crate) fn note_needed_log(&self, script: ScriptKey) {
        insert(&self.scripts, script, LastRun::NeededLog);
    }

    /// The script has run in the log, although a quick read would have done.
    pub(crate) fn note_changed_nothing(&self, script: ScriptKey) {
        lock(&self.scripts).remove(&script);
    }

    pub(crate) fn note_outran_quick_budget(&self, script: ScriptKey) {
        insert(&self.scripts, script, LastRun::OutranQuickBudget { skips_left: QUICK_ATTEMPTS_SKIPPED });
    }

    /// Whether a quick attempt would probably be in vain. Each call counts as one attempt that was skipped.
    pub(crate) fn skip_quick_attempt(&self, script: ScriptKey) -> bool {
        let mut scripts = lock(&self.scripts);
        let Some(LastRun::OutranQuickBudget { skips_left }) = scripts.get_mut(&script) else { return false };
        *skips_left -= 1;
        if *skips_left == 0 {
            scripts.remove(&script);
        }
        true
    }

    pub(crate) fn note_poll(&self, consumer: ConsumerKey, now_ms: i64) {
        insert(&self.polls_ms, consumer, now_ms);
    }

    pub(crate) fn last_poll_ms(&self, consumer: ConsumerKey) -> Option<i64> {
        lock(&self.polls_ms).get(&consumer).copied()
    }
}

fn insert<K: Ord, V>(table: &Mutex<BTreeMap<K, V>>, key: K, value: V) {
    let mut table = lock(table);
    if table.len() >= NOTES_MAX {
        table.clear();
    }
    table.insert(key, value);
}
