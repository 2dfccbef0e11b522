//! A member's side of the continuous archive: it takes cuts, and carries out what the core decides.
//!
//! ```text
//!   the leader of group 0:   cuts ──▶ board ──▶ driver ◀──▶ the core's Writer
//!                                       │         ├──▶ streams: entries, checkpoints, counts and digests of the replicas
//!   every member:             board ◀───┘         └──▶ timeline: files in a directory, or S3
//! ```
//!
//! No write waits for the destination. Logs keep unarchived entries only up to a bound; past it there is a gap.
//!
//! Not here: any decision (`recovery_core::archive`), the files' format (`timeline`), and how a cut is taken (`replica-reader`).

mod board;
mod cuts;
mod deletions;
mod driver;
mod error;
mod findings;
mod jobs;
mod opening;
#[cfg(development)]
mod planted;
mod record;
mod status;
mod stopping;
mod uploads;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use config::backup::ArchiveSettings;
use destination::Destination;
use keyspaces::DEFAULT;
use member::{Context, Setup};
use metrics::Counter;
use recovery_core::archive::Bugs;
use recovery_core::archive::writer::Settings;
use replica_reader::Cluster;
use report::failure::Failure;
use sim_hooks::knob;
use tokio::time::Instant;
use types::sync::lock;
use types::with_sources;

use self::board::Board;
use self::driver::Driver;
use self::error::Error;
use self::findings::Findings;
pub use self::record::record_restore;
pub use self::stopping::store_last_writes;

knob! {
    /// A file that nothing names stays for the retention, within these bounds. A restore must end within that time.
    const DELETION_DELAY_MIN: Duration = Duration::from_secs(60), simulated: Duration::from_secs(20)..=Duration::from_secs(40);
}
const DELETION_DELAY_MAX: Duration = Duration::from_secs(3600);
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

struct Archive {
    cluster: Arc<Cluster>,
    destination: Arc<Destination>,
    configured: ArchiveSettings,
    /// Where a verification replays.
    scratch: PathBuf,
    board: Board,
    findings: Mutex<Findings>,
    /// The start of this process, and of the core's monotonic time.
    started: Instant,
    failures: Counter,
}

/// Starts the member's backups, and its continuous archive if `--backup-continuous` asks for one. Returns what takes cuts.
///
/// # Errors
/// The settings for S3 are not usable.
pub fn start(context: &Context, setup: &mut Setup) -> Result<Arc<Cluster>, Failure> {
    let cluster = backup::start(context, setup)?;
    let Some((backups, configured)) =
        context.config.backup.as_ref().and_then(|backups| Some((backups, backups.archive?)))
    else {
        setup.routes.push(status::route(None));
        return Ok(cluster);
    };
    let archive = Arc::new(Archive {
        destination: Arc::new(Destination::open_through(&backups.destination, cluster.host().outbound())?),
        cluster: cluster.clone(),
        configured,
        scratch: context.config.data_dir.join("verify"),
        board: Board::default(),
        findings: Mutex::default(),
        started: Instant::now(),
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
        tokio::join!(self.create_destination(), default.while_leading(|epoch| self.clone().lead(epoch)));
    }

    async fn lead(self: Arc<Self>, epoch: u64) {
        *lock(&self.findings) = Findings::default();
        while !self.cluster.can_cut() || self.cluster.disks().is_empty() {
            tokio::time::sleep(self.settings().cut_period()).await;
        }
        tokio::select! {
            () = self.take_cuts(epoch) => {}
            () = self.write(epoch) => {}
            () = self.watch_for_rivals() => {}
        }
    }

    /// Opens the timeline, and again whenever its writer stops.
    async fn write(self: &Arc<Self>, epoch: u64) {
        let mut stop = None;
        loop {
            match self.open(epoch, stop).await {
                Ok(opened) => stop = Driver::new(self.clone(), epoch, opened).run().await,
                Err(error) => {
                    self.fail("open", &error);
                    lock(&self.findings).note_obstacle(&error);
                    tokio::time::sleep(self.configured.interval / 2).await;
                }
            }
        }
    }

    fn settings(&self) -> Settings {
        let ArchiveSettings { interval, base_interval, retention, verify_interval, recreates, .. } =
            self.configured;
        Settings {
            interval,
            base_interval,
            retention,
            verify_interval,
            deletion_delay: retention.clamp(DELETION_DELAY_MIN.get(), DELETION_DELAY_MAX),
            creates_missing: recreates,
            bugs: Bugs::default(),
        }
    }

    /// Whether this member believes that it leads group 0.
    fn leads(&self) -> bool {
        self.cluster.keyspaces().default_store().leader() == Some(self.cluster.me())
    }

    /// Fails unless a quorum confirms that this member still leads in `epoch`.
    async fn confirm_leadership(&self, epoch: u64) -> Result<(), Error> {
        let default = self.cluster.keyspaces().default_store();
        default.read_barrier(QUORUM_TIMEOUT).await.map_err(|error| Error::NoQuorum(error.into()))?;
        if default.epoch() == epoch { Ok(()) } else { Err(Error::Deposed) }
    }

    fn time_of(&self, instant: Instant) -> types::Time {
        types::Time::default() + instant.duration_since(self.started)
    }

    fn now(&self) -> types::Now {
        types::Now { mono: self.time_of(Instant::now()), wall: node::cluster_time::now() }
    }

    fn fail(&self, verb: &str, error: &Error) {
        tracing::error!("cannot {verb} the continuous archive: {}", with_sources(error));
        self.failures.add(1);
        lock(&self.findings).last_failure = Some(format!("cannot {verb} it: {}", with_sources(error)));
    }
}
