//! The signal that tells tasks and connections that the server is stopping.

use tokio::sync::watch;

/// The receiving end of the signal.
#[derive(Clone, Debug)]
pub(crate) struct Shutdown(pub(crate) watch::Receiver<bool>);

impl Shutdown {
    /// Returns once the server is stopping, or has been dropped.
    pub(crate) async fn requested(&self) {
        self.0.clone().wait_for(|stopping| *stopping).await.ok();
    }

    /// Whether the server is stopping.
    pub(crate) fn is_requested(&self) -> bool {
        *self.0.borrow()
    }
}
