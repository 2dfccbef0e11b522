//! Finds the writes of clients in a replication stream, and the clients that may have made them.
//!
//! A primary replicates an expiry or an eviction as a deletion, and goes on with those after its clients have stopped. Its counters
//! say how many of the stream's deletions are its own.

use std::time::Instant;

use redis_machine::args::Keyword;
use redis_machine::follow::Change;
use redis_machine::{DbKey, excerpt, flag, table};

use super::connection::Connection;
use super::info::Status;

const CLIENTS_SHOWN: usize = 5;

/// The changes of one primary after a moment.
pub(super) struct LateWrites {
    since: Status,
    pub(super) started: Instant,
    writes: Tally,
    deletions: Tally,
    pub(super) deleted_keys: Vec<DbKey>,
}

#[derive(Default)]
struct Tally {
    count: u64,
    /// Its command and key, without any value.
    first: String,
}

impl LateWrites {
    pub(super) fn after(since: Status) -> LateWrites {
        LateWrites {
            since,
            started: Instant::now(),
            writes: Tally::default(),
            deletions: Tally::default(),
            deleted_keys: Vec::new(),
        }
    }

    pub(super) fn record(&mut self, change: &Change) {
        let mut args = Vec::new();
        if change.offset <= self.since.offset || !change.command.cursor().read(&mut args) {
            return;
        }
        let is_deletion = matches!(Keyword::new(args[0]).as_str(), "del" | "unlink" | "hdel");
        if is_deletion && let Ok(spec) = table().resolve(&args) {
            self.deleted_keys
                .extend(spec.keys_of(&args).map(|key| DbKey { db: change.db, key: key.to_vec().into() }));
        }
        let tally = if is_deletion { &mut self.deletions } else { &mut self.writes };
        tally.count += 1;
        if tally.count == 1 {
            tally.first = excerpt(args[0]).to_uppercase();
            if let Some(key) = table().resolve(&args).ok().and_then(|spec| spec.keys_of(&args).next()) {
                tally.first += &format!(" on {:?} in database {}", excerpt(key), change.db);
            }
        }
    }

    /// What clients wrote, if anything. The stream must have been recorded exactly up to `now`.
    pub(super) fn describe(&self, now: &Status) -> Option<String> {
        if let Tally { count: count @ 1.., first } = &self.writes {
            return Some(format!("{count} writes, first {first}"));
        }
        let Tally { count, first } = &self.deletions;
        let explained = now.own_deletions.saturating_sub(self.since.own_deletions);
        // A replica does not count what its primary expires.
        (*count > explained && !now.is_replica).then(|| {
            format!("{count} deletions, first {first}, of which expiry and eviction explain {explained}")
        })
    }
}

/// Names the server's clients that may have written since an instant.
pub(super) async fn find_suspects(connection: &mut Connection, since: Instant) -> String {
    match connection.text(&[b"CLIENT", b"LIST"]).await {
        Ok(clients) => suspects(&clients, since),
        Err(error) => format!("the writers are unknown, because {error}"),
    }
}

/// Names the clients in a `CLIENT LIST` whose last command was late, and may have written.
fn suspects(clients: &str, since: Instant) -> String {
    // Idle times are differences of whole seconds.
    let idle_seconds_max = since.elapsed().as_secs() + 1;
    let suspect = |client: &str| {
        let is_late = field(client, "idle=")?.parse::<u64>().ok()? <= idle_seconds_max;
        (is_late && may_write(field(client, "cmd=")?)).then(|| describe_client(client))
    };
    let found: Vec<_> = clients.lines().filter_map(suspect).collect();
    match found.len() {
        0 => "CLIENT LIST does not show the writer now, but MONITOR shows its next write".to_owned(),
        1..=CLIENTS_SHOWN => format!("recent writers: {}", found.join(", ")),
        count => format!("{count} recent writers, such as: {}", found[..CLIENTS_SHOWN].join(", ")),
    }
}

/// A value in one line of `CLIENT LIST`. `name` ends with its `=`.
pub(super) fn field<'a>(client: &'a str, name: &str) -> Option<&'a str> {
    client.split(' ').find_map(|word| word.strip_prefix(name))
}

/// The fields by which an operator recognises a client.
pub(super) fn describe_client(client: &str) -> String {
    let shown = ["addr=", "name=", "user=", "cmd="]
        .into_iter()
        .filter_map(|name| Some(format!("{name}{}", field(client, name).filter(|it| !it.is_empty())?)));
    Vec::from_iter(shown).join(" ")
}

pub(super) fn may_write(command: &str) -> bool {
    let words: Vec<_> = command.split('|').map(str::as_bytes).collect();
    matches!(command, "exec" | "eval" | "evalsha" | "fcall")
        || table().identify(&words).is_ok_and(|spec| spec.has(flag::WRITE))
}

#[cfg(test)]
mod tests {
    use redis_machine::Commands;

    use super::*;

    #[test]
    fn only_a_write_after_the_moment_is_late() {
        assert_eq!(after_first(&["set early 1"]).describe(&Status::default()), None);
        let found =
            after_first(&["set early 1", "rpush orders secret", "incr n"]).describe(&Status::default());
        assert_eq!(found.unwrap(), "2 writes, first RPUSH on \"orders\" in database 0");
    }

    #[test]
    fn a_deletion_is_a_write_unless_the_source_counts_it_as_its_own() {
        let late = after_first(&["del early", "del a", "unlink b"]);
        let with = |own_deletions| late.describe(&Status { own_deletions, ..Status::default() });
        assert_eq!(with(2), None);
        assert!(with(1).unwrap().starts_with("2 deletions, first DEL on \"a\""));
    }

    #[test]
    fn readers_and_idle_clients_are_not_suspected() {
        let clients = "addr=a:1 laddr=s:1 name= idle=0 cmd=get user=web\n\
            addr=b:1 laddr=s:1 name= idle=9000 cmd=set user=web\n\
            addr=c:1 laddr=s:1 name= idle=0 cmd=rpush user=cron\n";
        assert_eq!(suspects(clients, Instant::now()), "recent writers: addr=c:1 user=cron cmd=rpush");
    }

    fn after_first(lines: &[&str]) -> LateWrites {
        let mut late = LateWrites::after(Status { offset: 1, ..Status::default() });
        for (offset, line) in (1..).zip(lines) {
            let mut command = Commands::default();
            command.push(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
            late.record(&Change { offset, db: 0, command });
        }
        late
    }
}
