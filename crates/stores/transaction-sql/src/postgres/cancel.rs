//! Cancels the statement of a connection that has been given up.

use transaction_contract::participant::{Answer, within_timeout};

/// Sends the server a `CancelRequest` for one session.
pub struct CancelKey(pub Box<dyn FnOnce() -> Answer<'static, ()> + Send>);

impl CancelKey {
    /// Keeps the session's socket open until the request has arrived, because a pooler forgets the key of a client that has left.
    pub fn cancel(self, socket: impl Send + 'static) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(async move {
            if let Err(error) = within_timeout((self.0)()).await {
                tracing::debug!("cannot cancel a statement in PostgreSQL: {error}");
            }
            drop(socket);
        });
    }
}
