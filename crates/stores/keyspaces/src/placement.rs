//! Drains members, and shows the cluster as the planner sees it.

use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use keyspace_catalog::{Catalog, CatalogError, Member, Mode, Topology};
use node::MemberInfo;
use types::NodeId;

use crate::automation::Outlook;
use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;
use crate::observe::{catalog_members, is_voter};

/// Between two looks at the zones that members have published.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Keyspaces {
    /// Begins to move every replica, vote and leader off a member. It goes on in the background until [`Topology::is_drained`].
    ///
    /// # Errors
    /// There is no such member, one of its shards has no quorum, the others cannot take its replicas, or group 0 is not available.
    pub fn drain(&self, member: NodeId) -> BoxFuture<'_, Result<(), KeyspaceError>> {
        Box::pin(async move {
            self.check_not_byzantine()?;
            self.await_zones().await?;
            self.update_topology(|topology| {
                let Outlook { topology, live, signals } = self.outlook(topology.with_drained(member)?);
                topology.check_drain(member, &live, &signals)?;
                Ok(topology)
            })
            .await
        })
    }

    /// Lets a drained member hold replicas again.
    ///
    /// # Errors
    /// There is no such member, or group 0 is not available.
    pub fn undrain(&self, member: NodeId) -> BoxFuture<'_, Result<(), KeyspaceError>> {
        Box::pin(async move {
            self.update_topology(|topology| match topology.catalog.is_draining(member) {
                true => topology.with_undrained(member),
                false => topology.with_undrained(member).map(|_| topology),
            })
            .await
        })
    }

    /// Records that this member, a former host of the ring `name`, has passed all of its keys on.
    ///
    /// # Errors
    /// There is no such keyspace, or group 0 is not available.
    pub fn handed_over<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), KeyspaceError>> {
        Box::pin(async move {
            let me = self.0.default.id();
            self.update_catalog(|catalog, _| catalog.with_handed_over(name, me)).await.map(drop)
        })
    }

    /// The catalog and the members, with every change that was acknowledged before this call.
    ///
    /// # Errors
    /// Group 0 is not available.
    pub fn topology(&self) -> BoxFuture<'_, Result<Topology, KeyspaceError>> {
        Box::pin(async move {
            self.barrier().await?;
            self.known_topology()
        })
    }

    /// The catalog and the members as this member has applied them. It needs no quorum.
    ///
    /// # Errors
    /// A checkpoint is replacing the state of group 0.
    pub fn known_topology(&self) -> Result<Topology, KeyspaceError> {
        let (generation, catalog) = self.stored_catalog()?;
        let members = self.0.default.applied_members().map_err(unavailable)?;
        let catalog = if generation == 0 { self.first_catalog(&members) } else { catalog };
        Ok(Topology { catalog, members: catalog_members(&members) })
    }

    /// Gives the members that have started a moment to publish their zones. One that does not is given no replicas until it does.
    pub(crate) async fn await_zones(&self) -> Result<(), KeyspaceError> {
        if self.0.settings.zone.is_some() {
            self.ensure_catalog().await?;
        }
        let deadline = Instant::now() + self.timeout();
        loop {
            let members = self.current_members().await?;
            let (generation, catalog) = self.stored_catalog()?;
            let is_awaited = |member: &MemberInfo| member.is_started() && !catalog.is_registered(member.id);
            if generation == 0 || !members.iter().any(is_awaited) || Instant::now() >= deadline {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn update_topology(
        &self,
        change: impl Fn(Topology) -> Result<Topology, CatalogError> + Sync,
    ) -> Result<(), KeyspaceError> {
        let changed = |catalog: &Catalog, members: &[Member]| {
            change(Topology { catalog: catalog.clone(), members: members.to_vec() }).map(|next| next.catalog)
        };
        self.update_catalog(changed).await.map(drop)
    }

    /// What the catalog of a cluster that has none would say. A request is tried on it first, so that a refusal does not raise the
    /// version.
    pub(crate) fn first_catalog(&self, members: &[MemberInfo]) -> Catalog {
        let voters = members.iter().filter(|member| is_voter(member));
        voters.fold(Keyspaces::empty_catalog(), |catalog, voter| {
            catalog.with_full_member(voter.id).with_zone(voter.id, None)
        })
    }

    /// A cluster that had a catalog before it had automation gets that only when an operator turns it on.
    pub(crate) fn empty_catalog() -> Catalog {
        Catalog::default().with_mode(Mode::On).with_rows()
    }
}
