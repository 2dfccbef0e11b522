//! The recorded load on an etcd keyspace, for suites that block.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::wait::PATIENCE;
use tokio::runtime::{Builder, Runtime};
use workloads::etcd::{Load, LoadOptions, Recorded};

/// A [`Load`] on threads of its own. Every method fails if the cluster does not do in time what it waits for.
pub struct EtcdLoad {
    load: Load,
    pub runtime: Runtime,
}

impl EtcdLoad {
    pub fn start(
        endpoints: impl IntoIterator<Item = String>,
        options: LoadOptions,
    ) -> anyhow::Result<EtcdLoad> {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let load = runtime.block_on(Load::start(Vec::from_iter(endpoints), options))?;
        Ok(EtcdLoad { load, runtime })
    }

    /// The place of the endpoint that a majority calls the leader.
    pub fn leader(&self, limit: Duration) -> anyhow::Result<usize> {
        self.runtime.block_on(self.load.leader(limit)).with_context(|| format!("no leader within {limit:?}"))
    }

    /// Waits until a write that begins from now on is acknowledged, and returns how long that took.
    pub fn next_write(&self, limit: Duration) -> anyhow::Result<Duration> {
        let started = Instant::now();
        self.load.next_acknowledged_write(limit).with_context(|| format!("no write within {limit:?}"))?;
        Ok(started.elapsed())
    }

    /// Waits for ten such writes, one after the other.
    pub fn await_progress(&self) -> anyhow::Result<()> {
        (0..10).try_for_each(|_| self.next_write(PATIENCE).map(drop))
    }

    /// Waits for a write through each endpoint.
    pub fn await_every_member(&self) -> anyhow::Result<()> {
        let silent = self.runtime.block_on(self.load.silent_nodes(PATIENCE));
        ensure!(silent.is_empty(), "no write through the members at {silent:?}");
        Ok(())
    }

    /// Stops the clients, and reads everything once more.
    pub fn finish(&self) -> anyhow::Result<Recorded> {
        self.runtime.block_on(self.load.finish())
    }
}
