//! Limits how long one port's connections keep a thread from the other sockets.
//!
//! The runtime runs ready tasks in order. Behind fifty connections with deep pipelines, another port's request would wait for all of them.
//! So a thread does one *share* of a port's work, and then looks at the sockets again. Meanwhile the port's connections wait in the order
//! in which they came, so none of them gets a second turn before the others have had their first.
//! A thread that runs out of work looks at the sockets anyway, and begins a new share. So short requests queue only when it is behind.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Mutex, Semaphore};

use crate::admission::{Intake, Waits};

/// The commands in one share. They take a few times as long as the system call that ends it.
const SHARE: usize = 256;

/// This many bytes of requests count as one more command.
const BYTES_PER_COMMAND: usize = 1 << 10;

/// With this much input, a connection has a large request or a long pipeline.
pub(crate) const LARGE_INPUT_BYTES: usize = 4 << 10;

/// This much input has filled a read, so more of it may wait in the socket, with the client's close behind it.
const FULL_INPUT_BYTES: usize = 16 << 10;

/// Reading a large request costs about a quarter of running it. With fewer places, the connections of clients that have left pile up.
const READING_AHEAD_MAX: usize = 4;

/// Threads beyond this number share their accounts.
const ACCOUNTS: usize = 32;

sim_hooks::process_local! {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
}

thread_local! {
    static ACCOUNT: usize = THREADS.fetch_add(1, Ordering::Relaxed) % ACCOUNTS;
    /// How often this thread has run out of work.
    static IDLE_COUNT: Cell<usize> = const { Cell::new(0) };
}

/// What the connections of one port have taken of each thread.
#[derive(Debug, Default)]
pub struct FairShare([Account; ACCOUNTS]);

/// Aligned to a cache line, so that threads do not contend.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Account {
    spent: AtomicUsize,
    /// The thread's [`IDLE_COUNT`] at the last charge.
    idle_count: AtomicUsize,
    /// Its waiters are the connections that wait for the next share.
    queue: Mutex<()>,
    /// Large requests pass it before the queue.
    large: Intake,
    /// Those among them that read ahead pass it before the queue.
    reading_ahead: ReadingAhead,
}

#[derive(Debug)]
struct ReadingAhead(Semaphore);

impl Default for ReadingAhead {
    fn default() -> ReadingAhead {
        ReadingAhead(Semaphore::new(READING_AHEAD_MAX))
    }
}

impl FairShare {
    /// Call it on a runtime's thread that has no task left to run.
    pub fn note_idle() {
        IDLE_COUNT.set(IDLE_COUNT.get().wrapping_add(1));
    }

    /// Charges the port for commands that one of its connections is about to run.
    #[inline]
    pub fn spend(&self, commands: usize, bytes: usize) {
        // No atomic addition: only threads that share an account can lose a charge, which lengthens one share a little.
        let account = self.account();
        account.spent.store(account.spent() + commands + bytes / BYTES_PER_COMMAND, Ordering::Relaxed);
        account.idle_count.store(IDLE_COUNT.get(), Ordering::Relaxed);
    }

    /// Charges the port for a read from a socket, if it may be a part of a large request.
    #[inline]
    pub(crate) fn spend_on_read(&self, bytes: usize) {
        if bytes >= LARGE_INPUT_BYTES {
            self.spend(0, bytes);
        }
    }

    /// Whether a connection must wait for its turn before it takes up more commands.
    #[inline]
    pub(crate) fn is_spent(&self) -> bool {
        self.account().is_spent()
    }

    /// Waits until the port has some of its share left. Cancel safe.
    pub(crate) async fn turn(&self) {
        let account = self.account();
        let _first = account.queue.lock().await;
        if account.is_spent() {
            // Unlike a plain wake-up, this has the runtime look at the sockets first.
            tokio::task::yield_now().await;
            account.spent.store(0, Ordering::Relaxed);
        }
    }

    /// The same for a request that may take a whole share. Few of those make a long queue, so the newest goes first while their clients
    /// give up. Dropping the future means that this client has.
    pub(crate) async fn turn_of_large(&self, input_bytes: usize) {
        // Only one large request at a time stands in the queue. Otherwise the crowd would wait there, in the order of arrival and ahead of
        // every short request. It would also be ahead of the reads that find a close behind a full input, so no departure would be seen.
        let waits = if input_bytes >= FULL_INPUT_BYTES { Waits::Always } else { Waits::WhileClientsLeave };
        let mut has_had_turn = false;
        let turn = async {
            self.turn().await;
            has_had_turn = true;
        };
        let ticket = self.account().large.enter_after(waits, turn).await;
        if !has_had_turn {
            self.turn().await;
        }
        ticket.finish(());
    }

    /// The same for a waiting request that reads ahead, to see whether its client has left. Only a few such requests are in the queue at a
    /// time, so that those that are to run keep about half of the thread.
    pub(crate) async fn turn_to_read_ahead(&self) {
        let _place = self.account().reading_ahead.0.acquire().await;
        self.turn().await;
    }

    #[inline]
    fn account(&self) -> &Account {
        &self.0[ACCOUNT.with(|account| *account)]
    }
}

impl Account {
    #[inline]
    fn is_spent(&self) -> bool {
        self.spent() >= SHARE
    }

    #[inline]
    fn spent(&self) -> usize {
        let is_current = self.idle_count.load(Ordering::Relaxed) == IDLE_COUNT.get();
        if is_current { self.spent.load(Ordering::Relaxed) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::sync::Arc;

    use tokio::io::AsyncReadExt;
    use tokio::task::JoinSet;

    use super::*;

    #[test]
    fn a_thread_that_has_been_idle_has_a_whole_share() {
        let share = FairShare::default();
        for _ in 0..3 {
            share.spend(SHARE - 1, 0);
            assert!(!share.is_spent());
            share.spend(1, 0);
            assert!(share.is_spent());
            FairShare::note_idle();
            assert!(!share.is_spent());
        }
    }

    #[sim_test::test]
    async fn a_crowd_of_large_requests_does_not_hold_up_the_search_for_a_close() {
        let share = Arc::<FairShare>::default();
        let served = Arc::<AtomicUsize>::default();
        share.spend(SHARE, 0);
        let mut crowd = JoinSet::new();
        for _ in 0..50 {
            let share = share.clone();
            let served = served.clone();
            crowd.spawn(async move {
                share.turn_of_large(FULL_INPUT_BYTES).await;
                share.spend(SHARE, 0);
                served.fetch_add(1, Ordering::Relaxed);
            });
        }
        while served.load(Ordering::Relaxed) < 5 {
            tokio::task::yield_now().await;
        }
        share.turn_to_read_ahead().await;
        assert!(served.load(Ordering::Relaxed) < 10, "{served:?}");
        crowd.join_all().await;
    }

    /// Fifty connections always have a pipeline ready. The first of them sends the neighbour its request.
    #[sim_test::test]
    async fn a_neighbour_waits_for_one_share_and_each_connection_gets_its_turn() {
        const PIPELINE: usize = SHARE / 2;
        let (client, server) = UnixStream::pair().unwrap();
        server.set_nonblocking(true).unwrap();
        let mut server = tokio::net::UnixStream::from_std(server).unwrap();
        let (share, client) = (Arc::<FairShare>::default(), Arc::new(client));
        let turns = Arc::<std::sync::Mutex<Vec<usize>>>::default();
        let seen = turns.clone();
        let neighbour = tokio::spawn(async move {
            server.read_u8().await.unwrap();
            (seen.lock().unwrap().len(), server)
        });
        let mut flood = JoinSet::new();
        for connection in 0..50 {
            let (share, turns, client) = (share.clone(), turns.clone(), client.clone());
            flood.spawn(async move {
                for _ in 0..3 {
                    if share.is_spent() {
                        share.turn().await;
                    }
                    share.spend(PIPELINE, 0);
                    turns.lock().unwrap().push(connection);
                    if connection == 0 {
                        (&*client).write_all(b"x").unwrap();
                    }
                    tokio::task::yield_now().await;
                }
            });
        }
        flood.join_all().await;
        let (turns_before_neighbour, _server) = neighbour.await.unwrap();
        assert!(turns_before_neighbour * PIPELINE <= 2 * SHARE, "{turns_before_neighbour}");
        let turns = turns.lock().unwrap();
        let last_first_turn = turns.iter().position(|connection| *connection == 49).unwrap();
        assert!(last_first_turn < 100, "{turns:?}");
    }
}
