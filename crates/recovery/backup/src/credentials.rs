//! Reports a member that lacks the credentials for its backups. It serves all the same.
//!
//! Failed requests would not show it: only the leader writes the archive, so the others would be found out at a failover.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use destination::Destination;
use replica_reader::Cluster;
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use types::with_sources;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct CredentialsWatch {
    destination: Destination,
    are_missing: AtomicBool,
}

impl CredentialsWatch {
    pub(crate) fn start(cluster: &Cluster, destination: Destination) -> Arc<CredentialsWatch> {
        let watch = Arc::new(CredentialsWatch { destination, are_missing: AtomicBool::new(false) });
        cluster.host().spawn(serving::supervise("backup credentials", watch.clone(), CredentialsWatch::run));
        watch
    }

    async fn run(self: Arc<Self>) {
        loop {
            let found = self.destination.find_credentials().await;
            let were_missing = self.are_missing.swap(found.is_err(), Ordering::Relaxed);
            if let (Err(error), false) = (found, were_missing) {
                tracing::error!("this member cannot write backups: {}", with_sources(&error));
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

impl Collector for CredentialsWatch {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        if self.are_missing.load(Ordering::Relaxed) {
            report.add(Condition::critical(
                "backup_credentials_missing",
                "there are no usable credentials for S3, so the member cannot write backups",
                "set its AWS_ variables and restart it, or correct its AWS_SHARED_CREDENTIALS_FILE; its log has the error",
            ));
        }
    }
}
