//! A call that may never return, as on a hung mount or with a silent name server.

use std::io;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use types::sync::{IgnorePoison, lock};

/// Runs on a thread of its own, so that its callers can give up. It cannot be cancelled: keep it, and start no other before it has ended.
#[derive(Debug)]
pub struct BlockingCall<T> {
    started: Instant,
    ending: Arc<Ending<T>>,
}

#[derive(Debug)]
struct Ending<T> {
    result: Mutex<Option<T>>,
    signal: Condvar,
}

impl<T: Clone + Send + 'static> BlockingCall<T> {
    /// Starts `call` on a thread called `name`.
    ///
    /// # Errors
    /// The system refuses a thread.
    pub fn start(name: &str, call: impl FnOnce() -> T + Send + 'static) -> io::Result<BlockingCall<T>> {
        let ending = Arc::new(Ending { result: Mutex::new(None), signal: Condvar::new() });
        let started = BlockingCall { started: Instant::now(), ending: ending.clone() };
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            let result = call();
            *lock(&ending.result) = Some(result);
            ending.signal.notify_all();
        })?;
        Ok(started)
    }

    /// Waits for the result until the call is `age_max` old. So a call that hangs delays only its first callers.
    pub fn wait(&self, age_max: Duration) -> Option<T> {
        let Ending { result, signal } = &*self.ending;
        let left = age_max.saturating_sub(self.started.elapsed());
        signal.wait_timeout_while(lock(result), left, |result| result.is_none()).ignore_poison().0.clone()
    }

    /// For how long it has run; `None` once it has ended.
    pub fn pending_for(&self) -> Option<Duration> {
        lock(&self.ending.result).is_none().then(|| self.started.elapsed())
    }
}

impl<T> Clone for BlockingCall<T> {
    fn clone(&self) -> Self {
        BlockingCall { started: self.started, ending: self.ending.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_can_give_up_and_a_later_one_gets_the_result() {
        let (answer, answered) = std::sync::mpsc::channel();
        let call = BlockingCall::start("test", move || answered.recv()).unwrap();
        assert_eq!(call.wait(Duration::from_millis(1)), None);
        assert!(call.pending_for().is_some());

        answer.send(7).unwrap();
        assert_eq!(call.wait(Duration::from_secs(3600)), Some(Ok(7)));
        assert_eq!((call.wait(Duration::ZERO), call.pending_for()), (Some(Ok(7)), None));
    }
}
