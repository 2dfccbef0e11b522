//! A job queue whose thread exists only while there is work.

use std::fmt;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use types::sync::lock;

/// How long the thread waits for another job before it ends.
const LINGER: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 1000 });

/// Between two attempts to start the thread.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Runs jobs in order, one at a time. Clones share the queue.
pub struct OnDemandThread<T> {
    name: &'static str,
    state: Arc<Mutex<State<T>>>,
}

struct State<T> {
    /// `None` once stopped.
    jobs: Option<Sender<T>>,
    /// `None` while a thread has it.
    worker: Option<(Receiver<T>, Work<T>)>,
    thread: Option<JoinHandle<()>>,
}

type Work<T> = Box<dyn FnMut(T, &Receiver<T>) + Send>;

impl<T: Send + 'static> OnDemandThread<T> {
    /// `work` gets a job, and the queue behind it, which [`stop`](OnDemandThread::stop) disconnects. After a panic no job runs.
    pub fn new(name: &'static str, work: impl FnMut(T, &Receiver<T>) + Send + 'static) -> OnDemandThread<T> {
        let (jobs, queue) = channel();
        let state = State { jobs: Some(jobs), worker: Some((queue, Box::new(work))), thread: None };
        OnDemandThread { name, state: Arc::new(Mutex::new(state)) }
    }

    /// Queues a job, or drops it after [`stop`](OnDemandThread::stop). Blocks only while the system refuses a thread.
    pub fn post(&self, job: T) {
        let mut state = self.lock();
        if state.jobs.as_ref().is_none_or(|jobs| jobs.send(job).is_err()) {
            return;
        }
        let mut is_logged = false;
        while state.thread.is_none() {
            let this = self.clone();
            match thread::Builder::new().name(self.name.into()).spawn(move || this.run()) {
                Ok(thread) => state.thread = Some(thread),
                Err(_) if is_logged => thread::sleep(RETRY_PAUSE),
                Err(error) => {
                    tracing::error!(thread = self.name, "cannot start a thread, retrying: {error}");
                    is_logged = true;
                }
            }
        }
    }

    /// Waits for the queued jobs, and drops the work function with all that it holds.
    pub fn stop(&self) {
        let mut state = self.lock();
        state.jobs = None;
        let thread = state.thread.take();
        drop(state);
        if let Some(thread) = thread {
            thread.join().ok(); // a panic has been printed
        }
        let worker = self.lock().worker.take();
        drop(worker);
    }

    fn run(&self) {
        let Some((queue, mut work)) = self.lock().worker.take() else { return };
        loop {
            while let Ok(job) = queue.recv_timeout(LINGER) {
                work(job, &queue);
            }
            // Under the lock, so that `post` either is seen here or sees that the thread has ended.
            let mut state = self.lock();
            let Ok(job) = queue.try_recv() else {
                (state.worker, state.thread) = (Some((queue, work)), None);
                return;
            };
            drop(state);
            work(job, &queue);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        lock(&self.state)
    }
}

impl<T> Clone for OnDemandThread<T> {
    fn clone(&self) -> OnDemandThread<T> {
        OnDemandThread { name: self.name, state: self.state.clone() }
    }
}

impl<T> fmt::Debug for OnDemandThread<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OnDemandThread").field(&self.name).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_run_in_order_while_threads_come_and_go_and_none_after_the_stop() {
        let (report, done) = channel();
        let worker =
            OnDemandThread::new("test", move |job, _| report.send((job, thread::current().id())).unwrap());
        for job in 0..200 {
            thread::sleep(LINGER * (job % 3) / 2);
            while job == 100 && worker.lock().thread.is_some() {
                thread::sleep(LINGER);
            }
            worker.post(job);
        }
        worker.stop();
        worker.post(200);
        let (jobs, threads): (Vec<_>, Vec<_>) = done.iter().unzip();
        assert!(jobs.into_iter().eq(0..200));
        assert_ne!(threads[99], threads[100]);
    }
}
