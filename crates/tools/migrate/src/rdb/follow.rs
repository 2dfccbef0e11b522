//! `althing import --follow redis://…`: copies a server or a cluster, applies its writes, and on a signal drains and compares.
//!
//! The keyspace keeps the positions, so this process has no state of its own to lose.

use std::io;
use std::time::{Duration, Instant};

use backup_files::retry::RETRY_DELAY;
use client::{Client, Credentials};
use futures_util::future::LocalBoxFuture;
use futures_util::future::try_join_all;
use http_body_util::BodyExt;
use redis_machine::follow::{Position, Step};
use report::failure::{Failure, Outcome};
use report::output;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use types::Wire;

use super::Target;
use super::dump::Dump;
use super::replication::{Primary, Replication, Stretch, clock_offset_ms, local_ms, primaries};
use super::source::{Server, endpoint};
use super::upload::{upload, with_hint};
use super::verify::{Changed, Reference, verify};

/// How many reads of a stream may wait here. Later ones wait in the source's buffer for its replica.
const QUEUED_MAX: usize = 4096;
const BATCH_BYTES: usize = 512 << 10;
const IDLE_PAUSE: Duration = Duration::from_millis(10);
const LAG_INTERVAL: Duration = Duration::from_secs(2);

/// Expiry times are copied as they are, so lifetimes change by the difference of the clocks.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 1_000;

const PROMOTE_HINT: &str = "if the source is gone, `althing keyspace promote NAME` opens the copy for writes";

/// Why following stopped.
enum Stop {
    Source(io::Error),
    Fatal(Failure),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Source(error)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Fatal(failure)
    }
}

struct Follower {
    target: Target,
    /// The server that was named, then the primaries that were last seen.
    seeds: Vec<Server>,
    is_draining: watch::Receiver<bool>,
    /// From then on, a source that fails is tried again.
    has_followed: bool,
    /// The stream has a command that cannot be applied, so the next attempt takes new snapshots.
    must_copy: bool,
    /// How far the cluster's clock is ahead of this machine's.
    clock_offset_ms: i64,
}

/// One primary's stream, on its way into the keyspace.
struct Feed {
    stretches: mpsc::Receiver<Stretch>,
    applied: Position,
}

/// Follows until SIGINT, applies what the source had by then, compares both sides, and opens the keyspace for writes.
///
/// # Errors
/// The keyspace is not empty, the source cannot be read, it has something that the keyspace cannot hold, or the copy differs.
pub async fn follow(client: &Client, url: &str, credentials: &Credentials) -> Outcome {
    let seed = Server(endpoint(url, credentials)?);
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
        has_followed: false,
        must_copy: false,
        clock_offset_ms,
    };
    tokio::select! {
        result = follower.run() => result?,
        result = await_signals(&drain) => result?,
    }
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
async fn await_signals(drain: &watch::Sender<bool>) -> Result<(), Failure> {
    let mut interrupts = signal(SignalKind::interrupt()).map_err(Failure::new)?;
    interrupts.recv().await;
    eprintln!("draining; press Ctrl-C again to stop at once");
    drain.send_replace(true);
    interrupts.recv().await;
    Err(Failure::new("the import was stopped before it had drained")
        .next(format_args!("run it again to resume; {PROMOTE_HINT}")))
}

async fn positions(target: &Target) -> Result<Option<Vec<Position>>, Failure> {
    let body = target.get("follow").await?.collect().await.map_err(Failure::new)?;
    Wire::from_bytes(body.to_bytes()).map_err(Failure::new)
}

impl Follower {
    async fn run(&mut self) -> Result<(), Failure> {
        loop {
            match self.attempt().await {
                Ok(()) => return self.send(Step::Finish).await,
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
    async fn attempt(&mut self) -> Result<(), Stop> {
        let (primaries, mut readers) = (self.discover().await?, JoinSet::new());
        self.check_clocks(&primaries)?;
        let resumed = if self.must_copy { None } else { self.resume(&primaries).await? };
        let mut feeds = match resumed {
            Some(streams) => streams.into_iter().map(|stream| Feed::start(stream, &mut readers)).collect(),
            None => self.copy(&primaries, &mut readers).await?,
        };
        (self.has_followed, self.must_copy) = (true, false);
        eprintln!("following; stop the writers, then press Ctrl-C to finish");
        let (mut ends, mut next_report, mut shown) = (None, Instant::now(), None);
        let offsets = || try_join_all(primaries.iter().map(Primary::offset));
        loop {
            if ends.is_none() && *self.is_draining.borrow() {
                ends = Some(offsets().await?);
            }
            let moved = try_join_all(feeds.iter_mut().map(|feed| self.advance(feed))).await?;
            if ends.as_ref().is_some_and(|ends| lag(&feeds, ends) == 0) {
                break;
            }
            wait_for_more(&feeds, &moved, &mut readers).await?;
            if next_report <= Instant::now() {
                next_report = Instant::now() + LAG_INTERVAL;
                let bytes = lag(&feeds, &offsets().await?);
                if shown.replace(bytes) != Some(bytes) {
                    eprintln!("lag {bytes} bytes");
                }
            }
        }
        if self.target.contents.time_ms.is_some() {
            self.compare(&primaries, &mut feeds, &mut readers).await?;
        }
        // A primary that got slots meanwhile has not been followed.
        if !self.discover().await?.iter().map(|it| &it.slots).eq(primaries.iter().map(|it| &it.slots)) {
            return Err(io::Error::other("its slots have moved").into());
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

    /// Takes new snapshots, brings the copy up to them, and fails unless both are the same.
    async fn compare(
        &self,
        primaries: &[Primary],
        feeds: &mut [Feed],
        readers: &mut JoinSet<io::Result<()>>,
    ) -> Result<(), Stop> {
        eprintln!("comparing the copy with the source");
        let references = try_join_all(primaries.iter().map(Reference::fetch)).await?;
        let ends: Vec<_> = references.iter().map(Reference::offset).collect();
        while lag(feeds, &ends) > 0 {
            let moved = try_join_all(feeds.iter_mut().map(|feed| self.advance(feed))).await?;
            wait_for_more(feeds, &moved, readers).await?;
        }
        let (mut dumps, mut changed) = (Vec::new(), Changed::default());
        for (reference, feed) in references.into_iter().zip(feeds) {
            dumps.push(reference.read_until(feed.applied.offset, &mut changed).await?);
        }
        let compared = verify(&self.target, &dumps, &changed, local_ms() + self.clock_offset_ms).await?;
        eprintln!("compared {compared} keys: none differs");
        Ok(())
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
                    "the source's backlog (repl-backlog-size) lacks the keyspace's position, so everything is copied again",
                );
                return Ok(None);
            }
            streams.push(stream);
        }
        eprintln!("resuming");
        Ok(Some(streams))
    }

    /// Replaces the keyspace's data by snapshots, once all of them are verified.
    async fn copy(
        &self,
        primaries: &[Primary],
        readers: &mut JoinSet<io::Result<()>>,
    ) -> Result<Vec<Feed>, Stop> {
        let (mut feeds, mut dumps) = (Vec::new(), Vec::new());
        for primary in primaries {
            let mut stream = primary.replicate(None).await?;
            let dump = Dump::parse(stream.snapshot().await?, &format!("the data of {}", primary.server.0))?;
            redis_store::check_databases(&dump.0, self.target.contents.cluster).map_err(Failure::new)?;
            stream.position.db = dump.0.stream_db;
            feeds.push(Feed::start(stream, readers));
            dumps.push(dump);
        }
        self.send(Step::Begin).await?;
        // The first primary's functions are the ones that are followed, so they come last.
        for (dump, feed) in dumps.into_iter().zip(&feeds).rev() {
            upload(&self.target, &dump).await?;
            self.send(Step::Advance(feed.applied.clone(), Vec::new())).await?;
        }
        Ok(feeds)
    }

    /// Applies a batch of what has arrived, and returns whether there was anything.
    async fn advance(&self, feed: &mut Feed) -> Result<bool, Failure> {
        let (mut end, mut changes) = (feed.applied.clone(), Vec::new());
        while end.offset - feed.applied.offset < BATCH_BYTES as u64
            && let Ok((position, more)) = feed.stretches.try_recv()
        {
            end = position;
            changes.extend(more);
        }
        if end == feed.applied {
            return Ok(false);
        }
        self.send(Step::Advance(end.clone(), changes)).await?;
        feed.applied = end;
        Ok(true)
    }

    async fn send(&self, step: Step) -> Result<(), Failure> {
        self.target.post("follow", &[step.to_bytes()]).await.map_err(|failure| with_hint(failure.into()))
    }
}

impl Feed {
    fn start(stream: Replication, readers: &mut JoinSet<io::Result<()>>) -> Feed {
        let ((sender, stretches), applied) = (mpsc::channel(QUEUED_MAX), stream.position.clone());
        readers.spawn(stream.forward(sender));
        Feed { stretches, applied }
    }
}

/// The bytes of the streams up to `ends` that have not been applied.
fn lag(feeds: &[Feed], ends: &[u64]) -> u64 {
    feeds.iter().zip(ends).map(|(feed, end)| end.saturating_sub(feed.applied.offset)).sum()
}

/// Pauses if no feed has `moved`, and fails if a stream has.
async fn wait_for_more(
    feeds: &[Feed],
    moved: &[bool],
    readers: &mut JoinSet<io::Result<()>>,
) -> io::Result<()> {
    if !moved.contains(&true) {
        tokio::time::sleep(IDLE_PAUSE).await;
    }
    if feeds.iter().any(|feed| feed.stretches.is_closed() && feed.stretches.is_empty())
        && let Some(ended) = readers.join_next().await
    {
        ended.map_err(io::Error::other)??;
    }
    Ok(())
}
