//! A server's tasks, and the signal that tells them to stop.

use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use sim_hooks::{planted, reached};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{Lifecycle, MemberState};
use crate::routes::Pending;

/// The tasks of one server. Dropping it aborts them; [`stop`](Tasks::stop) lets them finish.
#[derive(Debug, Default)]
pub struct Tasks {
    stopping: watch::Sender<bool>,
    member: Arc<MemberState>,
    tasks: JoinSet<()>,
}

impl Tasks {
    /// The tasks of a part of a member, such as one port. They are stopped separately, and learn all else that `member` does.
    pub fn within(member: &Lifecycle) -> Tasks {
        Tasks { member: member.member.clone(), ..Tasks::default() }
    }

    /// The life cycle of these tasks.
    pub fn lifecycle(&self) -> Lifecycle {
        Lifecycle { stopping: self.stopping.subscribe(), member: self.member.clone() }
    }

    /// The signal that [`stop`](Tasks::stop) sends.
    pub fn shutdown(&self) -> Shutdown {
        Shutdown(self.lifecycle())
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
            planted!(StopDropsReplies => return);
            let ended = async { while self.tasks.join_next().await.is_some() {} };
            if tokio::time::timeout(grace, ended).await.is_err() {
                reached!("a stop runs out of time");
                tracing::warn!("closed client connections whose requests were not answered within {grace:?}");
            }
        })
    }
}

/// The receiving end of the signal.
#[derive(Clone, Debug)]
pub struct Shutdown(Lifecycle);

impl Shutdown {
    /// Returns once the server is stopping, or has been dropped.
    pub async fn requested(&self) {
        self.0.stopping().await;
    }

    /// Whether the server is stopping.
    pub fn is_requested(&self) -> bool {
        self.0.is_stopping()
    }

    /// Returns once the server's tasks have ended. Background work that their last replies depend on must last until then.
    pub async fn completed(&self) {
        self.0.stopped().await;
    }

    /// The life cycle that ends with this signal.
    pub fn lifecycle(&self) -> &Lifecycle {
        &self.0
    }
}
