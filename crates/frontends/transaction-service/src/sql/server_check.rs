//! Keeps an application from preparing its branch on a copy of the registered server, where no scan would find it.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::participant::BranchError;

/// A restart or a failover takes longer.
const VALID_FOR: Duration = Duration::from_millis(250);
const WAIT_MAX: Duration = Duration::from_millis(500);

/// An SQL condition that holds only on the resource's current server, and when that was asked.
#[derive(Default)]
pub struct ServerCheck(Mutex<Option<(Instant, String)>>);

impl ServerCheck {
    /// A server that does not answer may be failing over, so any server passes then.
    pub async fn condition(&self, ask: impl Future<Output = Result<String, BranchError>>) -> String {
        let mut last = self.0.lock().await;
        if let Some((_, condition)) = last.as_ref().filter(|(asked, _)| asked.elapsed() < VALID_FOR) {
            return condition.clone();
        }
        let condition = match timeout(WAIT_MAX, ask).await {
            Ok(Ok(condition)) => condition,
            Ok(Err(_)) | Err(_) => "true".to_owned(),
        };
        last.insert((Instant::now(), condition)).1.clone()
    }
}
