//! Keeps a link attached to a replica: this member's if it has one that stays, and otherwise any host's.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use keyspaces::{GroupId, Keyspaces};
use redis_machine::{Event, Origin};
use service_kit::Host;
use sim_hooks::{planted, reached};
use tokio::time::{sleep, timeout};
use types::NodeId;

use super::route::{Replica, Route};
use crate::binding::Listener;
use crate::layout::Replicas;
use crate::remote::{DRAIN_MAX, Remote};
use crate::shard::Shard;

/// Between two attempts to find a replica.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Between two looks at the requests that are still in flight.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Between two checks that a host knows a leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a host of the shard waits for its own replica before it uses another's. Changing over disconnects subscribers.
const LOCAL_START_WAIT: Duration = Duration::from_secs(10);

/// A host that has known no leader for this long may be cut off from the others.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);

/// The front-end that gets a shard's events. A change of the replica is a gap to it.
#[derive(Clone)]
pub struct Observer {
    /// Whose clients' events it needs.
    pub origin: Origin,
    /// Gets them, and maybe others.
    pub listener: Weak<dyn Listener>,
}

#[derive(Clone)]
pub(super) struct Attacher {
    pub(super) host: Host,
    pub(super) keyspaces: Keyspaces,
    pub(super) keyspace: String,
    pub(super) shard: usize,
    pub(super) group: GroupId,
    pub(super) observer: Option<Observer>,
    pub(super) route: Arc<Route>,
}

impl Attacher {
    pub(super) async fn run(self) {
        let (started, me) = (Instant::now(), NodeId(self.host.member_id()));
        let mut last_tried = None;
        loop {
            match self.replicas() {
                Some(Replicas { local: Some(shard), .. }) => {
                    if last_tried.is_some() {
                        shard.catch_up_for_listener().await;
                    }
                    self.use_local(Arc::new(shard)).await;
                }
                Some(replicas) if replicas.hosts.contains(&me) && started.elapsed() < LOCAL_START_WAIT => {}
                Some(replicas) => {
                    last_tried = self.next_host(&replicas, last_tried);
                    if let Some(member) = last_tried {
                        self.use_remote(member).await;
                    }
                }
                None => {}
            }
            sleep(self.keyspaces.scaled(RETRY_INTERVAL)).await;
        }
    }

    fn replicas(&self) -> Option<Replicas> {
        let mut replicas = Replicas::find(&self.keyspaces, &self.keyspace, self.group)?;
        replicas.local.take_if(|_| self.is_moving_away(&replicas.hosts));
        Some(replicas)
    }

    /// Whether other hosts can take over from this member's replica before it is removed. It will not apply the requests that commit
    /// after that, so their clients would get no replies.
    fn is_moving_away(&self, hosts: &[NodeId]) -> bool {
        let me = NodeId(self.host.member_id());
        if hosts.contains(&me) || !hosts.iter().any(|host| self.host.rpc().is_connected(*host)) {
            return false;
        }
        let target = self.keyspaces.catalog().group(self.group).and_then(|(_, group)| group.moving?.to);
        target.is_none_or(|target| target.member != me)
    }

    /// The leader at first, which saves a hop, and then each connected host in turn. One with a bad disk is the last resort.
    fn next_host(&self, replicas: &Replicas, last_tried: Option<NodeId>) -> Option<NodeId> {
        let mut connected: Vec<_> =
            replicas.hosts.iter().copied().filter(|host| self.host.rpc().is_connected(*host)).collect();
        if !connected.iter().all(|host| self.keyspaces.is_avoided(*host)) {
            connected.retain(|host| !self.keyspaces.is_avoided(*host));
        }
        let position = |wanted| connected.iter().position(|host| Some(*host) == wanted);
        let next = position(last_tried).map(|last| last + 1).or_else(|| position(replicas.leader));
        connected.get(next.unwrap_or(0)).or(connected.first()).copied()
    }

    async fn use_local(&self, shard: Arc<Shard>) {
        let relay = self.observer.clone().map(Arc::new);
        relay.iter().for_each(|relay| shard.listen(Arc::<Observer>::downgrade(relay)));
        self.route.switch_to(Some(Replica::Local(shard.clone())));
        let mut changes = self.keyspaces.changes();
        while self.replicas().and_then(|replicas| replicas.local).is_some_and(|local| local.is_same(&shard)) {
            changes.next().await;
        }
        self.route.switch_to(None);
        let drained = async {
            planted!(MoveDropsServedJobs => return);
            while Arc::strong_count(&shard) > 1 {
                reached!("a member leaves its own replica while requests are in flight");
                sleep(DRAIN_CHECK_INTERVAL).await;
            }
        };
        timeout(DRAIN_MAX, drained).await.ok(); // the gap tells their clients
        drop(relay);
        self.detach();
    }

    async fn use_remote(&self, member: NodeId) {
        let origin = self.observer.as_ref().map(|observer| observer.origin);
        let Some(remote) = Remote::open(self.host.rpc(), member, &self.keyspace, self.group, origin).await
        else {
            return;
        };
        let remote = Arc::new(remote);
        self.route.switch_to(Some(Replica::Remote(remote.clone())));
        let deliver = |events: &[Event]| {
            self.observer.iter().for_each(|observer| observer.on_events(self.shard, events))
        };
        let leave = async {
            tokio::select! {
                () = self.outgrown(&remote) => {}
                () = remote.refused() => {}
            }
            remote.drain().await;
        };
        tokio::select! {
            () = remote.follow(deliver) => {}
            () = leave => {}
        }
        reached!("a member changes the host that it forwards to");
        self.detach();
        remote.close();
    }

    /// Returns when another replica should be used.
    async fn outgrown(&self, remote: &Remote) {
        let (mut changes, mut last_led) = (self.keyspaces.changes(), Instant::now());
        let is_better =
            |host: &NodeId| self.host.rpc().is_connected(*host) && !self.keyspaces.is_avoided(*host);
        let is_right = |replicas: Replicas| {
            let is_outdone = self.keyspaces.is_avoided(remote.member) && replicas.hosts.iter().any(is_better);
            replicas.local.is_none() && replicas.hosts.contains(&remote.member) && !is_outdone
        };
        while self.replicas().is_some_and(is_right) && last_led.elapsed() < LEADERLESS_MAX {
            timeout(self.keyspaces.scaled(CHECK_INTERVAL), changes.next()).await.ok();
            if remote.leadership().leader.is_some() {
                last_led = Instant::now();
            }
        }
    }

    fn detach(&self) {
        self.route.switch_to(None);
        self.observer.iter().for_each(|observer| observer.on_gap(self.shard));
    }
}

impl Listener for Observer {
    fn on_events(&self, shard: usize, events: &[Event]) {
        self.listener.upgrade().inspect(|listener| listener.on_events(shard, events));
    }

    fn on_gap(&self, shard: usize) {
        self.listener.upgrade().inspect(|listener| listener.on_gap(shard));
    }
}
