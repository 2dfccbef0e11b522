//! `althing import --follow redis://…`: copies a server or a cluster, applies its writes, and on a signal cuts over.
//!
//! The keyspace keeps the positions, so this process has no state of its own to lose.

use std::io;
use std::time::{Duration, Instant};

use api_types::rdb::Contents;
use backup_files::retry::RETRY_DELAY;
use client::Client;
use futures_util::future::LocalBoxFuture;
use futures_util::future::try_join_all;
use http_body_util::BodyExt;
use redis_machine::follow::{Position, Step};
use report::failure::{Failure, Outcome};
use report::output;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use types::Wire;

use super::cut_over::CutOver;
use super::dump::Dump;
use super::feed::{Feed, Stop, check_room, send};
use super::replication::{Primary, Replication, clock_offset_ms, local_ms, primaries};
use super::source::{Server, endpoint};
use super::upload::upload;
use super::{Target, fence};
use crate::ImportOptions;

const LAG_INTERVAL: Duration = Duration::from_secs(2);

/// Expiry times are copied as they are, so lifetimes change by the difference of the clocks.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 1_000;

/// A source with a new stream and fewer of the copy's keys than this has probably lost data.
const KEPT_PERCENT_MIN: usize = 90;

const PROMOTE_HINT: &str = "if the source is gone, `althing keyspace promote NAME` opens the copy for writes";

struct Follower {
    target: Target,
    /// The server that was named, then the primaries that were last seen.
    seeds: Vec<Server>,
    is_draining: watch::Receiver<bool>,
    /// Whether the user lets the cut-over pause and fence the source.
    may_fence: bool,
    /// From then on, a source that fails is tried again.
    has_followed: bool,
    /// The stream has a command that cannot be applied, so the next attempt takes new snapshots.
    must_copy: bool,
    /// How far the cluster's clock is ahead of this machine's.
    clock_offset_ms: i64,
}

/// Follows until SIGINT, compares both sides, applies the source's last writes, and opens the keyspace.
///
/// # Errors
/// The keyspace is not empty, the source cannot be read, it has something that the keyspace cannot hold, the copy differs, or
/// clients still write to the source.
pub async fn follow(client: &Client, url: &str, options: &ImportOptions) -> Outcome {
    let seed = Server(endpoint(url, &options.source_credentials)?);
    let (asked_ms, target) = (local_ms(), Target::open(client).await?);
    let clock_offset_ms = target.contents.time_ms.map_or(0, |time_ms| clock_offset_ms(time_ms, asked_ms));
    if target.contents.time_ms.is_none() {
        output::warning(format_args!(
            "the cluster's upgrade to 0.4.0 is not finalized: the copy may evict keys, and will not be compared with the source"
        ));
    }
    if positions(&target).await?.is_none() {
        Target::empty(client).await?;
    }
    let (drain, is_draining) = watch::channel(false);
    let mut follower = Follower {
        target,
        seeds: vec![seed],
        is_draining,
        may_fence: options.fences_source,
        has_followed: false,
        must_copy: false,
        clock_offset_ms,
    };
    let cut_over = tokio::select! {
        result = follower.run() => result?,
        failure = await_signals(&drain) => return Err(failure),
    };
    // No signal may come between opening the keyspace and fencing the source.
    cut_over.open(&follower.target).await?;
    report_finished(client).await
}

/// Opens a keyspace for writes without its source, with the data that has arrived.
///
/// # Errors
/// It follows no server, or holds no whole snapshot.
pub fn promote(client: &Client) -> LocalBoxFuture<'_, Outcome> {
    Box::pin(async move {
        let target = Target::open(client).await?;
        let positions =
            positions(&target).await?.ok_or_else(|| Failure::new("the keyspace follows no server"))?;
        if positions.is_empty() {
            return Err(Failure::new("the first copy has not finished")
                .next("run the import again, or abandon it with FLUSHALL"));
        }
        target.post("follow", &[Step::Finish.to_bytes()]).await?;
        output::warning(format_args!(
            "primaries copied: {}; any others, and writes that had not arrived, are missing",
            positions.len()
        ));
        report_finished(client).await
    })
}

async fn report_finished(client: &Client) -> Outcome {
    let contents = Target::open(client).await?.contents;
    if client.json {
        return output::json(&serde_json::json!({ "keys": contents.keys, "libraries": contents.libraries }));
    }
    output::line(format_args!(
        "imported: {} keys and {} function libraries; the keyspace takes writes",
        contents.keys, contents.libraries
    ))
}

/// The first signal starts the drain, and the second fails.
async fn await_signals(drain: &watch::Sender<bool>) -> Failure {
    let mut interrupts = match signal(SignalKind::interrupt()) {
        Ok(interrupts) => interrupts,
        Err(error) => return Failure::new(format_args!("cannot listen for Ctrl-C: {error}")),
    };
    interrupts.recv().await;
    eprintln!("draining; press Ctrl-C again to stop at once");
    drain.send_replace(true);
    interrupts.recv().await;
    Failure::new("the import was stopped before it had drained")
        .next(format_args!("run it again to resume; {PROMOTE_HINT}"))
}

async fn positions(target: &Target) -> Result<Option<Vec<Position>>, Failure> {
    let body = target.get("follow").await?.collect().await.map_err(Failure::new)?;
    Wire::from_bytes(body.to_bytes()).map_err(Failure::new)
}

impl Follower {
    async fn run(&mut self) -> Result<CutOver, Failure> {
        loop {
            match self.attempt().await {
                Ok(cut_over) => return Ok(cut_over),
                Err(Stop::Fatal(failure)) => return Err(failure),
                Err(Stop::Source(error)) if error.kind() == io::ErrorKind::FileTooLarge => {
                    output::warning(format_args!("{error}, so everything is copied again"));
                    self.must_copy = true;
                }
                Err(Stop::Source(error))
                    if self.has_followed && error.kind() != io::ErrorKind::Unsupported =>
                {
                    output::warning(format_args!("lost the source, and trying again: {error}"));
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(Stop::Source(error)) => {
                    let failure = Failure::new(format_args!("cannot follow the source: {error}"));
                    return Err(
                        failure.next(format_args!("check the URL and run the import again; {PROMOTE_HINT}"))
                    );
                }
            }
        }
    }

    /// Follows on one set of connections, and returns once it has drained.
    async fn attempt(&mut self) -> Result<CutOver, Stop> {
        let mut primaries = self.discover().await?;
        self.check_clocks(&primaries)?;
        for primary in &mut primaries {
            let status = primary.status().await?;
            if *self.is_draining.borrow() {
                primary.check_not_replaced(&status).await?;
            }
            primary.replicas = status.replicas;
            if self.may_fence {
                rehearse_fence(&primary.server).await?;
            }
        }
        let resumed = if self.must_copy { None } else { self.resume(&primaries).await? };
        let mut feeds = match resumed {
            Some(streams) => streams.into_iter().map(Feed::start).collect(),
            None => self.copy(&primaries).await?,
        };
        (self.has_followed, self.must_copy) = (true, false);
        match self.may_fence {
            true => eprintln!("following; press Ctrl-C to cut over"),
            false => eprintln!("following; stop the writers, then press Ctrl-C to finish"),
        }
        self.follow_until_signal(&mut primaries, &mut feeds).await?;
        CutOver::prepare(&self.target, primaries, feeds, self.may_fence, self.clock_offset_ms).await
    }

    /// Applies the streams, and reports each change of the lag, and of whether the copy fits.
    async fn follow_until_signal(&self, primaries: &mut [Primary], feeds: &mut [Feed]) -> Result<(), Stop> {
        let (mut shown_lag, mut had_room) = (None, true);
        while !*self.is_draining.borrow() {
            let room = check_room(&self.target).await;
            match &room {
                Err(failure) if had_room => {
                    output::warning(format_args!("a cut-over would fail now: {failure}"))
                }
                Ok(()) if !had_room => eprintln!("the copy fits into the keyspace now"),
                _ => {}
            }
            had_room = room.is_ok();
            let mut lag = 0;
            for (primary, feed) in primaries.iter_mut().zip(feeds.iter()) {
                let status = primary.status().await?;
                lag += status.offset.saturating_sub(feed.offset);
                primary.replicas.extend(status.replicas);
            }
            if shown_lag.replace(lag) != Some(lag) {
                eprintln!("lag {lag} bytes");
            }
            try_join_all(feeds.iter_mut().map(|feed| self.apply_until_next_report(feed))).await?;
        }
        Ok(())
    }

    async fn apply_until_next_report(&self, feed: &mut Feed) -> Result<(), Stop> {
        let started = Instant::now();
        while started.elapsed() < LAG_INTERVAL && !*self.is_draining.borrow() {
            feed.advance(&self.target, u64::MAX).await?;
        }
        Ok(())
    }

    fn check_clocks(&self, primaries: &[Primary]) -> Result<(), Failure> {
        let difference_ms =
            primaries.iter().map(|it| it.clock_offset_ms.abs_diff(self.clock_offset_ms)).max().unwrap_or(0);
        if difference_ms <= CLOCK_DIFFERENCE_MS_MAX || self.target.contents.time_ms.is_none() {
            return Ok(());
        }
        Err(Failure::new(format_args!("the clocks of the source and the cluster differ by {difference_ms} ms, and every lifetime would change by that")).next("set the clocks, and run the import again"))
    }

    async fn discover(&mut self) -> io::Result<Vec<Primary>> {
        let mut found = primaries(&self.seeds[0]).await;
        for seed in &self.seeds[1..] {
            if found.is_err() {
                found = primaries(seed).await;
            }
        }
        let found = found?;
        self.seeds.truncate(1);
        self.seeds.extend(found.iter().map(|primary| primary.server.clone()));
        Ok(found)
    }

    /// The streams from the keyspace's positions on, if every primary still has its own.
    async fn resume(&self, primaries: &[Primary]) -> Result<Option<Vec<Replication>>, Stop> {
        let (known, mut streams) = (positions(&self.target).await?.unwrap_or_default(), Vec::new());
        for primary in primaries {
            let Some(position) = known.iter().find(|position| position.source == primary.slots) else {
                return Ok(None);
            };
            let stream = primary.replicate(Some(position)).await?;
            if stream.needs_snapshot {
                output::warning(
                    "the source has restarted, or its backlog (repl-backlog-size) lacks the keyspace's position, so everything is copied again",
                );
                return Ok(None);
            }
            streams.push(stream);
        }
        eprintln!("resuming");
        Ok(Some(streams))
    }

    /// Replaces the keyspace's data by snapshots, once all of them are verified.
    async fn copy(&self, primaries: &[Primary]) -> Result<Vec<Feed>, Stop> {
        let (mut feeds, mut dumps) = (Vec::new(), Vec::new());
        for primary in primaries {
            let mut stream = primary.replicate(None).await?;
            let dump = Dump::parse(stream.snapshot().await?, &format!("the data of {}", primary.server.0))?;
            redis_store::check_databases(&dump.0, self.target.contents.cluster).map_err(Failure::new)?;
            stream.position.db = dump.0.stream_db;
            feeds.push(Feed::start(stream));
            dumps.push(dump);
        }
        self.check_source_kept_its_data(&feeds, &dumps).await?;
        send(&self.target, Step::Begin).await?;
        // The first primary's functions are the ones that are followed, so they come last.
        for (dump, feed) in dumps.into_iter().zip(&feeds).rev() {
            upload(&self.target, &dump).await?;
            send(&self.target, Step::Advance(feed.position.clone(), Vec::new())).await?;
        }
        Ok(feeds)
    }

    /// After a restart of a source without persistence, the keyspace has the only copy.
    async fn check_source_kept_its_data(&self, feeds: &[Feed], dumps: &[Dump]) -> Result<(), Failure> {
        let known = positions(&self.target).await?.unwrap_or_default();
        if known.iter().all(|old| feeds.iter().any(|feed| feed.position.stream == old.stream)) {
            return Ok(());
        }
        let body = self.target.get("").await?.collect().await.map_err(Failure::new)?.to_bytes();
        let ours = serde_json::from_slice::<Contents>(&body).map_err(Failure::new)?.keys;
        let theirs: usize = dumps.iter().map(|Dump(file)| file.keys.len()).sum();
        if theirs * 100 >= ours * KEPT_PERCENT_MIN {
            return Ok(());
        }
        Err(Failure::new(format_args!("the source has restarted or was replaced, and has only {theirs} keys; the copy keeps its {ours}"))
            .next("`althing keyspace promote NAME` opens the copy; to replace it, run FLUSHALL on the keyspace and import again"))
    }
}

/// Fails before anything is copied, rather than at the cut-over.
async fn rehearse_fence(server: &Server) -> Result<(), Stop> {
    fence::rehearse(&mut server.connect().await?).await.map_err(|error| {
        Failure::new(format_args!("cannot fence {}: {error}", server.0))
            .next("name a primary and a user who may run CLIENT PAUSE and CONFIG; or omit --fence-source, and stop the writers yourself")
            .into()
    })
}
