//! A cluster as a workload sees it, and the loop that every client runs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use anyhow::Context;
use cluster::Cluster;
use cluster::wait::eventually;
use types::sync::lock;

use crate::pace;

/// A client moves on after this many operations, so that it uses every member, whether that leads, follows or forwards.
const OPERATIONS_PER_CONNECTION: usize = 2;

/// The members' addresses, the signal to finish, and the clients' progress.
pub struct Target {
    addresses: BTreeMap<String, Vec<SocketAddr>>,
    is_finishing: AtomicBool,
    is_suspended: AtomicBool,
    /// By client, then by member.
    progress: Mutex<Vec<Vec<Progress>>>,
}

/// What one client got from one member.
#[derive(Clone, Default)]
pub(crate) struct Progress {
    pub(crate) acknowledged: u64,
    pub(crate) last_error: String,
}

impl Target {
    pub(crate) fn of(cluster: &Cluster) -> Target {
        let of_port =
            |name: &str| (name.to_owned(), cluster.addresses(name)[..cluster.initial_count()].to_vec());
        let addresses = cluster.port_names().map(of_port).collect();
        Target {
            addresses,
            is_finishing: AtomicBool::new(false),
            is_suspended: AtomicBool::new(false),
            progress: Mutex::default(),
        }
    }

    /// Where each member serves a keyspace or service.
    ///
    /// # Panics
    /// The members have no such port.
    pub fn addresses(&self, port: &str) -> &[SocketAddr] {
        self.addresses.get(port).unwrap_or_else(|| panic!("the members have no port for {port}"))
    }

    /// Whether the clients should stop.
    pub fn is_finishing(&self) -> bool {
        self.is_finishing.load(Ordering::Relaxed)
    }

    /// Runs one client until the end, with a pause before each operation. A failure moves it to the next member.
    pub fn client<C>(
        &self,
        port: &str,
        pause: Duration,
        connect: impl Fn(SocketAddr) -> anyhow::Result<C>,
        mut operate: impl FnMut(&mut C) -> anyhow::Result<()>,
    ) {
        let client = self.new_client();
        let pause = pace::scaled(pause);
        for (member, address) in self.addresses(port).iter().enumerate().cycle().skip(client) {
            let mut connection = None;
            for _ in 0..OPERATIONS_PER_CONNECTION {
                std::thread::sleep(pause);
                if self.is_finishing() {
                    return;
                }
                if self.is_suspended.load(Ordering::Relaxed) {
                    continue;
                }
                let outcome = connection.take().map_or_else(|| connect(*address), Ok);
                let outcome = outcome.and_then(|opened| operate(connection.insert(opened)));
                self.record(client, member, &outcome);
                if outcome.is_err() {
                    break;
                }
            }
        }
    }

    /// Runs one client at each member until the end, and returns their states. They stay with their members whatever happens.
    pub(crate) fn pinned_clients<S: Default + Send>(
        &self,
        port: &str,
        pause: Duration,
        operate: impl Fn(SocketAddr, &mut S) -> anyhow::Result<()> + Sync,
    ) -> Vec<S> {
        let (client, operate, addresses) = (self.new_client(), &operate, self.addresses(port));
        let pause = pace::scaled(pause);
        let mut states: Vec<S> = addresses.iter().map(|_| S::default()).collect();
        std::thread::scope(|scope| {
            for (member, state) in states.iter_mut().enumerate() {
                scope.spawn(move || {
                    while !self.is_finishing() {
                        self.record(client, member, &operate(addresses[member], state));
                        std::thread::sleep(pause);
                    }
                });
            }
        });
        states
    }

    /// Reads through each member, and repeats what fails.
    ///
    /// # Errors
    /// A member does not answer for a long time.
    pub fn read_everywhere<T>(
        &self,
        port: &str,
        mut read: impl FnMut(SocketAddr) -> anyhow::Result<T>,
    ) -> anyhow::Result<Vec<T>> {
        let at = |address: &SocketAddr| {
            eventually(|| read(*address)).with_context(|| format!("no final read at {address}"))
        };
        self.addresses(port).iter().map(at).collect()
    }

    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        self.is_suspended.store(is_suspended, Ordering::Relaxed);
    }

    pub(crate) fn new_client(&self) -> usize {
        let mut progress = self.progress();
        progress.push(vec![Progress::default(); self.addresses("default").len()]);
        progress.len() - 1
    }

    pub(crate) fn record(&self, client: usize, member: usize, outcome: &anyhow::Result<()>) {
        let progress = &mut self.progress()[client][member];
        match outcome {
            Ok(()) => progress.acknowledged += 1,
            Err(error) => progress.last_error = format!("{error:#}"),
        }
    }

    pub(crate) fn progress(&self) -> MutexGuard<'_, Vec<Vec<Progress>>> {
        lock(&self.progress)
    }

    pub(crate) fn finish(&self) {
        self.is_finishing.store(true, Ordering::Relaxed);
    }
}
