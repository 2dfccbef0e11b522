//! One moment of the cluster that a backup reads: a cut whose states the leaders keep for as long as it lives.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api_types::backup::manifest::Manifest;
use bytes::Bytes;
use futures_util::future::join_all;
use keyspaces::{Catalog, GroupId, SYSTEM};
use tokio::sync::oneshot;
use tokio::time::Instant;
use types::NodeId;

use crate::captures::{Count, LEASE};
use crate::cut::Cut;
use crate::live::Cluster;

/// A client verifies each file before it asks for the next.
const OFFER_IDLE_MAX: Duration = Duration::from_secs(300);
/// A backup does not wait longer for its number of keys.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Moment {
    pub(crate) id: u64,
    pub(crate) cut: Cut,
    /// The prepared transactions that were decided to commit; `None` if that is not known.
    pub(crate) committed: Option<Vec<Bytes>>,
    _keeps_captures: oneshot::Sender<()>,
}

/// What the keyspaces of a backup are read from.
#[derive(Clone)]
pub(crate) enum Basis {
    /// The cluster takes no cuts, or the file needs none.
    Latest,
    Moment(Arc<Moment>),
    /// A cut was needed, and there is none.
    Lost,
}

/// The moments that clients are reading, by their ids.
#[derive(Default)]
pub(crate) struct Offers(Mutex<BTreeMap<u64, Offer>>);

struct Offer {
    moment: Arc<Moment>,
    unread: BTreeSet<String>,
    used: Instant,
}

impl Moment {
    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.cut.points.iter().find(|point| point.group == group).map(|point| point.leader)
    }
}

impl Cluster {
    /// Takes a cut if the cluster can. It waits for elections only where a majority of replicas is within reach.
    pub(crate) async fn basis(self: &Arc<Self>) -> Basis {
        if !self.can_cut() {
            return Basis::Latest;
        }
        let has_majority = |hosts: Vec<NodeId>| {
            2 * hosts.iter().filter(|host| self.replicas.is_reachable(**host)).count() > hosts.len()
        };
        let keyspaces = &self.replicas.keyspaces;
        let can_elect = has_majority(keyspaces.default_store().voters().0)
            && keyspaces.catalog().groups().all(|(_, group)| has_majority(group.hosts()));
        let (id, patience) = (
            encryption::random_id() as u64,
            if can_elect { self.replicas.quorum_timeout() } else { Duration::ZERO },
        );
        let Some(cut) = self.cut(patience, Some(id)).await else { return Basis::Lost };
        let (alive, mut ended) = oneshot::channel();
        let (cluster, leaders) =
            (self.clone(), cut.points.iter().map(|point| point.leader).collect::<BTreeSet<_>>());
        self.replicas.host.spawn(async move {
            let mut is_needed = true;
            while is_needed {
                is_needed = tokio::time::timeout(LEASE / 4, &mut ended).await.is_err();
                join_all(
                    leaders.iter().map(|member| cluster.keep(*member, id, is_needed)).collect::<Vec<_>>(),
                )
                .await;
            }
        });
        let mut moment = Moment { id, cut, committed: Some(Vec::new()), _keeps_captures: alive };
        if let Some(group) =
            moment.cut.catalog.keyspace(SYSTEM).and_then(|system| system.groups.first()).map(|group| group.id)
        {
            moment.committed = match moment.leader_of(group) {
                Some(leader) => self.decisions(leader, group, id).await,
                None => None,
            };
        }
        Basis::Moment(Arc::new(moment))
    }

    /// Lists the keyspaces of one moment, with their numbers of keys.
    pub(crate) async fn begin_backup(self: &Arc<Self>) -> io::Result<(Manifest, Basis)> {
        let (mut manifest, mut catalog, basis) =
            (self.manifest().await?, self.catalog()?, self.basis().await);
        if let Basis::Moment(moment) = &basis {
            catalog = moment.cut.catalog.clone();
            manifest = Manifest { moment_ms: Some(moment.cut.time_ms), ..self.list(&catalog, Vec::new()) };
        }
        let counts: Vec<_> = manifest
            .keyspaces
            .iter()
            .map(|entry| self.count_keyspace(&entry.name, &catalog, &basis))
            .collect();
        let counts = join_all(counts).await;
        for (entry, counts) in manifest.keyspaces.iter_mut().zip(counts) {
            let counts = counts.unwrap_or_default();
            entry.keys = counts.iter().map(|count| count.keys).reduce(u64::saturating_add);
            // Outside a cut the replica may be behind.
            entry.revision = manifest.moment_ms.and(counts.iter().filter_map(|count| count.revision).max());
        }
        Ok((manifest, basis))
    }

    /// `None` unless every shard is counted.
    async fn count_keyspace(&self, name: &str, catalog: &Catalog, basis: &Basis) -> Option<Vec<Count>> {
        let groups = catalog
            .keyspace(name)
            .map_or(vec![GroupId(0)], |keyspace| keyspace.groups.iter().map(|group| group.id).collect());
        let mut counts = Vec::new();
        for group in groups {
            let (member, cut) = match basis {
                Basis::Moment(moment) => (moment.leader_of(group)?, Some(moment.id)),
                Basis::Latest | Basis::Lost => (self.replicas.me(), None),
            };
            counts.push(self.count(member, group, cut, COUNT_TIMEOUT).await?);
        }
        Some(counts)
    }

    /// Keeps a moment until a client has asked for each keyspace of `manifest`. Returns the name that it must ask with.
    pub(crate) fn offer(&self, basis: Basis, manifest: &Manifest) -> Option<String> {
        match basis {
            Basis::Latest => None,
            Basis::Lost => Some("none".to_owned()),
            Basis::Moment(moment) => {
                let (id, unread) =
                    (moment.id, manifest.keyspaces.iter().map(|entry| entry.name.clone()).collect());
                self.offers().insert(id, Offer { moment, unread, used: Instant::now() });
                Some(format!("{id:x}"))
            }
        }
    }

    /// The moment that was offered as `name`, for reading `keyspace`.
    pub(crate) fn offered(&self, name: &str, keyspace: &str) -> Basis {
        let (mut offers, id) = (self.offers(), u64::from_str_radix(name, 16).unwrap_or_default());
        let Some(offer) = offers.get_mut(&id) else { return Basis::Lost };
        let moment = offer.moment.clone();
        offer.used = Instant::now();
        offer.unread.remove(keyspace);
        offers.retain(|_, offer| !offer.unread.is_empty());
        Basis::Moment(moment)
    }

    pub(crate) async fn expire_moments(self: Arc<Self>) {
        loop {
            tokio::time::sleep(LEASE / 4).await;
            self.expire_captures();
            self.offers().retain(|_, offer| {
                if Arc::strong_count(&offer.moment) > 1 {
                    offer.used = Instant::now();
                }
                offer.used.elapsed() < OFFER_IDLE_MAX
            });
        }
    }

    fn offers(&self) -> MutexGuard<'_, BTreeMap<u64, Offer>> {
        self.offers.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
