//! `althing import --follow redis://…`: copies a server or a cluster, applies its writes, and on a signal cuts over.

use std::io;
use std::time::{Duration, Instant};

use backup_files::retry::RETRY_DELAY;
use client::Client;
use futures_util::future::LocalBoxFuture;
use futures_util::future::try_join_all;
use redis_machine::follow::Step;
use report::failure::{Failure, Outcome};
use report::output;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use types::Wire;

use super::connection::{NeedsSnapshot, has_cause};
use super::cut_over::CutOver;
use super::feed::{Feed, Room, Stop};
use super::fence::Fencing;
use super::primary::{Primary, clock_offset_ms, local_ms, primaries};
use super::progress::Progress;
use super::scan::{self, Scanner};
use super::source::{LoginRefused, Server, endpoint};
use super::way_in::replication_refusal;
use super::{Target, snapshots};
use crate::ImportOptions;

pub(super) const LAG_INTERVAL: Duration = Duration::from_secs(2);

/// Expiry times are copied as they are, so lifetimes change by the difference of the clocks.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 1_000;

const PROMOTE_HINT: &str = "if the source is gone, `althing keyspace promote NAME` opens the copy for writes";

/// How the source is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    Replication,
    Scan,
}

/// A copy that has the source's last write.
enum Ready<'a> {
    Replicated(CutOver),
    Scanned(scan::CutOver<'a>),
}

struct Follower<'a> {
    target: &'a Target,
    /// `None` until the source has been asked.
    method: Option<Method>,
    /// The server that was named, then the primaries that were last seen.
    seeds: Vec<Server>,
    is_draining: watch::Receiver<bool>,
    /// Whether the user gives up the copy that this run has found. A later loss at the source needs a new decision.
    may_erase: bool,
    /// The same decision, which lasts where a loss cannot be told from a reconnection.
    replaces_copy: bool,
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
    let clock_offset_ms = clock_offset_ms(target.contents.time_ms, asked_ms);
    if Progress::read(&target).await?.is_none() {
        Target::empty(client).await?;
    }
    let (drain, is_draining) = watch::channel(false);
    let mut follower = Follower {
        target: &target,
        method: None,
        may_erase: options.replaces_copy,
        replaces_copy: options.replaces_copy,
        seeds: vec![seed],
        is_draining,
        has_followed: false,
        must_copy: false,
        clock_offset_ms,
    };
    let ready = tokio::select! {
        result = follower.run() => result?,
        failure = await_signals(&drain) => return Err(failure),
    };
    // No signal may come between opening the keyspace and fencing the source.
    match ready {
        Ready::Replicated(cut_over) => cut_over.open(&target).await?,
        Ready::Scanned(cut_over) => cut_over.open().await?,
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
        let progress =
            Progress::read(&target).await?.ok_or_else(|| Failure::new("the keyspace follows no server"))?;
        if !progress.has_copied {
            return Err(Failure::new("the first copy has not finished")
                .next("run the import again, or abandon it with FLUSHALL"));
        }
        target.post("follow", &[Step::Finish.to_bytes()]).await?;
        output::warning(format_args!(
            "primaries copied: {}; any others, and writes that had not arrived, are missing",
            progress.lineages.len()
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
        "imported: {}; the keyspace takes writes",
        super::describe_contents(contents.keys, contents.libraries)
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

impl<'a> Follower<'a> {
    async fn run(&mut self) -> Result<Ready<'a>, Failure> {
        loop {
            match self.attempt().await {
                Ok(ready) => return Ok(ready),
                Err(Stop::Fatal(failure)) => return Err(failure),
                Err(Stop::Source(error)) if has_cause::<NeedsSnapshot>(&error) => {
                    output::warning(format_args!("{error}, so everything is copied again"));
                    self.must_copy = true;
                }
                Err(Stop::Source(error)) if self.has_followed && has_cause::<LoginRefused>(&error) => {
                    return Err(Failure::new(format_args!("the source's password has expired or was changed: {error}"))
                        .next("run the import again with a password that lasts until the cut-over; it keeps what it has copied"));
                }
                Err(Stop::Source(error)) if self.has_followed && self.may_pass(&error) => {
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

    fn may_pass(&self, error: &io::Error) -> bool {
        match error.kind() {
            io::ErrorKind::Unsupported => false,
            // Each attempt of a scan would read all keys up to the refused one.
            io::ErrorKind::PermissionDenied => self.method != Some(Method::Scan),
            _ => true,
        }
    }

    /// Follows on one set of connections, and returns once it has drained.
    async fn attempt(&mut self) -> Result<Ready<'a>, Stop> {
        let primaries = self.discover().await?;
        self.check_clocks(&primaries)?;
        let method = match self.method {
            Some(method) => method,
            None => Self::choose_method(&primaries).await?,
        };
        self.method = Some(method);
        // Each attempt asks again, since a failover may have brought a primary that allows more or less.
        let fencing = Fencing::find(&primaries).await?;
        match method {
            Method::Replication => self.replicate(primaries, fencing).await.map(Ready::Replicated),
            Method::Scan => self.scan(primaries, fencing).await.map(Ready::Scanned),
        }
    }

    async fn choose_method(primaries: &[Primary]) -> Result<Method, Stop> {
        let Some(why) = replication_refusal(primaries).await? else { return Ok(Method::Replication) };
        scan::announce(&why);
        Ok(Method::Scan)
    }

    async fn scan(&mut self, primaries: Vec<Primary>, fencing: Fencing) -> Result<scan::CutOver<'a>, Stop> {
        let mut scanner = Scanner::open(self.target, primaries).await?;
        scanner.subscribe().await?;
        if !self.has_followed {
            scanner.warn_of_unknowns(self.replaces_copy);
        }
        scanner.take_over(self.may_erase || (self.replaces_copy && !scanner.shows_ids())).await?;
        (self.has_followed, self.may_erase) = (true, false);
        scanner.copy().await?;
        say_following(Method::Scan, &fencing);
        scanner.follow(&self.is_draining).await?;
        scan::CutOver::prepare(scanner, fencing).await
    }

    async fn replicate(&mut self, mut primaries: Vec<Primary>, fencing: Fencing) -> Result<CutOver, Stop> {
        for primary in &mut primaries {
            let status = primary.status().await?;
            if *self.is_draining.borrow() {
                primary.check_not_replaced(&status).await?;
            }
            primary.replicas = status.replicas;
        }
        let mut progress = Progress::read(self.target).await?.unwrap_or_default();
        if self.must_copy {
            progress.resumable.clear();
        }
        let mut feeds = snapshots::attach(self.target, &primaries, &progress, self.may_erase).await?;
        (self.has_followed, self.must_copy, self.may_erase) = (true, false, false);
        say_following(Method::Replication, &fencing);
        let prepared = match self.follow_until_signal(&mut primaries, &mut feeds).await {
            Ok(()) => {
                CutOver::prepare(self.target, primaries, &mut feeds, fencing, self.clock_offset_ms).await
            }
            Err(stop) => Err(stop),
        };
        if let Err(Stop::Source(_)) = prepared {
            try_join_all(feeds.into_iter().map(|feed| feed.close(self.target))).await?;
        }
        prepared
    }

    /// Applies the streams, and reports each change of the lag, and of whether the copy fits.
    async fn follow_until_signal(&self, primaries: &mut [Primary], feeds: &mut [Feed]) -> Result<(), Stop> {
        let (mut shown_lag, mut room) = (None, Room::default());
        while !*self.is_draining.borrow() {
            room.report(self.target).await;
            let mut lag = 0;
            for (primary, feed) in primaries.iter_mut().zip(feeds.iter()) {
                let status = primary.connect().await?.status().await?;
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
            feed.advance(self.target, u64::MAX).await?;
        }
        Ok(())
    }

    fn check_clocks(&self, primaries: &[Primary]) -> Result<(), Failure> {
        let difference_ms =
            primaries.iter().map(|it| it.clock_offset_ms.abs_diff(self.clock_offset_ms)).max().unwrap_or(0);
        if difference_ms <= CLOCK_DIFFERENCE_MS_MAX {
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
}

/// Ctrl-C usually cancels a command, so this says what it does here, and how to leave a trial.
fn say_following(method: Method, fencing: &Fencing) {
    match (method, fencing) {
        (Method::Replication, Fencing::WithPause) => eprintln!("following; press Ctrl-C to cut over"),
        _ => eprintln!("following; stop the writers, then press Ctrl-C to finish"),
    }
    match fencing {
        Fencing::Refused(why) => eprintln!("the source cannot be fenced: {why}"),
        _ => eprintln!(
            "after Ctrl-C the source refuses writes; to leave it as it is, run `kill {}` instead",
            std::process::id()
        ),
    }
}
