//! File descriptors: clients never get those that the logs, the engines and the peers need.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use types::sync::lock;

use crate::{Resource, Shortage};

/// A port may hold this many times what is still free: 7/8 of what the others leave. One address on it may hold 3/4.
const PORT_FACTOR: u64 = 7;
const ADDRESS_FACTOR: u64 = 3;

/// A port that has refused every address counts as full until it holds less than this many times what is free.
const RELIEVED_FACTOR: u64 = 5;

/// So many connections of each port come out of the reserve if need be, so that an operator always gets in.
const PORT_CONNECTIONS_MIN: u64 = 4;

/// The open files are counted at most this often, and for at most one part of the time in `COUNT_PARTS`.
const COUNT_EVERY: Duration = Duration::from_millis(100);
const COUNT_PARTS: u32 = 200;

sim_hooks::process_local! {
    static PROCESS: Mutex<Ledger> = Mutex::new(Ledger::new(u64::MAX));
}

#[derive(Debug)]
struct Ledger {
    limit: u64,
    /// On all ports.
    connections: u64,
    /// All other descriptors, at the last count.
    others: u64,
    /// Outbound connections since the last count. They may have been closed.
    dialed: u64,
    next_count: Option<Instant>,
    /// The last port that had no room for any address, as long as it is full.
    full_port: Weak<Port>,
}

/// The connections of one listening socket.
#[derive(Debug)]
pub struct Port {
    name: String,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    total: u64,
    by_address: HashMap<IpAddr, u64>,
}

/// One connection's descriptor. Keep it as long as the socket.
#[derive(Debug)]
pub struct Permit {
    port: Arc<Port>,
    client: IpAddr,
}

impl Port {
    /// `name` is the address that it listens on.
    pub fn new(name: impl ToString) -> Arc<Port> {
        Arc::new(Port { name: name.to_string(), held: Mutex::default() })
    }

    /// Counts a connection that was just accepted.
    ///
    /// # Errors
    /// The port or the address has its share. Close the connection.
    pub fn admit(self: &Arc<Self>, client: IpAddr) -> Result<Permit, Shortage> {
        let mut ledger = lock(&PROCESS);
        ledger.count_if_due();
        ledger.admit(self, client).map_err(|cause| Resource::Descriptors.refuse(cause))?;
        Ok(Permit { port: self.clone(), client })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        lock(&PROCESS).release(&self.port, self.client);
    }
}

/// Call before connecting to a backend on a client's behalf.
///
/// # Errors
/// The rest is kept for inbound connections.
pub fn admit_outbound() -> Result<(), Shortage> {
    let mut ledger = lock(&PROCESS);
    let is_short = |ledger: &Ledger| ledger.free().saturating_sub(ledger.dialed) <= ledger.reserve() / 4;
    if is_short(&ledger) && ledger.dialed > 0 {
        ledger.next_count = None;
    }
    ledger.count_if_due();
    if is_short(&ledger) {
        let cause = format!(
            "too many connections: none of {} file descriptors is left for an outbound one",
            ledger.limit
        );
        return Err(Resource::Descriptors.refuse(cause));
    }
    ledger.dialed += 1;
    Ok(())
}

/// Checks that the member can keep `count` more files open. They may take half of the reserve, so that clients cannot rule them out.
///
/// # Errors
/// It cannot; the text names the limit.
pub fn check_files(count: u64) -> Result<(), String> {
    let mut ledger = lock(&PROCESS);
    ledger.next_count = None;
    ledger.count_if_due();
    ledger.check_files(count)
}

/// Says so if a port has no room for any new client. One address that has taken its share does not count.
pub(crate) fn exhaustion() -> Option<String> {
    let mut ledger = lock(&PROCESS);
    if ledger.full_port.strong_count() > 0 {
        ledger.count_if_due();
    }
    ledger.exhaustion()
}

impl Ledger {
    const fn new(limit: u64) -> Ledger {
        Ledger { limit, connections: 0, others: 0, dialed: 0, next_count: None, full_port: Weak::new() }
    }

    /// For files and peers that are not open yet.
    fn reserve(&self) -> u64 {
        (self.limit / 8).clamp(32, 1024)
    }

    fn free(&self) -> u64 {
        self.limit.saturating_sub(self.reserve() + self.others + self.connections)
    }

    fn count_if_due(&mut self) {
        let now = Instant::now();
        if self.next_count.is_some_and(|due| now < due) {
            return;
        }
        if let Ok(files) = os::open_files() {
            self.limit = files.limit.unwrap_or(u64::MAX);
            (self.others, self.dialed) = (files.count.saturating_sub(self.connections), 0);
        }
        self.next_count = Some(now + COUNT_EVERY.max(now.elapsed() * COUNT_PARTS));
    }

    fn check_files(&self, count: u64) -> Result<(), String> {
        let left = self.free().saturating_add(self.reserve() / 2);
        if count > left {
            return Err(format!(
                "that needs {count} open files, and the limit of {} leaves {left}; raise LimitNOFILE or `ulimit -n` on every member",
                self.limit
            ));
        }
        Ok(())
    }

    fn exhaustion(&mut self) -> Option<String> {
        let port = self.full_port.upgrade()?;
        let connections = lock(&port.held).total;
        if connections < self.free().saturating_mul(RELIEVED_FACTOR) {
            self.full_port = Weak::new();
            return None;
        }
        Some(format!(
            "too many connections for {} file descriptors: {} has {connections}",
            self.limit, port.name
        ))
    }

    fn admit(&mut self, port: &Arc<Port>, client: IpAddr) -> Result<(), String> {
        let (mut held, free) = (lock(&port.held), self.free());
        let own = held.by_address.get(&client).copied().unwrap_or(0);
        let is_full = held.total >= free.saturating_mul(PORT_FACTOR);
        let has_share = is_full || own >= free.saturating_mul(ADDRESS_FACTOR);
        if has_share && held.total >= PORT_CONNECTIONS_MIN {
            if is_full {
                self.full_port = Arc::downgrade(port);
            }
            return Err(format!(
                "too many connections for {} file descriptors: {} has {}, and {own} of them are from {client}",
                self.limit, port.name, held.total
            ));
        }
        held.by_address.insert(client, own + 1);
        held.total += 1;
        self.connections += 1;
        Ok(())
    }

    fn release(&mut self, port: &Port, client: IpAddr) {
        let mut held = lock(&port.held);
        if let Some(own @ 2..) = held.by_address.remove(&client) {
            held.by_address.insert(client, own - 1);
        }
        held.total -= 1;
        self.connections -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_leaves_room_on_its_port_and_a_port_leaves_room_for_the_others() {
        let (mut ledger, redis, etcd) =
            (Ledger { others: 96, ..Ledger::new(1024) }, Port::new("redis"), Port::new("etcd"));
        assert_eq!(fill(&mut ledger, &redis, 1), 600);
        assert_eq!(fill(&mut ledger, &redis, 2), 100);
        assert_eq!(fill(&mut ledger, &redis, 3), 0);
        assert_eq!(fill(&mut ledger, &etcd, 1), 75);

        (0..600).for_each(|_| ledger.release(&redis, address(1)));
        assert_eq!(lock(&redis.held).by_address.len(), 1);
        assert!(fill(&mut ledger, &redis, 3) > 500 * 3 / 4);
    }

    #[test]
    fn every_port_takes_a_few_clients_and_all_together_leave_half_the_reserve() {
        let mut ledger = Ledger { others: 400, ..Ledger::new(1024) };
        for port in (0..16).map(Port::new) {
            assert!(
                (0..=255).map(|client| fill(&mut ledger, &port, client)).sum::<u64>() >= PORT_CONNECTIONS_MIN
            );
        }
        assert!(ledger.others + ledger.connections <= 1024 - 64);
    }

    #[test]
    fn only_a_port_that_refuses_every_address_is_exhausted_and_stays_so_until_it_has_room_for_many() {
        let (mut ledger, port) = (Ledger { others: 96, ..Ledger::new(1024) }, Port::new("redis"));
        fill(&mut ledger, &port, 1);
        assert_eq!(ledger.exhaustion(), None);
        fill(&mut ledger, &port, 2);
        assert!(ledger.exhaustion().unwrap().ends_with("redis has 700"));
        (0..10).for_each(|_| ledger.release(&port, address(2)));
        assert!(ledger.exhaustion().is_some());
        (0..90).for_each(|_| ledger.release(&port, address(2)));
        assert_eq!(ledger.exhaustion(), None);
    }

    #[test]
    fn files_that_would_pass_the_limit_are_refused_by_its_name() {
        let ledger = Ledger { others: 96, ..Ledger::new(1024) };
        assert_eq!(ledger.check_files(864), Ok(()));
        assert!(ledger.check_files(4000).unwrap_err().contains("the limit of 1024 leaves 864"));
    }

    fn fill(ledger: &mut Ledger, port: &Arc<Port>, client: u8) -> u64 {
        std::iter::from_fn(|| ledger.admit(port, address(client)).ok()).count() as u64
    }

    fn address(last: u8) -> IpAddr {
        [127, 0, 0, last].into()
    }
}
