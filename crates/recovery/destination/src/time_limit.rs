//! The time limit of operations on a directory, which may be on a network file system that hangs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Each keeps a thread of the runtime's blocking pool, which clients' requests need, too.
const OVERDUE_MAX: usize = 16;

/// Clones share the count of the operations that are overdue.
#[derive(Clone)]
pub(crate) struct TimeLimit {
    timeout: Duration,
    overdue: Arc<AtomicUsize>,
}

impl TimeLimit {
    pub(crate) fn new(timeout: Duration) -> TimeLimit {
        TimeLimit { timeout, overdue: Arc::default() }
    }

    /// A system call cannot be cancelled. So an overdue operation goes on, and no new one starts while there are too many of those.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        operation: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> object_store::Result<T> {
        let failure =
            |cause: String| object_store::Error::Generic { store: "directory", source: cause.into() };
        if self.overdue.load(Ordering::Relaxed) >= OVERDUE_MAX {
            return Err(failure(format!("{OVERDUE_MAX} earlier operations still have no answer")));
        }
        let mut operation = Box::pin(operation);
        if let Ok(outcome) = tokio::time::timeout(self.timeout, &mut operation).await {
            return outcome;
        }
        let overdue = self.overdue.clone();
        overdue.fetch_add(1, Ordering::Relaxed);
        supervisor::spawn(async move {
            // The caller has been told that it failed.
            drop(operation.await);
            overdue.fetch_sub(1, Ordering::Relaxed);
        });
        Err(failure(format!("no answer within {:?}", self.timeout)))
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_hung_directory_gets_no_more_operations_until_one_ends() {
        let limit = TimeLimit::new(Duration::ZERO);
        let mut hung = Vec::new();
        for _ in 0..OVERDUE_MAX {
            let (end, ended) = oneshot::channel::<()>();
            hung.push(end);
            let late = limit.run(async { Ok(ended.await) }).await.unwrap_err();
            assert!(late.to_string().contains("no answer within"), "{late}");
        }
        let refusal = limit.run(async { Ok(()) }).await.unwrap_err();
        assert!(refusal.to_string().contains("16 earlier operations"), "{refusal}");

        hung.pop();
        tokio::task::yield_now().await;
        limit.run(async { Ok(()) }).await.unwrap();
    }
}
