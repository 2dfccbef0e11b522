//! One query for all who wait for it.

use std::sync::Arc;

use tokio::sync::Mutex;
use tokio::time::Instant;
use transaction_contract::participant::BranchError;

type Shared<T> = Result<Arc<T>, BranchError>;

/// The last result of a query, and when that query began.
#[derive(Default)]
pub struct SharedRead<T>(Mutex<Option<(Instant, Shared<T>)>>);

impl<T> SharedRead<T> {
    /// The result of a query that began after this call: another caller's, or else `query`.
    pub async fn get(&self, query: impl Future<Output = Result<T, BranchError>>) -> Shared<T> {
        let asked = Instant::now();
        let mut last = self.0.lock().await;
        match &*last {
            Some((began, result)) if *began > asked => result.clone(),
            _ => last.insert((Instant::now(), query.await.map(Arc::new))).1.clone(),
        }
    }
}
