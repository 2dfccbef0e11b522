//! Hands a stand-alone gateway's traces and operations to a member, which keeps, shows and exports them like its own.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gateway_control::{Transport, wire};
use serving::requests::{self, Row};
use trace_spans::{FixedRecord, TracePart, recorder};
use types::Time;
use types::sync::lock;

use crate::util::now;

/// One batch of these sizes in each interval bounds what a gateway costs the member. Errors go first.
const TRACES_BYTES_MAX: usize = 256 << 10;
const RECORDS_MAX: usize = 512;
const SEND_EVERY: Duration = Duration::from_millis(250);
/// Each report has a row for each route and client, so frequent ones would cost as much as formatting every request.
const OPERATIONS_EVERY: Duration = Duration::from_secs(3);
const REPORT_END: &str = "\"}";
const TIMEOUT: Duration = Duration::from_secs(2);

/// Empties this process's recorder into the cluster. While that is unavailable, the recorder is the bounded queue.
#[derive(Clone)]
pub struct Reporter {
    transport: Arc<dyn Transport>,
    name: String,
    operations_at: Arc<Mutex<Time>>,
}

impl Reporter {
    /// `name` stands in spans and examples in place of a member's.
    pub fn new(transport: Arc<dyn Transport>, name: String) -> Reporter {
        Reporter { transport, name, operations_at: Arc::default() }
    }

    /// Sends until it is dropped.
    pub async fn run(self) {
        loop {
            tokio::time::sleep(SEND_EVERY).await;
            let is_due = now() >= *lock(&self.operations_at);
            self.send(if is_due { self.close_interval() } else { Vec::new() }).await;
        }
    }

    /// Sends a last batch.
    pub async fn finish(&self) {
        self.send(self.close_interval()).await;
    }

    fn close_interval(&self) -> Vec<Row> {
        *lock(&self.operations_at) = now() + OPERATIONS_EVERY;
        requests::close_interval()
    }

    /// `operations` are not sent again after a failure, since a member would count them in the wrong interval.
    async fn send(&self, operations: Vec<Row>) {
        let mut traces = recorder().take(TRACES_BYTES_MAX);
        let records = recorder().take_proxied(RECORDS_MAX);
        if traces.is_empty() && records.is_empty() && operations.is_empty() {
            return;
        }
        for span in traces.iter_mut().flat_map(|part| &mut part.spans) {
            span.member = Some(self.name.clone());
        }
        if self.post(self.encode_report(&traces, &records, operations)).await {
            return;
        }
        traces.into_iter().for_each(|part| recorder().adopt(part));
        recorder().adopt_proxied(records, None);
    }

    async fn post(&self, body: Bytes) -> bool {
        matches!(tokio::time::timeout(TIMEOUT, self.transport.post(wire::SPANS_PATH, body)).await, Ok(Ok(_)))
    }

    /// An `async fn` is compiled with its caller, whose crate is optimised less than this one.
    #[inline(never)]
    fn encode_report(&self, traces: &[TracePart], records: &[FixedRecord], operations: Vec<Row>) -> Bytes {
        let mut batch = Vec::new();
        records.iter().for_each(|record| record.write(&mut batch));
        let report = wire::Report {
            gateway: self.name.clone(),
            traces: traces.into(),
            operations,
            records: String::new(),
        };
        let mut text = serde_json::to_string(&report).expect("a report has only text keys");
        // Base64 needs no escapes, and looking for them would cost more than all else that is done for a record.
        assert!(text.ends_with(REPORT_END), "the records are a report's last field");
        text.truncate(text.len() - REPORT_END.len());
        STANDARD.encode_string(batch, &mut text);
        text.push_str(REPORT_END);
        text.into()
    }
}
