//! Reaches this cluster's groups on whichever members host them.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use keyspaces::{Catalog, GroupId};
use rpc::{Codec, Method};
use state_machine::mirror::{Action, MirrorCommand, Mirroring, Mode, StepNumber};
use streams::MirroredDigest as Digest;
use tokio::time::Instant;
use types::{NodeId, Slot, Wire};

use crate::role::{Role, Shard, rings_of, shards_of};
use crate::{Mirror, Result, unavailable};

/// The answer is empty, or says why the step was not taken.
const STEP: Method<Step, String> = Method::new("mirror.step", Codec::WIRE, Codec::WIRE);
const HANDBACK: Method<GroupId, Option<Handback>> = Method::new("mirror.handback", Codec::WIRE, Codec::WIRE);
const SETTLE: Method<bool, bool> = Method::new("mirror.settle", Codec::WIRE, Codec::WIRE);

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);

/// Part of the error of a step that a group has declined. Only an upgrade or a new copy ends that.
pub(crate) const CANNOT_APPLY: &str = "cannot apply what the source has sent";

struct Step {
    group: GroupId,
    number: StepNumber,
    action: Action,
}

/// Where a group stood when it was opened.
pub(crate) struct Handback {
    pub(crate) slot: Slot,
    /// An [`Action::Attach`].
    pub(crate) action: Bytes,
}

types::wire_fields! {
    Step { group, number, action }
    Handback { slot, action }
}

impl Mirror {
    pub(crate) fn serve_groups(self: &Arc<Self>) {
        let mirror = self.clone();
        self.cluster.serve(&STEP, move |_, step| mirror.clone().step_here(step));
        let mirror = self.clone();
        self.cluster.serve(&SETTLE, move |_, _| mirror.clone().settle_here());
        self.cluster.serve(&HANDBACK, |cluster, group| async move {
            let node = cluster.keyspaces().group(group)?.node.clone();
            node.read_barrier(BARRIER_TIMEOUT).await.ok()?;
            let mirroring = node.mirroring().borrow().clone();
            let opened = mirroring
                .filter(|it| matches!(it.mode, Mode::Writable | Mode::Frozen))
                .and_then(|it| it.source.clone());
            Some(opened.map(|header| Handback {
                slot: header.applied,
                action: Action::Attach(Box::new(header)).to_bytes(),
            }))
        });
    }

    /// The catalog that this member has applied.
    pub(crate) fn catalog(&self) -> Result<Catalog> {
        Ok(self.keyspaces().stored_catalog().map_err(unavailable)?.1)
    }

    /// This member first, if it is one.
    pub(crate) fn hosts(&self, catalog: &Catalog, group: GroupId) -> Vec<NodeId> {
        match group {
            GroupId(0) => vec![self.cluster.me()],
            _ => self.cluster.hosts(catalog, group),
        }
    }

    async fn ask<Q, R>(&self, group: GroupId, method: &Method<Q, R>, request: &Q) -> Result<R> {
        let hosts = self.hosts(&self.catalog()?, group);
        Ok(self
            .cluster
            .call_any(group, &hosts, method, request, self.timeout())
            .await
            .map_err(unavailable)?
            .1)
    }

    /// Returns once the shard has taken this step, or a later one. It waits a while for a new group to start.
    pub(crate) async fn step(
        &self,
        role: &Role,
        shard: &Shard,
        number: StepNumber,
        action: Action,
    ) -> Result<()> {
        let (deadline, mut step) =
            (Instant::now() + self.timeout(), Step { group: GroupId(0), number, action });
        loop {
            let group = shard.group_in(&self.catalog()?);
            // After the catalog: a keyspace that was created under a later role must get no step of this one.
            if self.role().generation != role.generation {
                return Err(unavailable("the cluster's role has changed"));
            }
            let mut cause = String::new();
            if let Some(group) = group {
                step.group = group;
                match self.ask(group, &STEP, &step).await {
                    Ok(refusal) if refusal.is_empty() => return Ok(()),
                    Ok(refusal) => return Err(unavailable(format_args!("shard {shard} {refusal}"))),
                    Err(error) => cause = format!(": {}", error.message),
                }
            }
            if Instant::now() >= deadline {
                return Err(unavailable(format_args!("shard {shard} has no leader{cause}")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn step_here(self: Arc<Self>, Step { group, number, action }: Step) -> Option<String> {
        let group = self.keyspaces().group(group)?;
        let is_taken =
            || group.node.mirroring().borrow().as_ref().is_some_and(|mirroring| mirroring.step >= number);
        if is_taken() {
            return Some(String::new());
        }
        // Entries are never refused, since they may be what frees the space.
        if matches!(action, Action::Load(_))
            && let Err(shortage) =
                budget::disk::admit(0).and_then(|()| budget::memory::admit_write(&group.keyspace))
        {
            return Some(format!("has no room for the source's data: {}", shortage.cause));
        }
        let (command, version) =
            (MirrorCommand::Step(number, action.clone()), self.keyspaces().default_store().version());
        group.node.propose_mirror(&command, version, self.timeout()).await.ok()?;
        if is_taken() {
            return Some(String::new());
        }
        let why = why_declined(&action, &group.node.mirroring().borrow().clone().unwrap_or_default());
        Some(format!(
            "{CANNOT_APPLY}: {why}. If the source is newer, upgrade this cluster. If not, report this, and run `althing mirror start` to copy again"
        ))
    }

    /// The role's one step, in group 0.
    pub(crate) async fn step_default(&self, role: &Role, action: Action) -> Result<()> {
        self.step(role, &Shard::of_default(), role.step(), action).await
    }

    /// The same in all other groups. One that fails does not keep the others waiting.
    pub(crate) async fn step_others(&self, role: &Role, action: impl Fn(&Shard) -> Action) -> Result<()> {
        let parts = shards_of(&self.catalog()?);
        let steps: Vec<_> = parts[1..]
            .iter()
            .map(|part| self.step(role, &part.shard, role.step(), action(&part.shard)))
            .collect();
        join_all(steps).await.into_iter().collect()
    }

    /// After this, no write is acknowledged anywhere that a later cut or listing lacks.
    pub(crate) async fn freeze_all(&self, role: &Role) -> Result<()> {
        self.step_default(role, Action::Freeze).await?;
        let catalog = self
            .keyspaces()
            .update_catalog_for_mirror(&|catalog, _| Ok(catalog.clone()))
            .await
            .map_err(unavailable)?;
        self.step_others(role, |_| Action::Freeze).await?;
        if rings_of(&catalog).is_empty() {
            return Ok(());
        }
        // An eventual keyspace takes writes on any member that has not heard of the freeze.
        let members = self.cluster.host().members();
        let calls: Vec<_> = members
            .iter()
            .map(|member| self.cluster.call(member.id, &SETTLE, &true, self.timeout()))
            .collect();
        match members.iter().zip(join_all(calls).await).find(|(_, answer)| !matches!(answer, Ok(true))) {
            Some((member, _)) => Err(unavailable(format_args!(
                "member {} does not answer, and may take writes to eventual keyspaces",
                member.name
            ))),
            None => Ok(()),
        }
    }

    async fn settle_here(self: Arc<Self>) -> Option<bool> {
        self.current_role().await.ok()?;
        let is_read_only = self.keyspaces().is_read_only();
        for store in self.ring_stores() {
            store.finish_updates().await;
        }
        Some(is_read_only)
    }

    fn ring_stores(&self) -> Vec<eventual_store::Store> {
        self.keyspaces()
            .replicas()
            .iter()
            .filter_map(|replica| (&*replica.handle as &dyn Any).downcast_ref().cloned())
            .collect()
    }

    /// This member's replica of an eventual keyspace, which reaches the others.
    pub(crate) fn ring_store(&self, name: &str) -> Result<eventual_store::Store> {
        let ring = self.catalog()?.keyspace(name).and_then(|keyspace| Some(keyspace.ring.as_ref()?.id));
        let store =
            self.ring_stores().into_iter().find(|store| store.name() == name && Some(store.ring()) == ring);
        store.ok_or_else(|| unavailable(format_args!("keyspace {name} has not started")))
    }

    /// `None` if the group did not follow a source before it was opened.
    pub(crate) async fn handback(&self, group: GroupId) -> Result<Option<Handback>> {
        self.ask(group, &HANDBACK, &group).await
    }

    /// Has a replica begin the digest of its data at `slot` or later.
    pub(crate) async fn begin_digest(&self, group: GroupId, slot: Slot) -> Result<Digest> {
        let hosts = self.hosts(&self.catalog()?, group);
        self.cluster.begin_mirrored_digest(&hosts, group, slot).await.map_err(unavailable)
    }

    /// `None` if it is not ready after a short wait.
    pub(crate) async fn poll_digest(&self, digest: Digest) -> Result<Option<u128>> {
        let answer = self.cluster.poll_mirrored_digest(digest).await;
        answer.map_err(|error| unavailable(format_args!("a digest was lost: {error}")))
    }
}

/// `after` is what the group stores once it has executed the step.
fn why_declined(action: &Action, after: &Mirroring) -> String {
    match (action, after.mode, after.followed_slot().map(Slot::next)) {
        (Action::Load(_), Mode::Copying(index), _) => {
            format!("it cannot read chunk {index} of the checkpoint")
        }
        (Action::Entries(first, _), _, Some(next)) if *first > next => {
            format!("it needs slot {} next, and got slot {}", next.0, first.0)
        }
        (Action::Entries(..), _, Some(next)) => format!("it cannot execute the entry in slot {}", next.0),
        (_, mode, _) => format!("the step does not fit its mode, which is {mode:?}"),
    }
}

#[cfg(test)]
mod tests {
    use state_machine::Header;

    use super::*;

    #[test]
    fn a_declined_step_is_explained() {
        let source = Some(Header { applied: Slot(7), ..Header::default() });
        let why = |action, mode| {
            why_declined(&action, &Mirroring { mode, source: source.clone(), ..Mirroring::default() })
        };
        let entries = |first| Action::Entries(Slot(first), Vec::new());
        assert_eq!(
            why(Action::Load(Bytes::new()), Mode::Copying(2)),
            "it cannot read chunk 2 of the checkpoint"
        );
        assert_eq!(why(entries(9), Mode::Following), "it needs slot 8 next, and got slot 9");
        assert_eq!(why(entries(5), Mode::Following), "it cannot execute the entry in slot 8");
        assert_eq!(why(entries(8), Mode::Frozen), "the step does not fit its mode, which is Frozen");
    }
}
