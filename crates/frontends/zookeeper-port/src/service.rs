//! What the connections to one keyspace share, and its background work.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use keyspaces::Keyspaces;
use service_kit::Host;
use serving::admission::Intake;
use serving::{Freshness, Interruption};
use sim_hooks::reached;
use tokio::sync::Notify;
use zookeeper_machine::RENEWAL_INTERVAL;
use zookeeper_store::Store;

use crate::admission::Admission;
use crate::metrics::Counters;

const SUPERVISION_INTERVAL: Duration = Duration::from_millis(200);
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) host: Host,
    pub(crate) store: Store,
    /// The cluster's users and roles.
    pub(crate) users: etcd_machine::Reader,
    pub(crate) counters: Counters,
    pub(crate) admission: Admission,
    pub(crate) intake: Intake,
    /// A connection waits for the next renewal.
    pub(crate) renewal_wanted: Notify,
    /// This member's number in `/zookeeper/config`.
    pub(crate) server_number: AtomicU32,
    is_closed: AtomicBool,
    is_stalled: AtomicBool,
    /// How often the open connections have been told to answer what they have read, and to close.
    drains: AtomicU64,
}

impl Service {
    pub(crate) fn new(name: &str, host: Host, keyspaces: &Keyspaces, store: Store) -> Service {
        Service {
            name: name.to_owned(),
            host,
            store,
            users: keyspaces.default_store().reader(),
            counters: Counters::new(name),
            admission: Admission::default(),
            intake: Intake::default(),
            renewal_wanted: Notify::new(),
            server_number: AtomicU32::new(0),
            is_stalled: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            drains: AtomicU64::new(0),
        }
    }

    /// Whether new connections are accepted. Without a leader, or far behind it, their clients should try another member.
    pub(crate) fn is_serving(&self) -> bool {
        !self.is_closed() && self.store.node().leader().is_some() && self.store.node().outage().is_none()
    }

    /// Whether the replica has no leader, and has not yet been without one for long enough to count as cut off.
    pub(crate) fn is_electing(&self) -> bool {
        !self.is_closed() && self.store.node().leader().is_none() && self.store.node().outage().is_none()
    }

    /// Waits until the replica has a leader or is cut off.
    pub(crate) async fn election_ended(&self) {
        while self.is_electing() {
            tokio::time::sleep(ELECTION_POLL_INTERVAL).await;
        }
    }

    /// Whether the replica is far behind its leader. It then passes renewals on, and serves nothing else.
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// A connection must read no more once this differs from what it was at its start.
    pub(crate) fn drains(&self) -> u64 {
        self.drains.load(Ordering::SeqCst)
    }

    /// Ends all connections. Their sessions go on.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        self.store.replica().drop_connections();
    }

    /// Runs the background work. It never returns.
    pub(crate) async fn run(&self) {
        // A renewal waits for seconds if the leader does not answer, which is when the connections most need supervising.
        tokio::join!(self.renew_sessions(), self.supervise_connections(), self.drain_connections());
    }

    /// Sends the clients to other members when this one stops or is replaced. Their sessions go on.
    async fn drain_connections(&self) {
        loop {
            // Being cut off is left to `supervise_connections`, which treats a stalled replica more gently.
            let interruption = self.host.shutdown().lifecycle().interrupted(Freshness::StaleAllowed).await;
            self.drains.fetch_add(1, Ordering::SeqCst);
            self.store.replica().wake_connections();
            if interruption == Interruption::Stopping {
                return;
            }
        }
    }

    async fn renew_sessions(&self) {
        loop {
            tokio::time::timeout(RENEWAL_INTERVAL, self.renewal_wanted.notified()).await.ok();
            if let Err(error) = self.store.renew_sessions().await {
                tracing::warn!(
                    keyspace = self.name,
                    "closed all ZooKeeper connections: cannot renew their sessions: {error}"
                );
            }
        }
    }

    /// Closes connections while the replica is cut off or stalled, and wakes idle ones when users or roles have changed.
    async fn supervise_connections(&self) {
        let look = || (self.users.auth_status(), self.host.users().accounts().is_cut_off());
        let mut seen = look();
        loop {
            tokio::time::sleep(SUPERVISION_INTERVAL).await;
            let is_out = self.store.node().outage().is_some();
            // It stays stalled through an election. If no leader follows, the next renewal fails and closes the connections.
            let is_stalled = is_out && (self.store.node().leader().is_some() || self.is_stalled());
            self.is_stalled.store(is_stalled, Ordering::Relaxed);
            if is_stalled {
                reached!("a stalled replica closes the connections that wait for events");
                self.store.replica().drop_waiting_connections();
            } else if is_out {
                self.store.replica().drop_connections();
            }
            let latest = look();
            if std::mem::replace(&mut seen, latest) != latest {
                self.store.replica().wake_connections();
            }
        }
    }
}
