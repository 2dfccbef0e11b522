//! The tasks of one epoch.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::{Notify, watch};
use transaction_contract::panics;

/// Runs tasks until their epoch ends.
#[derive(Clone)]
pub struct Tasks {
    /// Notified when a task has panicked.
    pub panicked: Arc<Notify>,
    /// Closed when the epoch ends.
    pub lifetime: watch::Receiver<()>,
}

impl Tasks {
    pub fn spawn(&self, task: BoxFuture<'static, ()>) {
        let ended = self.ended();
        let panicked = self.panicked.clone();
        tokio::spawn(async move {
            tokio::select! {
                result = serving::catch_panic(panics::TASK, task) => result.unwrap_or_else(|_| panicked.notify_one()),
                () = ended => {}
            }
        });
    }

    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut lifetime = self.lifetime.clone();
        async move { while lifetime.changed().await.is_ok() {} }
    }
}
