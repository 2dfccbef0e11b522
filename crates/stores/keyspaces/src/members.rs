//! Changes of the cluster's voters while it has a catalog.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use consensus::Standing;
use futures_util::future::BoxFuture;
use keyspace_catalog::{Catalog, Group, Keyspace, VOTERS_MAX, VoterChangeError};
use node::Version;
use rpc::{Codec, Method, Registration};
use types::NodeId;

use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;

/// Between two looks at an unfinished change.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An eventual keyspace that the member is still copying from members that are up.
const COPYING: Method<(), Option<String>> = Method::new("rings.copying", Codec::EMPTY, Codec::WIRE);

pub(crate) const PING: Method<(), ()> = Method::new("keyspaces.ping", Codec::EMPTY, Codec::EMPTY);

impl Keyspaces {
    /// Holds up the removal of other members while `copying` names an eventual keyspace of the current catalog.
    pub fn hold_removals_while(
        &self,
        copying: impl Fn(&Catalog) -> Option<String> + Clone + Send + Sync + 'static,
    ) -> Registration {
        let keyspaces = self.clone();
        self.rpc().serve(&COPYING, move |()| {
            let (keyspaces, copying) = (keyspaces.clone(), copying.clone());
            async move {
                let catalog = keyspaces.current_catalog().await?;
                Ok(copying(&catalog))
            }
        })
    }

    /// Whether changes of members have to go through [`remove_member`](Keyspaces::remove_member) and
    /// [`check_new_voter`](Keyspaces::check_new_voter). Ask after a read barrier.
    pub fn has_catalog(&self) -> bool {
        self.is_catalog_stored().unwrap_or(true)
    }

    /// Whether group 0 needs no more voters. A new member then joins it as a learner, and is [admitted](Keyspaces::admit).
    pub fn has_enough_voters(&self) -> bool {
        let members = self.0.default.members();
        let voters =
            members.iter().filter(|member| matches!(member.standing, Standing::Voter | Standing::Joining));
        voters.count() >= VOTERS_MAX
    }

    /// Makes a learner of group 0 a full member: it serves clients, holds replicas, and votes when a voter is needed.
    ///
    /// # Errors
    /// Group 0 is not available.
    pub fn admit(&self, member: NodeId) -> BoxFuture<'_, Result<(), KeyspaceError>> {
        Box::pin(async move {
            let admitted = self.update_catalog(|catalog, _| {
                Ok::<_, KeyspaceError>(catalog.clone().with_full_member(member))
            });
            admitted.await.map(drop)
        })
    }

    /// Checks that a voter may be added or a learner promoted. Gives an earlier change a moment to reach every group.
    ///
    /// # Errors
    /// An earlier change has not reached every group.
    pub fn check_new_voter(&self) -> BoxFuture<'_, Result<(), KeyspaceError>> {
        Box::pin(async move {
            let deadline = self.settle_deadline();
            loop {
                match self.observe(&is_on_every_member).await?.1.check_new_voter() {
                    Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
                    checked => return Ok(checked?),
                }
            }
        })
    }

    /// Moves the replicas off a member, and removes it from every group, and from group 0 last.
    ///
    /// # Errors
    /// [`KeyspaceError`]. After `Unfinished` the removal goes on in the background.
    pub fn remove_member(&self, member: NodeId) -> BoxFuture<'_, Result<(), KeyspaceError>> {
        Box::pin(async move {
            self.begin_removal(member).await?;
            let deadline = Instant::now() + 2 * self.timeout();
            while Instant::now() < deadline {
                match self.current_members().await {
                    Ok(members) if members.iter().all(|known| known.id != member) => return Ok(()),
                    // A member that learns of its removal stops, possibly before it has applied it.
                    Err(_) if member == self.0.default.id() => return Ok(()),
                    _ => tokio::time::sleep(POLL_INTERVAL).await,
                }
            }
            Err(KeyspaceError::Unfinished(format!(
                "member {:x} is still being removed from the keyspaces",
                member.0
            )))
        })
    }

    async fn begin_removal(&self, member: NodeId) -> Result<(), KeyspaceError> {
        let deadline = self.settle_deadline();
        loop {
            let mut asked = self.current_members().await?;
            // Asking a member that is gone takes seconds, and matters only if its data has to move.
            if !self.stored_catalog()?.1.holds_data(member) {
                asked.retain(|other| other.id != member);
            }
            let answers = self.ask_versions(&asked, Version::UNBOUND).await;
            let is_reachable =
                |id| asked.iter().zip(&answers).any(|(other, answer)| other.id == id && answer.is_ok());
            let (generation, observation) = self.observe(&is_on_every_member).await?;
            let mut begun = observation.begin_removal(member, is_reachable);
            if begun.is_ok() && observation.catalog.leaving().is_none() {
                begun =
                    self.check_rings_are_filled(&observation.catalog, member, is_reachable).await.and(begun);
            }
            match begun {
                Ok(next) if self.replace_catalog(generation, &next).await? => return Ok(()),
                Ok(_) => {}
                Err(error) if may_pass(&error) && Instant::now() < deadline => {
                    tokio::time::sleep(POLL_INTERVAL).await
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(crate) async fn check_rings_are_filled(
        &self,
        catalog: &Catalog,
        leaving: NodeId,
        is_reachable: impl Fn(NodeId) -> bool,
    ) -> Result<(), VoterChangeError> {
        // All rings have the same hosts among the members that are not dead, and each answers for all of them.
        let first = catalog.keyspaces().iter().find_map(|it| Some((&it.name, it.ring.as_ref()?)));
        let Some((name, ring)) = first else { return Ok(()) };
        if !catalog.holds_data(leaving) {
            return Ok(());
        }
        for &member in &ring.hosts {
            if member == leaving || !is_reachable(member) {
                continue;
            }
            let answer = match member == self.0.default.id() {
                true => self.rpc().call_local(&COPYING, &()).await,
                false => self.rpc().call(member, &COPYING, &(), self.timeout()).await,
            };
            let copying = answer.map_err(|error| {
                tracing::debug!(%member, "cannot ask whether a member still copies a keyspace: {error}");
                VoterChangeError::Unavailable(name.clone())
            })?;
            if let Some(keyspace) = copying {
                return Err(VoterChangeError::Joining { keyspace, member });
            }
        }
        Ok(())
    }

    /// Those of `members` that answer now, and whose disks are in order. Status messages show a death only after some seconds, which
    /// is too late for a step that makes a quorum depend on them.
    pub(crate) async fn dependable(&self, members: impl IntoIterator<Item = NodeId>) -> BTreeSet<NodeId> {
        let ask = |member: NodeId| async move {
            let answers = member == self.0.default.id()
                || self.rpc().call(member, &PING, &(), self.0.config.election_timeout).await.is_ok();
            (answers && !self.is_disk_too_slow(member)).then_some(member)
        };
        let asked: Vec<_> = members.into_iter().map(ask).collect();
        futures_util::future::join_all(asked).await.into_iter().flatten().collect()
    }

    fn settle_deadline(&self) -> Instant {
        Instant::now() + self.scaled(2 * self.0.config.election_timeout)
    }
}

/// Only these groups follow the cluster's voters.
fn is_on_every_member(keyspace: &Keyspace, _: &Group) -> bool {
    !keyspace.is_placed()
}

/// Whether the refusal is about an earlier change, which may be finished soon.
fn may_pass(error: &VoterChangeError) -> bool {
    matches!(
        error,
        VoterChangeError::Joining { .. }
            | VoterChangeError::Removing(_)
            | VoterChangeError::Behind { .. }
            | VoterChangeError::Unavailable(_)
    )
}
