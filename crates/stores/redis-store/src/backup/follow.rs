//! Gives each shard its part of another server's replication stream.

use futures_util::future::{BoxFuture, try_join_all};
use redis_machine::follow::{Change, Position, Report, Step};
use redis_machine::reshard::Layout;
use redis_machine::{Commands, Request, Route, excerpt, flag, slot_of, table};
use service_kit::ApiError;
use types::Wire;

use super::RdbKeyspace;
use crate::shard::Mode;

impl RdbKeyspace<'_> {
    /// Takes a step in every shard. Returns the positions that all of them have reached; `None` unless all follow.
    ///
    /// # Errors
    /// A change cannot be applied, or a shard does not answer.
    pub fn follow<'a>(&'a self, step: &'a Step) -> BoxFuture<'a, Result<Option<Vec<Position>>, ApiError>> {
        Box::pin(async move {
            if self.layout.reshard.is_some() {
                return Err(ApiError::conflict("the keyspace is being resharded"));
            }
            let steps = match step {
                Step::Advance(end, changes) => {
                    let parts = split(&self.layout, changes).map_err(ApiError::conflict)?;
                    parts.into_iter().map(|changes| Step::Advance(end.clone(), changes)).collect()
                }
                Step::Adjust(keys) => {
                    let mut parts = vec![Vec::new(); self.layout.shard_count()];
                    keys.iter().for_each(|times| {
                        parts[self.layout.map.shard_of(slot_of(&times.key))].push(times.clone())
                    });
                    parts.into_iter().map(Step::Adjust).collect()
                }
                other => vec![other.clone(); self.layout.shard_count()],
            };
            let reports =
                try_join_all(steps.into_iter().enumerate().map(|(shard, step)| self.follow_in(shard, step)))
                    .await?;
            Ok(reports.into_iter().reduce(|ours, theirs| Some(earliest(ours?, &theirs?))).flatten())
        })
    }

    async fn follow_in(&self, shard: usize, step: Step) -> Result<Option<Vec<Position>>, ApiError> {
        let outcome = self.link(shard).run(&mut Request::Follow { step, quota_bytes: 0 }, Mode::Log).await?;
        let report = Report::from_bytes(outcome.replies.into()).map_err(ApiError::unavailable)?;
        report.error.map_or(Ok(report.positions), |error| Err(ApiError::conflict(error)))
    }
}

fn earliest(ours: Vec<Position>, theirs: &[Position]) -> Vec<Position> {
    let earlier = |our: Position| {
        let their = theirs.iter().find(|their| their.source == our.source)?;
        Some(if their.offset < our.offset { their.clone() } else { our })
    };
    ours.into_iter().filter_map(earlier).collect()
}

/// The changes of each shard.
fn split(layout: &Layout, changes: &[Change]) -> Result<Vec<Vec<Change>>, String> {
    let (mut parts, mut args) = (vec![Vec::new(); layout.shard_count()], Vec::new());
    let shard_of = |key: &[u8]| layout.map.shard_of(slot_of(key));
    for change in changes {
        if !change.command.cursor().read(&mut args) {
            return Err("a command is malformed".to_owned());
        }
        let refuse = |why: &str| {
            format!(
                "the source ran {:?} on {:?}, {why}",
                excerpt(args[0]),
                excerpt(args.get(1).copied().unwrap_or_default())
            )
        };
        let spec =
            table().resolve(&args).ok().filter(|spec| spec.has(flag::WRITE) || spec.route() == Route::Read);
        let spec = spec.ok_or_else(|| refuse("which is not supported"))?;
        let copies_away = spec.name == "copy"
            && args[3..].windows(2).any(|it| redis_machine::args::is(it[0], "db") && it[1] != b"0");
        if layout.is_cluster() && (change.db != 0 || copies_away || matches!(spec.name, "move" | "swapdb")) {
            return Err(refuse("but a keyspace with shards has only database 0"));
        }
        let mut shards = spec.keys_of(&args).map(shard_of);
        match shards.next() {
            None => parts.iter_mut().for_each(|part| part.push(change.clone())),
            Some(first) if shards.all(|other| other == first) => parts[first].push(change.clone()),
            Some(_) => {
                let width = match spec.name {
                    "del" | "unlink" => 1,
                    "mset" | "msetnx" => 2,
                    _ => return Err(refuse("with keys of several shards")),
                };
                for (shard, part) in parts.iter_mut().enumerate() {
                    let mut own = vec![args[0]];
                    own.extend(args[1..].chunks(width).filter(|chunk| shard_of(chunk[0]) == shard).flatten());
                    let mut command = Commands::default();
                    command.push(&own);
                    part.extend((own.len() > 1).then_some(Change { command, ..*change }));
                }
            }
        }
    }
    Ok(parts)
}
