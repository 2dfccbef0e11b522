//! Reports certificates and keys that have changed on disk, and that the member has refused to load.

use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use types::ColdSort;

use crate::Context;

pub(crate) struct TlsFiles(pub(crate) Context);

/// Why the changed files are not in use.
pub(crate) fn failures(context: &Context) -> Vec<String> {
    let accepting = context.certificates.iter().filter_map(|(_, tls)| tls.reload_failure());
    let dialing = context.keyspaces.config().peer_tls.as_ref().and_then(|tls| tls.dialing.reload_failure());
    let mut failures: Vec<_> =
        accepting.chain(dialing).map(|why| format!("its TLS files are no longer usable: {why}")).collect();
    failures.cold_sort();
    failures.dedup();
    failures
}

impl Collector for TlsFiles {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        for cause in failures(&self.0) {
            let advice = "the earlier files are still in use: mend the new ones before the member restarts";
            report.add(Condition::warning("tls_files_unusable", cause, advice));
        }
    }
}
