//! Reports that a restored cluster counts as a drill, and promotes it to the successor of the cluster that was backed up.

use std::sync::Arc;

use api_types::fork::{Fork, PROMOTE_PATH};
use api_types::history::History;
use http::Request;
use member::Setup;
use replica_reader::Cluster;
use service_kit::{ApiError, Identity, Route, json};
use serving::health::{Condition, Report};
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Operation, Outcome, Schema, handler};

struct Drill {
    cluster: Arc<Cluster>,
    /// Without `--backup-to`, it stores nothing that a later restore could choose.
    has_destination: bool,
}

pub(crate) fn start(cluster: &Arc<Cluster>, has_destination: bool, setup: &mut Setup) {
    let drill = Arc::new(Drill { cluster: cluster.clone(), has_destination });
    let operation = Operation::new("fork", "promoteRestore", "Make a restored cluster production's successor")
        .description("A later restore then takes this cluster's backups in place of its predecessor's. It may be repeated.")
        .response(200, "The cluster's history.", Schema::of::<History>())
        .error(409, "The cluster is a mirror.");
    let route = Route::post(PROMOTE_PATH, Access::Root, Some(operation), handler(&drill, promote));
    setup.add(vec![route], drill);
}

async fn promote(drill: Arc<Drill>, caller: Identity, _: Request<Body>) -> Outcome {
    let keyspaces = drill.cluster.keyspaces();
    if keyspaces.is_read_only() {
        return Err(ApiError::conflict(
            "this cluster takes no writes; for a mirror, run `althing mirror promote`",
        ));
    }
    let promoted = |last: Option<Fork>| {
        let last = last?;
        Some(Fork { history: last.history.map(|history| History { is_drill: false, ..history }), ..last })
    };
    let fork = keyspaces.record_fork(&promoted).await.map_err(ApiError::unavailable)?;
    caller.audit(format_args!("promoted this cluster to the successor of the one that it was restored from"));
    Ok(json::ok(&Fork::history_after(fork)))
}

impl Collector for Drill {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        let keyspaces = self.cluster.keyspaces();
        // A mirror has its source's history, and the source reports it.
        if self.has_destination
            && !keyspaces.is_read_only()
            && keyspaces.history().is_ok_and(|history| history.is_drill)
        {
            report.add(Condition::warning(
                "restore_not_promoted",
                "this restored cluster counts as a drill, so a later restore does not prefer its backups to its predecessor's",
                "if it has taken production's place, run `althing fork promote`; a drill needs no --backup-to",
            ));
        }
    }
}
