//! Reaches this cluster's groups on whichever members host them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use keyspaces::{Catalog, GroupId};
use recovery_core::mirror::{Role, Shard};
use replica_reader::MirroredDigest;
use rpc::{Codec, Declined, Method};
use state_machine::mirror::{Action, Mirroring, Mode, StepNumber};
use tokio::time::Instant;
use types::{NodeId, Slot, Wire, assert_invariant};

use crate::error::Error;
use crate::parts::{check_all_ready, default_shard, group_of, rings_of, shards_of};
use crate::step::{Step, StepAnswer, StepError};
use crate::{Mirror, Result};

const STEP: Method<Step, StepAnswer> = Method::new("mirror.step", Codec::WIRE, Codec::WIRE);
const HANDBACK: Method<GroupId, Option<Handback>> = Method::new("mirror.handback", Codec::WIRE, Codec::WIRE);
/// The answer says whether the member is read-only. It comes once the member's admitted writes have ended.
const SETTLE: Method<bool, bool> = Method::new("mirror.settle", Codec::WIRE, Codec::WIRE);

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);

/// Where a group stood when it was opened.
pub(crate) struct Handback {
    pub(crate) slot: Slot,
    /// An [`Action::Attach`].
    pub(crate) action: Bytes,
}

types::wire_fields! { Handback { slot, action } }

impl Mirror {
    pub(crate) fn serve_groups(self: &Arc<Self>) {
        let mirror = self.clone();
        self.cluster.serve(&STEP, move |_, step| mirror.clone().answer_step(step));
        let mirror = self.clone();
        self.cluster.serve(&SETTLE, move |_, _| mirror.clone().settle_here());
        self.cluster.serve(&HANDBACK, |cluster, group| async move {
            let absent = Declined::new("it has no running replica");
            let node = cluster.keyspaces().group(group).ok_or(absent)?.node.clone();
            node.read_barrier(BARRIER_TIMEOUT).await?;
            let mirroring = node.mirroring().borrow().clone();
            let opened = mirroring
                .filter(|it| matches!(it.mode, Mode::Writable | Mode::Frozen))
                .and_then(|it| it.source.clone());
            Ok(opened.map(|header| Handback {
                slot: header.applied,
                action: Action::Attach(Box::new(header)).to_bytes(),
            }))
        });
    }

    /// The members to ask for `group`. This one comes first, and is the only one for group 0, of which every member has a replica.
    pub(crate) fn hosts(&self, catalog: &Catalog, group: GroupId) -> Vec<NodeId> {
        match group {
            GroupId(0) => vec![self.cluster.me()],
            _ => self.cluster.hosts(catalog, group),
        }
    }

    /// Returns once the shard has taken this step, or a later one. It waits a while for a new group to start.
    pub(crate) async fn step(
        &self,
        role: &Role,
        shard: &Shard,
        number: StepNumber,
        action: Action,
    ) -> Result<()> {
        let deadline = Instant::now() + self.timeout();
        loop {
            let catalog = self.catalog()?;
            // After the catalog: a keyspace that was created under a later role must get no step of this one.
            if self.role().generation != role.generation {
                return Err(Error::RoleChanged);
            }
            let outcome = match group_of(shard, &catalog) {
                Some(group) => self.offer(&catalog, &Step { group, number, action: action.clone() }).await,
                None => Err(StepError::Failed("its group is not ready".to_owned())),
            };
            match outcome {
                Err(StepError::Failed(_)) if Instant::now() < deadline => {
                    tokio::time::sleep(POLL_INTERVAL).await
                }
                _ => return outcome.map_err(|cause| Error::Step { shard: shard.clone(), cause }),
            }
        }
    }

    /// Asks the group's hosts in turn, until one does not fail.
    async fn offer(&self, catalog: &Catalog, step: &Step) -> Result<(), StepError> {
        let mut causes = Vec::new();
        for host in self.hosts(catalog, step.group) {
            // A call to this member would copy the step's data once more.
            let outcome = match host == self.cluster.me() {
                true => self.step_here(step.clone()).await,
                false => match self.cluster.call(host, &STEP, step, self.step_timeout(&step.action)).await {
                    Ok(StepAnswer(outcome)) => outcome,
                    Err(error) => Err(StepError::Failed(error.to_string())),
                },
            };
            match outcome {
                Err(StepError::Failed(cause)) => causes.push(cause),
                _ => return outcome,
            }
        }
        Err(StepError::Failed(causes.join("; ")))
    }

    async fn answer_step(self: Arc<Self>, step: Step) -> Result<StepAnswer, Declined> {
        Ok(StepAnswer(self.step_here(step).await))
    }

    /// Has group 0 take the step that belongs to this generation of the role.
    pub(crate) async fn step_default(&self, role: &Role, action: Action) -> Result<()> {
        self.step(role, &default_shard(), first_step(role.generation), action).await
    }

    /// Has all other groups take theirs. One that fails does not keep the others waiting.
    pub(crate) async fn step_others(&self, role: &Role, action: impl Fn(&Shard) -> Action) -> Result<()> {
        let parts = shards_of(&self.catalog()?);
        let steps: Vec<_> = parts[1..]
            .iter()
            .map(|part| self.step(role, &part.shard, first_step(role.generation), action(&part.shard)))
            .collect();
        join_all(steps).await.into_iter().collect()
    }

    /// Stops the writes of a cluster that has become a mirror. The step is numbered before all that the relay log will bring.
    pub(crate) async fn freeze_for_source(&self, role: &Role) -> Result<()> {
        self.freeze_default(role, role.relay).await
    }

    /// Has group 0 freeze, with the first step of `generation`.
    pub(crate) async fn freeze_default(&self, role: &Role, generation: u64) -> Result<()> {
        self.step(role, &default_shard(), first_step(generation), Action::Freeze).await?;
        let stored = self.keyspaces().default_store().mirroring().borrow().clone().unwrap_or_default();
        check_frozen(role, &stored);
        Ok(())
    }

    /// Group 0 comes first: once it is frozen, no member that has applied that admits a write to any keyspace.
    pub(crate) async fn freeze_groups(&self, role: &Role) -> Result<()> {
        self.freeze_default(role, role.generation).await?;
        self.step_others(role, |_| Action::Freeze).await
    }

    /// After this, no write is acknowledged anywhere that a later cut or page lacks.
    pub(crate) async fn freeze_everything(&self, role: &Role) -> Result<()> {
        self.freeze_default(role, role.generation).await?;
        // Storing the catalog again keeps out a new keyspace that was admitted before the freeze.
        let catalog = self.keyspaces().update_catalog_for_mirror(&|catalog, _| Ok(catalog.clone())).await?;
        check_all_ready(&catalog)?;
        self.step_others(role, |_| Action::Freeze).await?;
        if rings_of(&catalog).is_empty() {
            return Ok(());
        }
        // A leaderless keyspace takes writes on any member that has not heard of the freeze.
        let members = self.cluster.host().members();
        let calls: Vec<_> = members
            .iter()
            .map(|member| self.cluster.call(member.id, &SETTLE, &true, self.timeout()))
            .collect();
        match members.iter().zip(join_all(calls).await).find(|(_, answer)| !matches!(answer, Ok(true))) {
            Some((member, answer)) => {
                Err(Error::Unsettled { member: member.name.clone(), source: answer.err() })
            }
            None => Ok(()),
        }
    }

    async fn settle_here(self: Arc<Self>) -> Result<bool, Declined> {
        self.current_role().await?;
        let is_read_only = self.keyspaces().is_read_only();
        let pagings: Vec<_> = self.keyspaces().models().iter().filter_map(|model| model.paging()).collect();
        for paging in pagings {
            paging.finish_writes().await;
        }
        Ok(is_read_only)
    }

    /// `None` if the group did not follow a source before it was opened.
    pub(crate) async fn handback(&self, group: GroupId) -> Result<Option<Handback>> {
        let hosts = self.hosts(&self.catalog()?, group);
        let (_, handback) = self.cluster.call_any(group, &hosts, &HANDBACK, &group, self.timeout()).await?;
        Ok(handback)
    }

    /// Has a replica begin the digest of its data at `slot` or later.
    pub(crate) async fn begin_digest(&self, group: GroupId, slot: Slot) -> Result<MirroredDigest> {
        let hosts = self.hosts(&self.catalog()?, group);
        Ok(self.cluster.begin_mirrored_digest(&hosts, group, slot).await?)
    }

    /// `None` if it is not ready after a short wait.
    pub(crate) async fn poll_digest(&self, digest: MirroredDigest) -> Result<Option<u128>> {
        self.cluster.poll_mirrored_digest(digest).await.map_err(Error::DigestLost)
    }
}

fn first_step(generation: u64) -> StepNumber {
    StepNumber { generation, sequence: 0 }
}

/// Only a later role may let group 0 take writes again.
fn check_frozen(role: &Role, stored: &Mirroring) {
    let holds = stored.mode != Mode::Writable || stored.role.generation > role.generation;
    assert_invariant!(
        holds,
        OneWriter,
        "group 0 is writable after {:?}, while the role is {}",
        stored.step,
        role.phase
    );
}

#[cfg(test)]
mod tests {
    use state_machine::mirror::StoredRole;

    use super::*;

    #[test]
    fn a_frozen_group_and_one_that_a_later_role_has_thawed_keep_the_invariant() {
        check(Mode::Frozen, 5);
        check(Mode::Following, 5);
        check(Mode::Writable, 6);
    }

    #[test]
    #[should_panic(expected = "OneWriter")]
    fn a_freeze_without_effect_breaks_the_invariant() {
        check(Mode::Writable, 5);
    }

    fn check(mode: Mode, generation: u64) {
        let stored = Mirroring {
            mode,
            role: StoredRole { generation, ..StoredRole::default() },
            ..Mirroring::default()
        };
        check_frozen(&Role { generation: 5, ..Role::default() }, &stored);
    }
}
