//! A workload in the background.

use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::{Context, anyhow, ensure};
use cluster::Cluster;
use cluster::wait::eventually;

use crate::{Target, Workload};

/// A workload on a thread of its own. Dropping it stops the clients, and checks nothing.
pub struct Running {
    name: &'static str,
    target: Arc<Target>,
    thread: Option<JoinHandle<anyhow::Result<String>>>,
}

/// Marks the error of a checker, as opposed to that of a run which left no history to check.
#[derive(Debug, thiserror::Error)]
#[error("a guarantee is broken")]
pub struct Violation;

impl Running {
    /// Starts a workload on the addresses of the initial members.
    pub fn start<W: Workload>(name: &'static str, workload: W, cluster: &Cluster) -> Running {
        let target = Arc::new(Target::of(name, cluster));
        let shared = target.clone();
        let thread = std::thread::spawn(move || W::check(&workload.run(&shared)?).context(Violation));
        Running { name, target, thread: Some(thread) }
    }

    /// What it was started as.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Waits until the workload has set up its initial state and started a client, or has ended.
    ///
    /// # Errors
    /// That takes too long.
    pub fn await_start(&self) -> anyhow::Result<()> {
        let started = eventually(|| {
            ensure!(self.has_ended() || !self.target.progress().is_empty(), "no client has started");
            Ok(())
        });
        started.context(self.name)
    }

    /// Waits until each client has had `count` more operations acknowledged through each of `members`.
    ///
    /// # Errors
    /// That takes too long, or the workload has failed.
    pub fn await_progress(&mut self, members: &[usize], count: u64) -> anyhow::Result<()> {
        let before = self.target.progress().clone();
        self.target.set_awaited(true);
        let progressed = eventually(|| {
            let now = self.target.progress().clone();
            ensure!(self.has_ended() || !now.is_empty(), "no client has started");
            for (client, now) in now.iter().enumerate().filter(|_| !self.has_ended()) {
                for &member in members {
                    let wanted = before.get(client).map_or(0, |before| before[member].acknowledged) + count;
                    let (name, error) = (member + 1, &now[member].last_error);
                    ensure!(
                        now[member].acknowledged >= wanted,
                        "no progress through n{name}; last error: {error}"
                    );
                }
            }
            Ok(())
        });
        self.target.set_awaited(false);
        if self.has_ended() {
            self.join()?;
            anyhow::bail!("{} ended by itself", self.name);
        }
        progressed.context(self.name)
    }

    /// Tells the clients to stop, without waiting for them.
    pub fn stop(&self) {
        self.target.finish();
    }

    /// Stops the clients, checks their history, and returns its summary.
    ///
    /// # Errors
    /// Those of [`Workload::run`] and [`Workload::check`].
    pub fn finish(mut self) -> anyhow::Result<String> {
        self.stop();
        self.join()
    }

    fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    fn join(&mut self) -> anyhow::Result<String> {
        let thread = self.thread.take().context("it has failed before")?;
        thread.join().unwrap_or_else(|_| Err(anyhow!("a client panicked"))).context(self.name)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop();
    }
}
