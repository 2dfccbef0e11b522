//! Runs expensive reads away from the threads that serve sockets.

use std::sync::{Arc, LazyLock};

use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

/// On a busy core such a thread gets a third of the time of an ordinary one.
const NICE: i32 = 5;

sim_hooks::process_local! {
    /// Only its blocking pool is used. A thread cannot take its priority back, so these are not the main runtime's.
    static THREADS: LazyLock<Runtime> = LazyLock::new(|| {
        let mut builder = Builder::new_current_thread();
        builder.thread_name("long-reads").on_thread_start(|| os::set_thread_nice(NICE));
        builder.build().expect("a runtime without drivers needs nothing from the system")
    });
}

/// One replica's queue of long reads. A few run at a time, which bounds their memory, and none waits for another replica's.
/// Turns are given in order, so a read that is cut into steps holds up the others for one step only.
#[derive(Clone, Debug)]
pub struct LongReads(Arc<Semaphore>);

impl Default for LongReads {
    fn default() -> LongReads {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        LongReads(Arc::new(Semaphore::new((cores / 2).max(2))))
    }
}

impl LongReads {
    /// Runs `read` in its turn. It never starts if the future is dropped before then.
    pub async fn run<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = self.0.clone().acquire_owned().await;
        let task = THREADS.spawn_blocking(move || {
            let _turn = turn;
            read()
        });
        // The pool is never shut down, so only a panic ends a task early.
        task.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_full_queue_holds_up_neither_the_runtime_nor_another_queue() {
        let (busy, (release, released)) =
            (LongReads(Arc::new(Semaphore::new(1))), std::sync::mpsc::channel());
        let other = async {
            assert_eq!(busy.0.available_permits(), 0);
            release.send(LongReads::default().run(|| 7).await).unwrap();
        };
        assert_eq!(tokio::join!(biased; busy.run(move || released.recv()), other).0, Ok(7));
    }
}
