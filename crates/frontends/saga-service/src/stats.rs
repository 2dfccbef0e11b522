//! The series that this service adds to `/metrics`.

use std::sync::Arc;

use metrics::Counter;
use saga_core::{Answer, Status, TransType, Transaction};
use serving::prometheus::Text;

use crate::failing::Failing;
use crate::instances::Instances;

const OUTCOMES: [Status; 2] = [Status::Succeed, Status::Failed];
const RESULTS: [&str; 4] = ["success", "failure", "ongoing", "error"];

#[derive(Default)]
pub(crate) struct Stats {
    pub is_leader: Counter,
    pub open: Counter,
    pub retrying: Counter,
    pub failing: Failing,
    pub instances: Arc<Instances>,
    finished: [[Counter; OUTCOMES.len()]; TransType::ALL.len()],
    calls: [Counter; RESULTS.len()],
}

/// Adds one to a gauge for as long as it lives.
pub(crate) struct Counted<'c>(&'c Counter);

impl Counted<'_> {
    pub(crate) fn new(gauge: &Counter) -> Counted<'_> {
        gauge.add(1);
        Counted(gauge)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.subtract(1);
    }
}

impl Stats {
    /// Counts a transaction that this member has just changed, if that ended it.
    pub(crate) fn count_change(&self, transaction: &Transaction) {
        if let Some(outcome) = OUTCOMES.iter().position(|status| *status == transaction.status) {
            self.finished[transaction.trans_type as usize][outcome].add(1);
        }
    }

    pub(crate) fn count_call(&self, answer: &Answer) {
        let [success, failure, ongoing, error] = &self.calls;
        match answer {
            Answer::Success => success.add(1),
            Answer::Failure(_) => failure.add(1),
            Answer::Ongoing => ongoing.add(1),
            Answer::Unknown(_) => error.add(1),
        }
    }

    pub(crate) fn write(&self, text: &mut Text) {
        text.gauge(
            "althing_dtm_is_leader",
            "1 if this member drives dtm transactions.",
            self.is_leader.get(),
        );
        text.gauge(
            "althing_dtm_open_transactions",
            "Unfinished dtm transactions that this member drives.",
            self.open.get(),
        );
        text.gauge(
            "althing_dtm_retrying_transactions",
            "Open dtm transactions that wait to call a branch again.",
            self.retrying.get(),
        );

        let name = "althing_dtm_finished_total";
        text.family(name, "counter", "dtm transactions that this member finished.");
        for trans_type in TransType::ALL {
            for (status, count) in OUTCOMES.iter().zip(&self.finished[trans_type as usize]) {
                text.sample(
                    name,
                    &format!("type=\"{}\",status=\"{}\"", trans_type.name(), status.name()),
                    count.get(),
                );
            }
        }
        let name = "althing_dtm_calls_total";
        text.family(name, "counter", "Calls to branches of dtm transactions, by result.");
        for (result, count) in RESULTS.iter().zip(&self.calls) {
            text.sample(name, &format!("result=\"{result}\""), count.get());
        }
    }
}
