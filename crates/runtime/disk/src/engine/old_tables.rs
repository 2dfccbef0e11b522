//! Removes the tables that merges have replaced.
//!
//! A table's file goes with the last reference to it. After a large merge that is hundreds of files, and some hundred milliseconds,
//! for whoever happens to drop a view. So the last reference goes to a thread that has the time:
//!
//! ```text
//!   a merge replaces a table ──▶ the last view that has it is dropped ──▶ this thread: remove, pause, remove, …
//! ```

use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Instant;

use lsm_tree::Table;

use super::BACKGROUND_NICE;
use super::pace::hurried;
use crate::OnDemandThread;

/// The pause after a table has been removed, in which the disk can do something else: so many times as long as that took.
const PAUSE_TIMES: u32 = 4;

/// It is half as long for every so many tables that wait. A view that has lived long leaves thousands, whose room may be needed.
const TABLES_PER_DOUBLING: usize = 256;

/// The thread that removes tables. Dropping this ends it.
pub(super) struct OldTables {
    unwanted: OnDemandThread<Table>,
    held: Arc<AtomicUsize>,
}

/// A table whose file stays as long as this lives. Dropping it takes no time.
pub(super) struct Held {
    /// Until it is dropped.
    table: Option<Table>,
    /// The hashes of its keys, once a lookup has needed them.
    pub(super) key_hashes: OnceLock<Vec<u64>>,
    unwanted: OnDemandThread<Table>,
}

impl OldTables {
    pub(super) fn start() -> OldTables {
        let held = Arc::<AtomicUsize>::default();
        let count = held.clone();
        let unwanted = OnDemandThread::new("old-tables", move |first, more| remove_all(first, more, &count));
        OldTables { unwanted, held }
    }

    pub(super) fn hold(&self, table: Table) -> Held {
        self.held.fetch_add(1, Ordering::Relaxed);
        Held { table: Some(table), key_hashes: OnceLock::new(), unwanted: self.unwanted.clone() }
    }

    /// How many tables are held, or wait to be removed.
    pub(super) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }
}

impl Drop for OldTables {
    fn drop(&mut self) {
        self.unwanted.stop();
    }
}

impl Deref for Held {
    type Target = Table;

    fn deref(&self) -> &Table {
        self.table.as_ref().expect("it is only taken when this is dropped")
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if let Some(table) = self.table.take() {
            self.unwanted.post(table); // once the engine has ended, it is dropped here
        }
    }
}

/// The thread's work. What still waits when it is told to end goes without a pause.
fn remove_all(first: Table, more: &Receiver<Table>, held: &AtomicUsize) {
    os::set_thread_nice(BACKGROUND_NICE);
    let mut waiting = vec![first];
    while !waiting.is_empty() {
        loop {
            match more.try_recv() {
                Ok(table) => waiting.push(table),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return,
            }
        }
        let began = Instant::now();
        drop(waiting.pop());
        held.fetch_sub(1, Ordering::Relaxed);
        thread::sleep(hurried(began.elapsed() * PAUSE_TIMES, waiting.len(), TABLES_PER_DOUBLING));
    }
}
