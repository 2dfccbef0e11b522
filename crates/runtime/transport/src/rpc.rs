//! Matches responses from peers to the requests that wait for them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::oneshot;
use types::sync::lock;

/// Questions to peers that wait for an answer.
#[derive(Debug, Default)]
pub struct PeerRpc {
    next: AtomicU64,
    open: Mutex<HashMap<u64, oneshot::Sender<Bytes>>>,
}

impl PeerRpc {
    /// Registers a request. Returns its id, and the receiver of its response.
    pub fn open(&self) -> (u64, oneshot::Receiver<Bytes>) {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        self.lock().insert(id, sender);
        (id, receiver)
    }

    /// Forgets a request that is no longer awaited.
    pub fn close(&self, id: u64) {
        self.lock().remove(&id);
    }

    /// A peer answered. Answers that come too late are nobody's.
    pub fn answered(&self, id: u64, body: Bytes) {
        if let Some(asker) = self.lock().remove(&id) {
            asker.send(body).ok();
        }
    }

    /// The node stops: whoever waits is told.
    pub fn stop(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, oneshot::Sender<Bytes>>> {
        lock(&self.open)
    }
}
