//! Changes the placement and options of a keyspace that exists. The planner then moves its replicas.

use std::collections::BTreeMap;

use crate::catalog::Catalog;
use crate::error::{CatalogError, PlacementError};
use crate::group::Group;
use crate::keyspace::{Keyspace, Spec};
use crate::member::voter_ids;
use crate::reconcile::Observation;
use crate::topology::Topology;

/// What an operator changes. Everything else stays.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Update {
    /// As [`Keyspace::replicas`].
    pub replicas: Option<u32>,
    /// As [`Keyspace::leader_zone`]; `Some(None)` removes it.
    pub leader_zone: Option<Option<String>>,
    /// `None` resets an option to its default.
    pub options: BTreeMap<String, Option<String>>,
}

impl Update {
    /// What would create `keyspace` as it is after this update.
    pub fn applied_to(&self, keyspace: &Keyspace) -> Spec {
        let mut options = keyspace.options.clone();
        for (name, value) in self.options.clone() {
            match value {
                Some(value) => options.insert(name, value),
                None => options.remove(&name),
            };
        }
        crate::ports::drop_closed(&mut options, &self.options);
        Spec {
            shards: keyspace.groups.len().max(1) as u32,
            replicas: self.replicas.or(keyspace.replicas),
            leader_zone: self.leader_zone.clone().unwrap_or_else(|| keyspace.leader_zone.clone()),
            options,
            secret: keyspace.ring.as_ref().map(|ring| ring.secret.clone()).unwrap_or_default(),
            ..Spec::new(&keyspace.name, &keyspace.model, keyspace.protocol)
        }
    }
}

impl Observation {
    /// The catalog after `update`. The keyspace's model checks the options.
    ///
    /// # Errors
    /// There is no such keyspace, or the placement cannot be met.
    pub fn update(&self, name: &str, update: &Update) -> Result<Catalog, CatalogError> {
        let mut next = self.catalog.clone().following(&self.members);
        let position = next.position(name)?;
        let before = next.keyspaces[position].clone();
        let spec = update.applied_to(&before);
        let is_resized = spec.replicas != before.replicas;
        // A quota can still be raised while the placement is not met, as after the loss of a zone.
        if is_resized || spec.leader_zone != before.leader_zone {
            next.check_placement(&spec, &self.members)?;
        }
        let keyspace = &mut next.keyspaces[position];
        (keyspace.replicas, keyspace.leader_zone, keyspace.options) =
            (spec.replicas, spec.leader_zone, spec.options);
        if is_resized {
            if before.ring.is_some() {
                return Err(PlacementError::ResizesRing.into());
            }
            if !before.is_placed() {
                self.keep_voters(keyspace)?;
            }
            self.check_room(&next, position)?;
        }
        Ok(next.following(&self.members))
    }

    /// Makes the voters the replicas of a keyspace that was on every member. A placed group has no lasting learners.
    fn keep_voters(&self, keyspace: &mut Keyspace) -> Result<(), PlacementError> {
        let voters = voter_ids(&self.members);
        let has_them = |group: &Group| self.members_of(group).is_some_and(|now| voter_ids(&now) == voters);
        let is_changing = self.catalog.leaving().is_some()
            || self.catalog.next_vote_change(&self.members, &self.live).is_some();
        if is_changing || !keyspace.groups.iter().all(has_them) {
            return Err(PlacementError::Unsettled(keyspace.name.clone()));
        }
        for group in &mut keyspace.groups {
            group.replicas.retain(|replica| voters.contains(&replica.member));
        }
        Ok(())
    }

    fn check_room(&self, next: &Catalog, position: usize) -> Result<(), PlacementError> {
        next.check_member_count(&next.keyspaces[position])?;
        let planned = Topology { catalog: next.clone(), members: self.members.clone() }.plan().result.catalog;
        let keyspace = &planned.keyspaces[position];
        match keyspace.groups.iter().all(|group| Some(group.replicas.len() as u32) == keyspace.replicas) {
            true => Ok(()),
            false => Err(next.no_room(keyspace)),
        }
    }
}
