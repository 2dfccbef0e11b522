//! A member's side of the continuous archive: cuts, shipping the logs, bases, and verification.
//!
//! ```text
//!   the leader of group 0:   cuts ──▶ board ──▶ shipper ──▶ segments and the index ──▶ a directory, or S3
//!                                       │         │  └──▶ jobs: bases, copies, digests, counts, sweeps, verification
//!   every member:             board ◀───┘         └──▶ streams: entries and checkpoints of its replicas
//! ```
//!
//! Invariants:
//! - `ArchiveNeverBlocks`: no write waits for the destination. Logs keep unarchived entries only up to a bound; past it there is a gap.
//! - `ArchivedMeansStored`: a replica hears that a slot is archived only after the index that covers it is in the destination.
//!
//! Not here: the format and its replay (`timeline`), and how a cut is taken (`streams`).

mod board;
mod deletions;
mod jobs;
mod shipper;
mod status;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use config::backup::ArchiveSettings;
use destination::Destination;
use keyspaces::DEFAULT;
use member::{Context, Setup};
use metrics::Counter;
use report::failure::Failure;
use streams::Cluster;
use timeline::time;

use board::Board;
use shipper::Shipper;

/// Between two cuts, at most. A restore to a time is this exact.
const CUT_PERIOD_MAX: Duration = Duration::from_secs(1);

struct Archive {
    cluster: Arc<Cluster>,
    destination: Arc<Destination>,
    settings: ArchiveSettings,
    /// Where a verification replays.
    scratch: PathBuf,
    board: Board,
    started_ms: i64,
    failures: Counter,
}

/// Starts the member's backups, and its continuous archive if `--backup-continuous` asks for one. Returns what takes cuts.
///
/// # Errors
/// The settings for S3 are not usable.
pub fn start(context: &Context, setup: &mut Setup) -> Result<Arc<Cluster>, Failure> {
    let cluster = backup::start(context, setup)?;
    let Some((backups, settings)) =
        context.config.backup.as_ref().and_then(|backups| Some((backups, backups.archive?)))
    else {
        setup.routes.push(status::route(None));
        return Ok(cluster);
    };
    let archive = Arc::new(Archive {
        destination: Arc::new(Destination::open_through(&backups.destination, cluster.host().outbound())?),
        cluster: cluster.clone(),
        settings,
        scratch: context.config.data_dir.join("verify"),
        board: Board::default(),
        started_ms: time::now_ms(),
        failures: Counter::default(),
    });
    archive.serve_board();
    archive.serve_deletions();
    archive.serve_status();
    setup.add(vec![status::route(Some(archive.clone()))], archive.clone());
    context.host.spawn(serving::supervise("writes the continuous archive", archive, Archive::run));
    Ok(cluster)
}

impl Archive {
    async fn run(self: Arc<Self>) {
        let Ok(default) = self.cluster.host().keyspace(DEFAULT) else { return };
        default.while_leading(|epoch| self.clone().lead(epoch)).await;
    }

    async fn lead(self: Arc<Self>, epoch: u64) {
        while !self.cluster.can_cut() || self.cluster.disks().is_empty() {
            tokio::time::sleep(self.cut_period()).await;
        }
        let ship = async {
            loop {
                match Shipper::open(self.clone(), epoch).await {
                    Ok(shipper) => shipper.run().await,
                    Err(failure) => self.fail("open the continuous archive", &failure),
                }
                tokio::time::sleep(self.settings.interval).await;
            }
        };
        tokio::select! { () = self.take_cuts() => {}, () = ship => {} }
    }

    /// A group without a leader is waited for once. After that the cuts go on without it, and the archive records a gap.
    async fn take_cuts(&self) {
        let (keyspaces, mut is_whole) = (self.cluster.keyspaces(), true);
        let mut ticks = tokio::time::interval(self.cut_period());
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! { _ = ticks.tick() => {}, () = self.board.wants_cut.notified() => {} }
            let patience = if is_whole { 4 * keyspaces.config().election_timeout } else { Duration::ZERO };
            let cut = if keyspaces.is_restoring() {
                None
            } else {
                self.cluster
                    .cut(patience, None)
                    .await
                    .inspect_err(|error| tracing::debug!("cannot take a cut: {error}"))
                    .ok()
            };
            if let Some(cut) = &cut {
                let logged = cut
                    .catalog
                    .groups()
                    .filter(|(it, _)| it.is_ready() && self.cluster.history_of(Some(it)).is_some());
                is_whole = cut.points.len() > logged.filter(|(_, group)| group.is_ready()).count();
            }
            self.announce(cut);
        }
    }

    fn cut_period(&self) -> Duration {
        CUT_PERIOD_MAX.min(self.settings.interval / 4)
    }

    fn fail(&self, what: &str, failure: &Failure) {
        tracing::error!("cannot {what}: {failure}");
        self.failures.add(1);
    }
}
