//! `althing import --follow`: a snapshot, then every change, until clients have stopped writing to the source.
//!
//! ```text
//!   record a watch ──▶ copy a snapshot ──▶ apply what was recorded ──Ctrl-C──▶ drain ──▶ compare ──▶ users and leases ──▶ fence ──▶ check
//!          ▲───────── the source compacted what comes next ───┘
//! ```
//!
//! It succeeds only if the target has every revision that a client of the source wrote, and a lease for every key that
//! names one. Leases are granted last: until then they expire at the source only, and the deletes arrive as changes.
//! If the source has authentication on, so has the target before its first key. The fence comes last, so the source takes writes
//! wherever this process dies, and a cut-over that fails leaves the source as it was.

use std::cell::Cell;
use std::time::{Duration, Instant};

use backup_files::format::Auth;
use etcd_proto::leasepb::Lease;
use tokio::signal::unix::{SignalKind, signal};

use super::batch::Batches;
use super::compare::confirm_copy;
use super::copy::copy;
use super::lag::LagDisplay;
use super::snapshot::{EMPTY_REVISION, Snapshot};
use super::source::{Source, WATCH_TIMEOUT};
use super::spool::{Revisions, Spool};
use super::target::Target;
use super::users::UserImport;
use crate::QUIET_PERIOD;
use report::failure::Failure;

/// Between two reads of the source's revision.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Before the spool is looked at again when it was empty.
const IDLE_PAUSE: Duration = Duration::from_millis(20);
/// How long after the first drain the writers have to stop. Once a late write was seen, the source must also stay quiet for this long.
const QUIET_TIMEOUT: Duration = Duration::from_secs(20);

/// Imports the source, follows it until Ctrl-C, and fences it. Returns the source's users and roles.
///
/// # Errors
/// Either cluster refuses or stays unreachable, clients go on writing to the source, or Ctrl-C is pressed twice.
pub(super) async fn follow(source: Source, target: &mut Target, users: &UserImport) -> Result<Auth, Failure> {
    let mut interrupts = signal(SignalKind::interrupt())
        .map_err(|error| Failure::new(format_args!("cannot listen for Ctrl-C: {error}")))?;
    let is_stopping = Cell::new(false);
    let aborted = async {
        interrupts.recv().await;
        is_stopping.set(true);
        eprintln!("draining to the source's revision; press Ctrl-C again to abort");
        interrupts.recv().await;
    };
    let work = async {
        let mut follower = Follower::start(source, target, users).await?;
        follower.display.note("following the source; stop its writers, then press Ctrl-C");
        follower.display.note(&format!(
            "after Ctrl-C the source refuses puts; to leave it as it is, run `kill {}` instead",
            std::process::id()
        ));
        follower.follow(&is_stopping).await?;
        let quiet_at = follower.finish(users).await?;
        Ok::<_, Failure>((follower, quiet_at))
    };
    let (follower, quiet_at) = tokio::select! {
        result = work => result?,
        () = aborted => return Err(Failure::new("aborted by a second Ctrl-C")),
    };
    // No signal may come between raising the fence and the check that may have to lift it.
    follower.leave_source(quiet_at).await
}

struct Follower<'t> {
    source: Source,
    target: &'t mut Target,
    feed: Feed,
    display: LagDisplay,
    /// When the target last advanced, or was not known to be behind.
    progressed_at: Instant,
}

/// The last snapshot that was copied, and what happened after it.
struct Feed {
    leases: Vec<Lease>,
    auth: Auth,
    spool: Spool,
    batches: Batches<Revisions>,
}

impl Feed {
    /// The recording starts before the snapshot is taken, so that no compaction can come between them.
    /// With `first`, nothing has been written yet, and the import may still be refused for its users.
    async fn start(
        source: &mut Source,
        target: &mut Target,
        first: Option<&UserImport>,
    ) -> Result<Feed, Failure> {
        let revision = source.revision().await?;
        let spool = Spool::record(source.endpoint(), revision, source.keys.as_ref())?;
        let snapshot = source.snapshot().await?;
        if let Some(users) = first {
            users.check(target.client(), &snapshot.auth).await?;
        }
        target.lock(&snapshot.auth).await?;
        copy(&snapshot, target).await?;
        let batches = Batches::new(spool.revisions(target.revision()));
        let Snapshot { leases, auth, .. } = snapshot;
        Ok(Feed { leases, auth, spool, batches })
    }
}

impl<'t> Follower<'t> {
    async fn start(
        mut source: Source,
        target: &'t mut Target,
        users: &UserImport,
    ) -> Result<Follower<'t>, Failure> {
        let feed = Feed::start(&mut source, target, Some(users)).await?;
        Ok(Follower { source, target, feed, display: LagDisplay::new(), progressed_at: Instant::now() })
    }

    async fn follow(&mut self, is_stopping: &Cell<bool>) -> Result<(), Failure> {
        while !is_stopping.get() {
            let revision = self.source.try_revision().await?;
            match revision {
                Some(_) => self.mirror_compaction().await?,
                None => self.progressed_at = Instant::now(),
            }
            let polled_at = Instant::now();
            while polled_at.elapsed() < POLL_INTERVAL && !is_stopping.get() {
                self.advance().await?;
                self.show_lag(revision);
            }
        }
        Ok(())
    }

    /// The recorder may know of a later revision than the last read did.
    fn show_lag(&mut self, read: Option<i64>) {
        let source = read.map(|read| read.max(self.feed.spool.last_revision()));
        self.display.show(self.target.revision(), source);
    }

    /// Writes one batch, or waits a moment for one, or takes a new snapshot if none will come.
    async fn advance(&mut self) -> Result<(), Failure> {
        // Read first: the recorder may add its last revisions after the spool was found empty.
        let has_ended = self.feed.spool.has_ended();
        let is_behind = self.target.revision() < self.source.last_revision();
        match self.feed.batches.next() {
            Some(batch) => self.target.write(batch?).await?,
            None if has_ended || (is_behind && self.progressed_at.elapsed() > WATCH_TIMEOUT) => {
                let next = self.target.revision() + 1;
                self.display.note(&format!(
                    "the source's watch lost revision {next}; catching up from a new snapshot"
                ));
                self.resync().await?;
            }
            None => {
                tokio::time::sleep(IDLE_PAUSE).await;
                if is_behind {
                    return Ok(());
                }
            }
        }
        self.progressed_at = Instant::now();
        Ok(())
    }

    async fn resync(&mut self) -> Result<(), Failure> {
        self.feed = Feed::start(&mut self.source, self.target, None).await?;
        Ok(())
    }

    /// Keeps the target as small as the source, however long it is followed.
    async fn mirror_compaction(&mut self) -> Result<(), Failure> {
        let known = self.target.written().compacted.max(EMPTY_REVISION);
        match self.source.compacted(known, self.target.revision()).await? {
            compacted if compacted > known => self.target.compact(compacted).await,
            _ => Ok(()),
        }
    }

    /// Writes everything that the source has acknowledged by now.
    async fn drain(&mut self) -> Result<(), Failure> {
        let revision = self.source.revision().await?;
        self.progressed_at = Instant::now();
        while self.target.revision() < revision {
            self.advance().await?;
            self.show_lag(Some(revision));
        }
        Ok(())
    }

    /// Completes the target. Returns the revision after which no client may have written.
    async fn finish(&mut self, users: &UserImport) -> Result<i64, Failure> {
        self.feed.leases = self.wait_until_quiet().await?;
        let quiet_at = self.target.revision();
        // Only a snapshot has the password hashes.
        if !self.source.has_auth(&self.feed.auth).await? {
            self.resync().await?;
        }
        self.mirror_compaction().await?;
        let auth = users.plan(self.target.client(), &self.feed.auth).await?;
        self.target.finish(&self.feed.leases, &auth).await?;
        Ok(quiet_at)
    }

    /// Fences the source, and then checks that it has acknowledged no write that the target lacks.
    async fn leave_source(mut self, quiet_at: i64) -> Result<Auth, Failure> {
        let mut fence = self.source.fence();
        let fenced = async {
            let state = fence.raise().await?;
            let latest = self.source.revision().await?;
            match self.source.client_write(quiet_at, latest).await? {
                Some(write) => Err(still_written(&write)),
                None => Ok(state),
            }
        };
        match fenced.await {
            Ok(state) => self.display.note(&state),
            Err(failure) => {
                fence.lift().await;
                return Err(failure);
            }
        }
        Ok(self.feed.auth)
    }

    /// Drains until the writers have stopped, compares the copy with the source, and returns the source's leases.
    ///
    /// The leases are listed between two drains. If no key was put between these, every key in the target has its lease in the
    /// list: a lease that is missing there has expired, and the second drain has deleted its keys.
    async fn wait_until_quiet(&mut self) -> Result<Vec<Lease>, Failure> {
        self.drain().await?;
        let started = Instant::now();
        let mut last_write_at: Option<Instant> = None;
        loop {
            let before = self.target.revision();
            let round_started = Instant::now();
            tokio::time::sleep(QUIET_PERIOD).await;
            let leases = self.source.leases().await?;
            self.drain().await?;
            match self.source.client_write(before, self.target.revision()).await? {
                Some(write) if round_started > started + QUIET_TIMEOUT => return Err(still_written(&write)),
                Some(write) => {
                    let is_first = last_write_at.is_none();
                    last_write_at = Some(Instant::now());
                    if is_first {
                        let seconds = QUIET_TIMEOUT.as_secs();
                        self.display.note(&format!(
                            "clients still write to the source: {write}; waiting up to {seconds} s for them to stop"
                        ));
                    }
                }
                None if last_write_at.is_some_and(|at| at.elapsed() < QUIET_TIMEOUT) => {}
                None if confirm_copy(&self.source, self.target).await? => return Ok(leases),
                // The source has compacted the target's revision. The next round compares at a later one.
                None => {}
            }
        }
    }
}

/// etcd does not record who wrote a key, so the key has to name the writer.
fn still_written(write: &str) -> Failure {
    Failure::new(format_args!("clients still write to the source: {write}"))
        .next("stop them before you press Ctrl-C")
}
