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

use crate::mild::refusals;
use crate::pace::{self, Habits};

/// The members' addresses, the signal to finish, and the clients' progress.
pub struct Target {
    workload: &'static str,
    addresses: BTreeMap<String, Vec<SocketAddr>>,
    is_finishing: AtomicBool,
    /// Whether somebody waits for progress through every member. Clients then drop the habits that keep them from some.
    is_awaited: AtomicBool,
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
    pub(crate) fn of(workload: &'static str, cluster: &Cluster) -> Target {
        let of_port =
            |name: &str| (name.to_owned(), cluster.addresses(name)[..cluster.initial_count()].to_vec());
        let addresses = cluster.port_names().map(of_port).collect();
        Target {
            workload,
            addresses,
            is_finishing: AtomicBool::new(false),
            is_awaited: AtomicBool::new(false),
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

    /// The member that has this address of a port.
    pub(crate) fn index_of(&self, port: &str, address: SocketAddr) -> usize {
        self.addresses(port).iter().position(|it| *it == address).expect("one of the port's addresses")
    }

    /// Whether the clients should stop.
    pub fn is_finishing(&self) -> bool {
        self.is_finishing.load(Ordering::Relaxed)
    }

    /// Runs one client until the end, with a pause before each operation. It moves to another member after a few operations, so that
    /// it uses leaders, followers and members that forward, and at once after a failure.
    pub fn client<C>(
        &self,
        port: &str,
        pause: Duration,
        connect: impl Fn(SocketAddr) -> anyhow::Result<C>,
        mut operate: impl FnMut(&mut C) -> anyhow::Result<()>,
    ) {
        let client = self.new_client();
        let addresses = self.addresses(port);
        let mut habits = Habits::of_new_client();
        let is_awaited = || self.is_awaited.load(Ordering::Relaxed);
        let mut member = client % addresses.len();
        loop {
            let mut connection = None;
            for (count, pause) in (1..).zip(habits.pauses(pause)) {
                std::thread::sleep(pause);
                if self.is_finishing() {
                    return;
                }
                let outcome = connection.take().map_or_else(|| connect(addresses[member]), Ok);
                let outcome = outcome.and_then(|opened| operate(connection.insert(opened)));
                self.record_operation(client, member, &outcome);
                if outcome.is_err() || (count >= habits.operations_while_awaited() && is_awaited()) {
                    break;
                }
            }
            let next = (member + 1) % addresses.len();
            member = habits.balanced_member(addresses.len()).filter(|_| !is_awaited()).unwrap_or(next);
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
                        self.record_operation(client, member, &operate(addresses[member], state));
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

    pub(crate) fn set_awaited(&self, is_awaited: bool) {
        self.is_awaited.store(is_awaited, Ordering::Relaxed);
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

    fn record_operation(&self, client: usize, member: usize, outcome: &anyhow::Result<()>) {
        if let Err(error) = outcome {
            refusals::note(self.workload, member, error);
        }
        self.record(client, member, outcome);
    }

    pub(crate) fn progress(&self) -> MutexGuard<'_, Vec<Vec<Progress>>> {
        lock(&self.progress)
    }

    pub(crate) fn finish(&self) {
        self.is_finishing.store(true, Ordering::Relaxed);
    }
}
