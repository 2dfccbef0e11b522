//! A server's tasks, and the signal that tells them to stop.

use std::panic::Location;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::routes::Pending;

/// The tasks of one server. Dropping it aborts them; [`stop`](Tasks::stop) lets them finish.
#[derive(Debug, Default)]
pub struct Tasks {
    stopping: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Tasks {
    /// The signal that [`stop`](Tasks::stop) sends.
    pub fn shutdown(&self) -> Shutdown {
        Shutdown(self.stopping.subscribe())
    }

    /// Starts a task, which should return soon after the signal. Must be called inside a tokio runtime.
    ///
    /// A panic is reported. Wrap the task in [`supervise`](crate::supervise) to have it restarted as well.
    #[track_caller]
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Location::caller(), Box::pin(task));
    }

    /// tokio's task code is compiled for each type of future, so all tasks have the same one.
    fn spawn_boxed(&mut self, caller: &'static Location<'static>, task: supervisor::Task<'static>) {
        supervisor::spawn_in(&mut self.tasks, supervisor::report_panic(caller, task));
    }

    /// Sends the signal, waits up to `grace` for the tasks, and aborts those that are left.
    pub fn stop(mut self, grace: Duration) -> Pending<'static, ()> {
        Box::pin(async move {
            self.stopping.send_replace(true);
            let ended = async { while self.tasks.join_next().await.is_some() {} };
            if tokio::time::timeout(grace, ended).await.is_err() {
                tracing::warn!("closed client connections whose requests were not answered within {grace:?}");
            }
        })
    }
}

/// The receiving end of the signal.
#[derive(Clone, Debug)]
pub struct Shutdown(watch::Receiver<bool>);

impl Shutdown {
    /// Returns once the server is stopping, or has been dropped.
    pub async fn requested(&self) {
        self.0.clone().wait_for(|stopping| *stopping).await.ok();
    }

    /// Whether the server is stopping.
    pub fn is_requested(&self) -> bool {
        *self.0.borrow()
    }
}
