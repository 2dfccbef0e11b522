//! Keeps an application from preparing its branch on a copy of the registered server, where no scan would find it.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use transaction_contract::participant::BranchError;

/// A restart or a failover takes longer.
const VALID_FOR: Duration = Duration::from_millis(250);
const WAIT_MAX: Duration = Duration::from_millis(500);

/// What a branch's statements check to tell the resource's current server, and when that was asked.
#[derive(Default)]
pub struct ServerCheck(Mutex<Option<(Instant, Option<String>)>>);

impl ServerCheck {
    /// `None` if the server does not answer. It may be failing over, so any server must pass then.
    pub async fn condition(&self, ask: impl Future<Output = Result<String, BranchError>>) -> Option<String> {
        let mut last = self.0.lock().await;
        if let Some((_, condition)) = last.as_ref().filter(|(asked, _)| asked.elapsed() < VALID_FOR) {
            return condition.clone();
        }
        let condition = match timeout(WAIT_MAX, ask).await {
            Ok(Ok(condition)) => Some(condition),
            Ok(Err(_)) | Err(_) => None,
        };
        last.insert((Instant::now(), condition)).1.clone()
    }
}
