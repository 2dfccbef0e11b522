//! Lists what a backup holds, and keeps its moment while a client reads the files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use api_types::backup::manifest::{Entry, Manifest};
use futures_util::future::{join_all, try_join_all};
use keyspaces::{Catalog, GroupId};
use replica_reader::{Basis, Cluster, Count, Moment};
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use tokio::time::Instant;
use types::sync::lock;

/// A client verifies each file before it asks for the next.
const OFFER_IDLE_MAX: Duration = Duration::from_secs(300);
/// A backup does not wait longer for its number of keys.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

/// The backups that this member gives out.
pub(crate) struct Backups {
    pub(crate) cluster: Arc<Cluster>,
    /// The moments that clients are reading, by their ids.
    offers: Mutex<BTreeMap<u64, Offer>>,
}

struct Offer {
    moment: Arc<Moment>,
    unread: BTreeSet<String>,
    used: Instant,
}

impl Backups {
    pub(crate) fn start(cluster: Arc<Cluster>) -> Arc<Backups> {
        let backups = Arc::new(Backups { cluster, offers: Mutex::default() });
        let expiry =
            serving::supervise("expires the cuts of backups", backups.clone(), Backups::expire_moments);
        backups.cluster.host().spawn(expiry);
        backups
    }

    /// The keyspaces that a backup should hold.
    pub(crate) async fn manifest(&self) -> io::Result<Manifest> {
        let mut gaps = Vec::new();
        if !self.cluster.replicas().local(GroupId(0)).await.is_some_and(|position| position.is_current) {
            gaps.push("the list of keyspaces is from a member without a quorum".to_owned());
        }
        let history =
            self.cluster.keyspaces().last_fork().map_err(io::Error::other)?.and_then(|fork| fork.history);
        Ok(Manifest { history, ..self.list(&self.cluster.catalog()?, gaps) })
    }

    fn list(&self, catalog: &Catalog, mut gaps: Vec<String>) -> Manifest {
        let keyspaces = self.cluster.keyspaces();
        if keyspaces.is_restoring() {
            gaps.push("a restore into the cluster has not finished".to_owned());
        }
        Manifest {
            disks: self.cluster.disks(),
            cluster_id: Some(format!("{:x}", keyspaces.default_store().cluster_id())),
            is_encrypted: Some(keyspaces.config().encryption.is_some()),
            cluster_version: Some(keyspaces.default_store().version().0),
            ..destination::manifest_of(catalog, keyspaces.default_store().protocol().to_string(), gaps)
        }
    }

    /// Lists the keyspaces of one moment, with their numbers of keys.
    pub(crate) async fn begin_backup(&self) -> io::Result<(Manifest, Basis)> {
        let (mut manifest, mut catalog, basis) =
            (self.manifest().await?, self.cluster.catalog()?, self.cluster.basis().await);
        if let Basis::Moment(moment) = &basis {
            if let Some(cause) = &moment.unreadable_record {
                return Err(io::Error::other(format!(
                    "cannot tell which transactions have committed: {cause}"
                )));
            }
            catalog = moment.cut.catalog.clone();
            manifest = Manifest {
                moment_ms: Some(moment.cut.time_ms),
                history: manifest.history,
                ..self.list(&catalog, Vec::new())
            };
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

    /// Adds the present number of keys to each keyspace whose shards can all be counted.
    pub(crate) async fn add_counts(&self, manifest: &mut Manifest) -> io::Result<()> {
        let catalog = &self.cluster.catalog()?;
        let count = |entry: &Entry| {
            let groups = groups_of(&entry.name, catalog).into_iter();
            try_join_all(Vec::from_iter(
                groups.map(|group| self.cluster.count_current(catalog, group, COUNT_TIMEOUT)),
            ))
        };
        let counts: Vec<_> = manifest.keyspaces.iter().map(count).collect();
        let counts = join_all(counts).await;
        for (entry, counts) in manifest.keyspaces.iter_mut().zip(counts) {
            match counts {
                Ok(counts) => entry.keys = counts.iter().map(|count| count.keys).reduce(u64::saturating_add),
                Err(error) => tracing::debug!(keyspace = entry.name, "cannot count keys: {error}"),
            }
        }
        Ok(())
    }

    /// `None` unless every shard is counted.
    async fn count_keyspace(&self, name: &str, catalog: &Catalog, basis: &Basis) -> Option<Vec<Count>> {
        let mut counts = Vec::new();
        for group in groups_of(name, catalog) {
            let (member, cut) = match basis {
                Basis::Moment(moment) => (moment.cut.leader_of(group)?, Some(moment.id)),
                Basis::Latest | Basis::Lost => (self.cluster.me(), None),
            };
            let count = self.cluster.count(member, group, cut, COUNT_TIMEOUT).await;
            counts
                .push(count.inspect_err(|error| tracing::debug!(%group, "cannot count keys: {error}")).ok()?);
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

    async fn expire_moments(self: Arc<Self>) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            self.offers().retain(|_, offer| {
                if Arc::strong_count(&offer.moment) > 1 {
                    offer.used = Instant::now();
                }
                offer.used.elapsed() < OFFER_IDLE_MAX
            });
        }
    }

    fn offers(&self) -> MutexGuard<'_, BTreeMap<u64, Offer>> {
        lock(&self.offers)
    }
}

/// The catalog does not list `default`.
fn groups_of(name: &str, catalog: &Catalog) -> Vec<GroupId> {
    catalog
        .keyspace(name)
        .map_or(vec![GroupId(0)], |keyspace| keyspace.groups.iter().map(|group| group.id).collect())
}

impl Collector for Backups {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        if self.cluster.keyspaces().is_restoring() {
            report.add(Condition::critical(
                "restore_unfinished",
                "a restore has not finished, so keyspaces may hold only a part of their data",
                "if it has stopped, run the same `althing snapshot restore` again",
            ));
        }
    }
}
