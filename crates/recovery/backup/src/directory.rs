//! Reports a directory for backups whose file system hangs, as a hard NFS mount does without its server. The member serves all the same.
//!
//! Every member looks, although only the leader writes the archive: the others would be found out at a failover.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use replica_reader::Cluster;
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use types::sync::lock;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A share that is only busy, or is mounted on demand, answers sooner.
const HUNG_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct DirectoryWatch {
    directory: PathBuf,
    /// When the current look began. There is one at a time, since each keeps a thread.
    asked_at: Mutex<Option<Instant>>,
}

impl DirectoryWatch {
    pub(crate) fn start(cluster: &Cluster, directory: PathBuf) -> Arc<DirectoryWatch> {
        let watch = Arc::new(DirectoryWatch { directory, asked_at: Mutex::default() });
        cluster.host().spawn(serving::supervise("backup directory", watch.clone(), DirectoryWatch::run));
        watch
    }

    async fn run(self: Arc<Self>) {
        loop {
            *lock(&self.asked_at) = Some(Instant::now());
            let directory = self.directory.clone();
            // Any answer will do. A missing directory is for the schedule and the archive to judge.
            drop(serving::spawn_blocking(move || directory.try_exists()).await);
            *lock(&self.asked_at) = None;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

impl Collector for DirectoryWatch {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        if let Some(age) = lock(&self.asked_at).map(|at| at.elapsed()).filter(|age| *age >= HUNG_AFTER) {
            report.add(Condition::warning(
                "backup_directory_hung",
                format_args!(
                    "the file system of --backup-to has not answered for {}s, so the member cannot write backups",
                    age.as_secs()
                ),
                "check that mount and its server; the member goes on by itself once it answers",
            ));
        }
    }
}
