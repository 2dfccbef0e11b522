//! The background tasks of a member's keyspaces, from start to stop.

use futures_util::future::{BoxFuture, join_all};
use rpc::Rpc;
use supervisor::supervise;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::cluster::{Keyspaces, Settings};
use crate::error::GroupFailure;
use crate::host::Host;
use crate::{
    addresses, commit_probe, disk_probe, first_raise, leadership, measure, memory_only, power_cut,
    reconciler, remote, repair, space, starts, status,
};

/// Runs all replicas but that of group 0. Dropping it ends them as a crash would; [`stop`](Runner::stop) ends them in good order.
#[derive(Debug)]
pub struct Runner {
    keyspaces: Keyspaces,
    rpc_listener: rpc::Listener,
    stop: oneshot::Sender<()>,
    host: JoinSet<Result<(), GroupFailure>>,
    /// The tasks of the models that run their own replicas, and what stops each.
    supervisors: JoinSet<Result<(), GroupFailure>>,
    stop_supervisors: Vec<oneshot::Sender<()>>,
    /// The reconciler, and the other tasks that hold no replica.
    background: JoinSet<()>,
}

impl Runner {
    /// Follows the catalog in `default`, which was started from `config`. Must be called inside a tokio runtime.
    pub fn start(default: etcd_store::Handle, config: node::Config, settings: Settings) -> Runner {
        if default.trusts_peers() {
            config.port.version.withhold_old_groups();
        }
        let (rpc, rpc_listener) = Rpc::start(node::Handle::clone(&default));
        let keyspaces = Keyspaces::new(default, config, settings, rpc);
        let (stop, stopped) = oneshot::channel();
        let (mut host, mut background) = (JoinSet::new(), JoinSet::new());
        host.spawn(Host::new(keyspaces.clone()).run(stopped));
        for task in [
            supervise("reconciler", keyspaces.clone(), reconciler::run),
            supervise("status messages", keyspaces.clone(), status::run),
            supervise("load reports", keyspaces.clone(), measure::run),
            supervise("disk probe", keyspaces.clone(), disk_probe::run),
            supervise("commit probe", keyspaces.clone(), commit_probe::run),
            supervise("leadership transfers", keyspaces.clone(), leadership::run),
            supervise("starts of members", keyspaces.clone(), starts::run),
            supervise("peer addresses", keyspaces.clone(), addresses::run),
            supervise("freeing disk space", keyspaces.clone(), space::run),
            supervise("memory-only keyspaces", keyspaces.clone(), memory_only::run),
            supervise("recovery from power cuts", keyspaces.clone(), power_cut::run),
            Box::pin(remote::serve(keyspaces.clone())),
            Box::pin(repair::serve(keyspaces.clone())),
            supervise("first version", keyspaces.clone(), first_raise::run),
        ] {
            supervisor::spawn_in(&mut background, task);
        }
        let (mut supervisors, mut stop_supervisors) = (JoinSet::new(), Vec::new());
        for model in keyspaces.models() {
            let (stop, stopped) = oneshot::channel();
            if let Some(supervisor) = model.supervise(&keyspaces, stopped) {
                supervisors.spawn(async { supervisor.await.map_err(GroupFailure::Supervisor) });
                stop_supervisors.push(stop);
            }
        }
        Runner { keyspaces, rpc_listener, stop, host, supervisors, stop_supervisors, background }
    }

    /// Access for front-ends.
    pub fn keyspaces(&self) -> Keyspaces {
        self.keyspaces.clone()
    }

    /// Waits for a failure that cannot be kept to one replica. The process must then end. Cancel safe.
    pub async fn failed(&mut self) -> GroupFailure {
        let ended = tokio::select! {
            ended = self.host.join_next() => ended,
            ended = self.supervisors.join_next(), if !self.supervisors.is_empty() => ended,
        };
        match ended {
            Some(Ok(Err(failure))) => failure,
            _ => GroupFailure::Panic,
        }
    }

    /// Lets other members lead the groups that this one leads, group 0 included.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.keyspaces.refuse_leadership();
            let (groups, timeout) = (self.keyspaces.groups(), self.keyspaces.0.config.election_timeout);
            let transfers: Vec<_> = groups.iter().map(|group| group.node.hand_over(timeout)).collect();
            join_all(transfers).await;
        })
    }

    /// Stops every replica but that of group 0, which must be stopped afterwards: they all use its peer port.
    pub async fn stop(mut self) {
        for stop in self.stop_supervisors {
            stop.send(()).ok(); // or it has failed
        }
        while self.supervisors.join_next().await.is_some() {}
        self.background.shutdown().await;
        self.rpc_listener.stop().await;
        self.stop.send(()).ok(); // or the host has failed
        self.host.join_next().await;
    }
}
