//! The counters of a member's coordinator, which outlast epochs.

use ::metrics::{Counter, Histogram};
use atomic_commit::Outcome;
use serving::prometheus::Text;
use std::sync::Arc;

#[derive(Debug, Default)]
pub struct Metrics {
    pub committed: Counter,
    pub aborted: Counter,
    pub orphans: Counter,
    pub delivered: Arc<Counter>,
    pub commit_duration: Histogram<16>,
}

impl Metrics {
    pub fn count(&self, decision: Outcome) {
        match decision {
            Outcome::Commit => self.committed.add(1),
            Outcome::Abort => self.aborted.add(1),
        }
    }

    pub fn write(&self, text: &mut Text) {
        let name = "althing_transactions_total";
        text.family(name, "counter", "Transactions that this member decided.");
        text.sample(name, "outcome=\"committed\"", self.committed.get());
        text.sample(name, "outcome=\"aborted\"", self.aborted.get());
        text.counter(
            "althing_transaction_orphans_total",
            "Prepared branches that the recovery scan found without an open transaction.",
            self.orphans.get(),
        );
        text.counter(
            "althing_outbox_delivered_total",
            "Messages that this member has delivered from the outbox, once for each subscriber.",
            self.delivered.get(),
        );
        let name = "althing_transaction_commit_duration_seconds";
        text.family(name, "histogram", "Time from the start of a successful commit to its answer.");
        let durations = self.commit_duration.snapshot();
        text.histogram(name, "", durations.buckets, durations.count, durations.sum_seconds);
    }
}
