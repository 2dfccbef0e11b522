//! Tells waiting requests that users or roles have changed.
//!
//! One task looks at the revision of the users for all of them, and only while some request waits. So applying a write costs nothing more.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use types::sync::lock;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The task owns the sender, and wakes the waiters by dropping it.
#[derive(Default)]
pub(super) struct Changes(Mutex<Weak<watch::Sender<()>>>);

impl Changes {
    /// Returns when `users` may have changed since this call.
    pub(super) fn next(&self, users: &etcd_machine::Reader) -> BoxFuture<'static, ()> {
        let mut current = lock(&self.0);
        let mut waiter = if let Some(sender) = current.upgrade() {
            sender.subscribe()
        } else {
            let (sender, waiter) = watch::channel(());
            let sender = Arc::new(sender);
            *current = Arc::downgrade(&sender);
            let seen = users.auth_status();
            let users = users.clone();
            serving::spawn(async move {
                while !sender.is_closed() && users.auth_status() == seen {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            });
            waiter
        };
        Box::pin(async move { _ = waiter.changed().await })
    }
}
