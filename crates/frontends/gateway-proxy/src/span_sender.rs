//! Hands a stand-alone gateway's traces to a member, which keeps, shows and exports them like its own.

use std::sync::Arc;
use std::time::Duration;

use gateway_control::{Transport, wire};

/// One batch of this size in each interval bounds what a gateway costs the member. Errors go first.
const BATCH_BYTES_MAX: usize = 256 << 10;
const SEND_EVERY: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Empties this process's recorder into the cluster. While that is unavailable, the recorder is the bounded queue.
#[derive(Clone)]
pub struct SpanSender {
    transport: Arc<dyn Transport>,
    name: String,
}

impl SpanSender {
    /// `name` stands in the spans in place of a member's.
    pub fn new(transport: Arc<dyn Transport>, name: String) -> SpanSender {
        SpanSender { transport, name }
    }

    /// Sends until it is dropped.
    pub async fn run(self) {
        loop {
            tokio::time::sleep(SEND_EVERY).await;
            self.send().await;
        }
    }

    /// Sends one batch.
    pub async fn send(&self) {
        let mut parts = trace_spans::recorder().take(BATCH_BYTES_MAX);
        if parts.is_empty() {
            return;
        }
        for span in parts.iter_mut().flat_map(|part| &mut part.spans) {
            span.member = Some(self.name.clone());
        }
        let sent = tokio::time::timeout(TIMEOUT, self.transport.post(wire::SPANS_PATH, encode(&parts))).await;
        if !matches!(sent, Ok(Ok(_))) {
            parts.into_iter().for_each(|part| trace_spans::recorder().adopt(part));
        }
    }
}

/// An `async fn` is compiled with its caller, whose crate is optimised less than this one.
#[inline(never)]
fn encode(parts: &[trace_spans::TracePart]) -> bytes::Bytes {
    serde_json::to_vec(parts).expect("spans have only text keys").into()
}
