//! The end of `import --follow`: opens the keyspace, and proves that it has every write that the source acknowledged.
//!
//! ```text
//!   with a pause   compare ──▶ catch up ──▶ pause ──▶ mark ──▶ drain ──▶ open ──▶ fence ──▶ unpause ──▶ check
//!   without        mark ──▶ compare ──▶ wait ──▶ drain ──▶ check ──▶ open ──▶ fence, if the source allows it ──▶ check
//! ```
//!
//! A *mark* notes the end of each stream, and a *check* fails if a client has written beyond it. The last check does not rely on the
//! pause, which may have run out. The fence comes after the opening, so one side takes writes wherever this process dies.

use std::io;
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use redis_machine::follow::Step;
use report::failure::Failure;
use report::output;

use super::connection::Connection;
use super::feed::{self, Feed, Stop};
use super::fence::Fencing;
use super::info::Status;
use super::primary::{Primary, check_slots_stayed};
use super::replica::Replica;
use super::writers::{LateWrites, find_suspects};
use super::{Target, fence, listeners, verify};
use crate::QUIET_PERIOD;

/// A drain that is this quick leaves little for the pause.
const CAUGHT_UP: Duration = Duration::from_millis(50);
const PAUSES_MAX: usize = 3;

pub(super) const START_AGAIN_HINT: &str = "keep the application on the source; empty the keyspace with FLUSHALL and FUNCTION FLUSH, and import again";

/// A copy that is ready to be opened.
pub(super) struct CutOver {
    primaries: Vec<Primary>,
    /// Those of them that are replicas of other servers.
    replicas: Vec<Replica>,
    feeds: Vec<Feed>,
    /// For commands, to each primary.
    connections: Vec<Connection>,
    fencing: Fencing,
    writers: Writers,
}

/// Why no client writes to the source.
#[derive(Clone, Copy)]
enum Writers {
    Stopped { since: Instant },
    Paused { since: Instant },
}

impl CutOver {
    /// Compares the copy, and brings it to the source's last write. It stays read-only, so the import can go on after a failure.
    /// It takes the feeds only if it succeeds.
    pub(super) async fn prepare(
        target: &Target,
        primaries: Vec<Primary>,
        feeds: &mut Vec<Feed>,
        fencing: Fencing,
        clock_offset_ms: i64,
    ) -> Result<CutOver, Stop> {
        let may_pause = matches!(fencing, Fencing::WithPause);
        let mut replicas = Vec::new();
        if !may_pause {
            let mut ends = Vec::new();
            for primary in &primaries {
                let replica = Replica::find(&primary.server).await?;
                ends.push(match &replica {
                    Some(replica) => replica.catch_up().await?,
                    None => primary.status().await?,
                });
                replicas.extend(replica);
            }
            mark(feeds, ends);
        }
        let since = Instant::now();
        verify::compare(target, &primaries, feeds, clock_offset_ms).await?;
        if !may_pause {
            tokio::time::sleep(QUIET_PERIOD.saturating_sub(since.elapsed())).await;
        }
        let connections = try_join_all(primaries.iter().map(|primary| primary.server.connect())).await?;
        let writers = Writers::Stopped { since };
        let mut cut_over =
            CutOver { primaries, replicas, feeds: std::mem::take(feeds), connections, fencing, writers };
        let quieted = match may_pause {
            true => cut_over.pause_writers(target).await,
            false => cut_over.confirm_writers_stopped(target).await,
        };
        if let Err(stop) = quieted {
            *feeds = cut_over.feeds;
            return Err(stop);
        }
        Ok(cut_over)
    }

    /// Opens the keyspace for writes. After a failure the source has all data, and is not left fenced.
    pub(super) async fn open(mut self, target: &Target) -> Result<(), Failure> {
        let failure = match feed::send(target, Step::Finish).await {
            Err(failure) => format!("the keyspace may not have been opened: {}", failure.what()),
            Ok(()) => match self.leave_source().await {
                Ok(()) => return Ok(()),
                Err(error) => format!("the keyspace is open, but may lack writes of the source: {error}"),
            },
        };
        for Primary { server, .. } in &self.primaries {
            self.fencing.release(server).await;
        }
        Err(Failure::new(failure).next(START_AGAIN_HINT))
    }

    async fn confirm_writers_stopped(&mut self, target: &Target) -> Result<(), Stop> {
        let ends = self.drain(target).await?;
        if let Some(writes) = self.late_writes(&ends).await {
            return Err(Failure::new(format_args!(
                "clients still write to the source, so the copy stays read-only: {writes}"
            ))
            .next("stop them, and run the import again; it resumes")
            .into());
        }
        self.check_copy(target).await
    }

    async fn pause_writers(&mut self, target: &Target) -> Result<(), Stop> {
        for _ in 0..PAUSES_MAX {
            self.catch_up(target).await?;
            let since = Instant::now();
            let drained = self.drain_paused(target).await;
            // The other half is for opening the keyspace.
            if drained.is_ok() && since.elapsed() < fence::PAUSE / 2 {
                self.writers = Writers::Paused { since };
                return Ok(());
            }
            self.unpause().await;
            drained?;
            eprintln!("draining took {} ms, so the source takes writes again", since.elapsed().as_millis());
        }
        Err(Failure::new("the keyspace does not catch up within a pause of the source, and stays read-only")
            .next("run the import again when the source is less busy; it resumes")
            .into())
    }

    /// Drains for as long as that shortens the next drain.
    async fn catch_up(&mut self, target: &Target) -> Result<(), Stop> {
        let mut previous = Duration::MAX;
        loop {
            let started = Instant::now();
            self.drain(target).await?;
            let taken = started.elapsed();
            if taken < CAUGHT_UP || taken >= previous {
                return Ok(());
            }
            previous = taken;
        }
    }

    async fn drain_paused(&mut self, target: &Target) -> Result<(), Stop> {
        try_join_all(self.connections.iter_mut().map(|it| fence::pause(it, fence::PAUSE))).await?;
        let ends = self.drain(target).await?;
        if ends.iter().any(|end| end.is_replica) {
            return Err(io::Error::other("it has become a replica").into());
        }
        mark(&mut self.feeds, ends);
        self.check_copy(target).await
    }

    /// Applies all that the source has acknowledged by now, and returns where that ends.
    async fn drain(&mut self, target: &Target) -> Result<Vec<Status>, Stop> {
        let ends = self.statuses().await?;
        feed::drain(target, &mut self.feeds, &Vec::from_iter(ends.iter().map(|end| end.offset))).await?;
        Ok(ends)
    }

    async fn check_copy(&self, target: &Target) -> Result<(), Stop> {
        check_slots_stayed(&self.primaries).await?;
        Ok(feed::check_room(target).await?)
    }

    /// Fences the source, makes the last check, and says how the source is left.
    async fn leave_source(&mut self) -> io::Result<()> {
        let fence = self.fencing.raise(self.connections.iter_mut().collect()).await?;
        let state = match self.writers {
            Writers::Stopped { since } => {
                format!("no client wrote to the source for {} ms; {fence}", since.elapsed().as_millis())
            }
            Writers::Paused { since } => {
                self.unpause().await;
                format!("writers paused for {} ms; {fence}", since.elapsed().as_millis())
            }
        };
        let warnings = self.end_waits().await;
        let ends = self.statuses().await?;
        try_join_all(self.feeds.iter_mut().zip(&ends).map(|(feed, end)| feed.skip_to(end.offset))).await?;
        if let Some(writes) = self.late_writes(&ends).await {
            return Err(io::Error::other(writes));
        }
        eprintln!("{state}");
        warnings.iter().for_each(output::warning);
        Ok(())
    }

    /// Unblocks the clients of a fenced source. Returns a warning for each primary at which clients may go on waiting.
    async fn end_waits(&mut self) -> Vec<String> {
        let is_fenced = self.fencing.allows_fence();
        let mut warnings = Vec::new();
        for (connection, Primary { server, .. }) in self.connections.iter_mut().zip(&self.primaries) {
            warnings.extend(listeners::end_waits(connection, &server.0, is_fenced).await);
        }
        warnings
    }

    async fn unpause(&mut self) {
        join_all(self.connections.iter_mut().map(fence::unpause)).await;
    }

    /// Fails if a stream's end may not be the source's last write, because a replica lags or another server may have taken over.
    async fn statuses(&mut self) -> io::Result<Vec<Status>> {
        try_join_all(self.replicas.iter().map(Replica::catch_up)).await?;
        let statuses = try_join_all(self.connections.iter_mut().map(Connection::status)).await?;
        for ((status, feed), primary) in statuses.iter().zip(&self.feeds).zip(&self.primaries) {
            if status.stream.as_ref().is_some_and(|stream| *stream != feed.position.stream) {
                return Err(io::Error::other("it has restarted or failed over"));
            }
            primary.check_not_replaced(status).await?;
        }
        Ok(statuses)
    }

    /// What clients wrote between the mark and `ends`, where the feeds must stand, and who they are.
    async fn late_writes(&mut self, ends: &[Status]) -> Option<String> {
        for (index, (feed, end)) in self.feeds.iter().zip(ends).enumerate() {
            let late = feed.late_writes.as_ref().expect("a mark precedes every check");
            if let Some(writes) = late.describe(end) {
                let suspects = find_suspects(&mut self.connections[index], late.started).await;
                return Some(format!("{} took {writes}; {suspects}", self.primaries[index].server.0));
            }
        }
        None
    }
}

fn mark(feeds: &mut [Feed], ends: Vec<Status>) {
    for (feed, end) in feeds.iter_mut().zip(ends) {
        feed.late_writes = Some(LateWrites::after(end));
    }
}
