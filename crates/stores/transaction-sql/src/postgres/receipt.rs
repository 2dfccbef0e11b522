//! What tells later how a PostgreSQL transaction ended.
//!
//! `pg_xact_status` knows, but only while the transaction's id is still ours. A server hands an id out again if it recovers, from
//! a crash or as a promoted standby, without having seen that id in the log. A marker has no such limit, so the ids
//! decide only for branches that have none.

use std::fmt;

use crate::sweep::MARKED;

/// Crash recovery resets the statistics, so this value changes with every crash, and not with a clean restart.
pub const INCARNATION: &str = "extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time())";

/// The text of a [`Position`].
pub const POSITION: &str = "concat_ws('/', left(pg_walfile_name(pg_current_wal_lsn()), 8), pg_current_wal_insert_lsn() - '0/0', \
     coalesce(pg_last_wal_replay_lsn() - '0/0', 0), extract(epoch FROM clock_timestamp())::int8)";

/// A server that crashes cannot recover, commit, and then stay without commits until a second crash, all within this time.
const SAME_LIFE_SECONDS: u64 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub xact_id: u64,
    pub incarnation: String,
    /// Taken after the transaction's writes and before its commit.
    pub position: Option<Position>,
    pub has_marker: bool,
}

/// A point in a server's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub timeline: u32,
    pub lsn: u64,
    /// Where the server's recovery ended; 0 if it started cleanly.
    pub recovered_to: u64,
    /// By the server's clock, in seconds since 1970.
    time: u64,
}

/// The server as it is now.
pub struct Server {
    pub incarnation: String,
    pub position: Option<Position>,
    /// The time of the last commit that its recovery replayed.
    pub last_replayed: Option<u64>,
}

/// Whether a transaction's id still stands for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    Ours,
    /// The server recovered to a point before the commit.
    Lost,
    Uncertain,
}

impl Receipt {
    pub fn parse(text: &str) -> Option<Receipt> {
        let mut parts = text.trim_end_matches(MARKED).splitn(3, '/');
        Some(Receipt {
            xact_id: parts.next()?.parse().ok()?,
            incarnation: parts.next()?.to_owned(),
            position: parts.next().and_then(Position::parse),
            has_marker: text.ends_with(MARKED),
        })
    }

    pub fn identity(&self, server: &Server, was_prepared: bool) -> Identity {
        let is_durable = was_prepared || self.incarnation == server.incarnation;
        let is_ours = match (self.position, server.position) {
            (Some(then), Some(now)) => {
                let has_recovered = now.recovered_to != 0
                    && (now.timeline, now.recovered_to) != (then.timeline, then.recovered_to);
                if has_recovered && now.recovered_to < then.lsn {
                    return Identity::Lost;
                }
                // After two recoveries, the second may have replayed what overwrote our part of the log.
                let was_replayed = has_recovered
                    && server.last_replayed.is_some_and(|time| time <= then.time + SAME_LIFE_SECONDS);
                was_replayed || (is_durable && now.timeline == then.timeline)
            }
            _ => is_durable,
        };
        if is_ours { Identity::Ours } else { Identity::Uncertain }
    }
}

impl Position {
    pub fn parse(text: &str) -> Option<Position> {
        let mut parts = text.split('/');
        let mut next = |radix| u64::from_str_radix(parts.next()?, radix).ok();
        Some(Position {
            timeline: next(16)?.try_into().ok()?,
            lsn: next(10)?,
            recovered_to: next(10)?,
            time: next(10)?,
        })
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.xact_id, self.incarnation)?;
        self.position.map_or(Ok(()), |Position { timeline, lsn, recovered_to, time }| {
            write!(f, "/{timeline:x}/{lsn}/{recovered_to}/{time}")
        })?;
        f.write_str(if self.has_marker { MARKED } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::Identity::{Lost, Ours, Uncertain};
    use super::*;

    #[test]
    fn an_id_is_trusted_only_where_it_cannot_have_been_reused() {
        let receipt = Receipt::parse("731/old/a/500/100/1000").unwrap();
        assert_eq!(receipt.to_string(), "731/old/a/500/100/1000");
        let marked = Receipt::parse("731/old+marker").unwrap();
        assert_eq!(
            (marked.has_marker, &*marked.incarnation, &*marked.to_string()),
            (true, "old", "731/old+marker")
        );
        for (what, incarnation, position, last_replayed, if_prepared, if_not) in [
            ("no restart", "old", "a/900/100/2000", 5, Ours, Ours),
            ("a reset of the statistics", "new", "a/900/100/2000", 5, Ours, Uncertain),
            ("a crash just after the commit", "new", "a/900/600/2000", 1000, Ours, Ours),
            ("a later or second crash", "new", "a/900/800/2000", 1500, Ours, Uncertain),
            ("a lagging standby", "new", "b/900/400/2000", 990, Lost, Lost),
            ("a standby that stopped at the last crash", "new", "b/900/100/2000", 5, Lost, Lost),
            ("a caught-up standby", "new", "b/900/600/2000", 1000, Ours, Ours),
            ("a standby that has restarted since", "new", "b/900/0/2000", 0, Uncertain, Uncertain),
        ] {
            let server = Server {
                incarnation: incarnation.into(),
                position: Position::parse(position),
                last_replayed: Some(last_replayed),
            };
            assert_eq!(
                [true, false].map(|it| receipt.identity(&server, it)),
                [if_prepared, if_not],
                "{what}"
            );
        }
    }
}
