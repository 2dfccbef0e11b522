//! Tells from a server's counters whether clients have written. Unlike notifications, counters cannot get lost.

use std::collections::BTreeMap;
use std::time::Instant;

use redis_machine::{flag, table};

use crate::rdb::info::{Info, part};

/// The counters of one primary at one instant. `None` is what it does not show.
pub(super) struct Activity {
    pub(super) read_at: Instant,
    /// The calls of each command that can write, also in scripts and transactions. A call may have changed nothing.
    calls: Option<BTreeMap<String, String>>,
    /// The changes since the last save, and what marks that save. They also move without a client's write.
    changes: Option<[Option<u64>; 3]>,
}

impl Activity {
    /// `info` must have all sections.
    pub(super) fn of(info: &Info) -> Activity {
        // Our own commands have been counted, so a server that keeps statistics has some.
        let calls = info.family("cmdstat_").next().map(|_| {
            let counts =
                info.family("cmdstat_").filter_map(|(name, counts)| Some((name, part(counts, "calls")?)));
            let writes = counts.filter(|(name, calls)| can_write(name) && *calls != "0");
            writes.map(|(name, calls)| (name.to_uppercase().replace('|', " "), calls.to_owned())).collect()
        });
        let changes =
            ["rdb_changes_since_last_save", "rdb_last_save_time", "rdb_saves"].map(|name| info.number(name));
        // A server that only imitates this counter shows 0 for ever.
        Activity {
            read_at: Instant::now(),
            calls,
            changes: changes[0].filter(|count| *count > 0).map(|_| changes),
        }
    }

    /// Whether it would show a write.
    pub(super) fn is_known(&self) -> bool {
        self.calls.is_some() || self.changes.is_some()
    }

    /// The calls of the commands that change whole databases.
    pub(super) fn flushes(&self) -> [Option<&String>; 3] {
        ["FLUSHALL", "FLUSHDB", "SWAPDB"].map(|name| self.calls.as_ref()?.get(name))
    }

    /// What clients have written, unless a counter proves that they have not, or none is known.
    pub(super) fn writes_since(&self, before: &Activity) -> Option<String> {
        if self.changes.is_some() && self.changes == before.changes {
            return None;
        }
        let (Some(now), Some(then)) = (&self.calls, &before.calls) else {
            return (self.changes != before.changes || self.calls != before.calls)
                .then(|| "writes".to_owned());
        };
        let called = now.iter().filter(|(name, calls)| then.get(*name) != Some(*calls));
        match Vec::from_iter(called.map(|(name, _)| name.as_str())).join(", ") {
            _ if now == then => None,
            names if names.is_empty() => Some("a reset of its statistics".to_owned()),
            names => Some(names),
        }
    }
}

/// A command that we do not know may be a write.
fn can_write(name: &str) -> bool {
    let words = Vec::from_iter(name.split('|').map(str::as_bytes));
    match table().identify(&words) {
        Ok(spec) => spec.has(flag::WRITE),
        // Before 7.0, Redis counts a command without its subcommand. The cut-over's own fence is a `CONFIG`.
        Err(_) => words.len() == 1 && name != "config",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_a_command_that_can_write_and_a_change() {
        let at = |changes: u64, calls: &str| {
            Activity::of(&Info(format!(
                "rdb_changes_since_last_save:{changes}\n{}",
                calls.replace(' ', "\ncmdstat_")
            )))
        };
        let before = at(5, " get:calls=1 lpop:calls=1");
        for (what, now, expected) in [
            ("reads and a save", at(0, " get:calls=9 lpop:calls=1"), None),
            ("polls of an empty queue", at(5, " get:calls=1 lpop:calls=9"), None),
            ("the fence", at(0, " get:calls=1 lpop:calls=1 config:calls=2 config|set:calls=1"), None),
            ("a job was taken", at(6, " get:calls=1 lpop:calls=2"), Some("LPOP")),
            ("an unknown command", at(6, " json.set:calls=1 lpop:calls=1"), Some("JSON.SET")),
            ("a reset", at(6, " get:calls=1"), Some("a reset of its statistics")),
        ] {
            assert_eq!(now.writes_since(&before).as_deref(), expected, "{what}");
        }
        assert!(at(6, "").writes_since(&at(5, "")).is_some());
        assert!(!at(0, "").is_known());
    }
}
