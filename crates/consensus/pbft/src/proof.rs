//! The VIEW-CHANGE and NEW-VIEW messages, their validation, and the computation of what a new view inherits.
//!
//! Both messages carry all the signatures that they depend on, so any replica can verify them, whichever peer relays them.
//!
//! A *slot* is a sequence number, and "the paper" is Castro and Liskov, "Practical Byzantine Fault Tolerance" (OSDI 1999). A *prepared
//! certificate* is a quorum's signed PREPAREs for one batch of requests. A *stable checkpoint* is proof that a quorum has executed up to
//! a slot. That slot is the *low water mark*, and the high one lies `window` slots above it.

use std::collections::BTreeMap;

use types::{NodeId, Slot, Wire};

use crate::statement::has_enough_signers;
use crate::{Certificate, Config, Digest, Signature, Stable, Statement};

/// VIEW-CHANGE: a replica's stable checkpoint and its prepared certificates, the set `P` of the paper (§4.4).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ViewChange {
    /// The replica that signed it.
    pub by: NodeId,
    /// The view that it asks for.
    pub view: u64,
    /// Its stable checkpoint; `None` for the beginning of the log.
    pub stable: Option<Stable>,
    /// The latest prepared certificate of each slot above the stable checkpoint, in slot order.
    pub prepared: Vec<Certificate>,
    /// Its signature on [`Statement::ViewChange`].
    pub signature: Signature,
}

/// NEW-VIEW: the proof that a quorum has left all earlier views.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NewView {
    /// The view.
    pub view: u64,
    /// A quorum's VIEW-CHANGE messages for this view, sorted by signer: the set `V` of the paper.
    pub changes: Vec<ViewChange>,
    /// The new primary's signature on [`Statement::NewView`].
    pub signature: Signature,
}

impl ViewChange {
    /// Creates and signs this replica's VIEW-CHANGE.
    pub(crate) fn signed(
        config: &Config,
        view: u64,
        stable: Option<Stable>,
        prepared: Vec<Certificate>,
    ) -> ViewChange {
        // A placeholder, which the signed statement does not cover.
        let signature = Signature([0; 64]);
        let mut change = ViewChange { by: config.common.id, view, stable, prepared, signature };
        change.signature = change.statement().sign(&config.common.keys);
        change
    }

    /// The last slot of its stable checkpoint.
    pub fn low_water_mark(&self) -> Slot {
        self.stable.as_ref().map_or(Slot::ZERO, |stable| stable.slot)
    }

    fn statement(&self) -> Statement {
        let mut bytes = Vec::new();
        self.stable.encode(&mut bytes);
        self.prepared.encode(&mut bytes);
        Statement::ViewChange { view: self.view, digest: Digest::of(&bytes) }
    }

    /// Verifies the signature and all certificates. Each prepared certificate must be from an earlier view and within the sender's water
    /// marks, which bounds the size of the message and the number of slots that a new view inherits.
    pub(crate) fn is_valid(&self, config: &Config) -> bool {
        let low = self.low_water_mark();
        let is_in_window = |it: &Certificate| it.slot > low && it.slot.above(low) <= config.window;
        config.is_replica(self.by)
            && self.statement().is_signed(&config.common.keys, self.by, &self.signature)
            && self.stable.as_ref().is_none_or(|stable| stable.is_valid(config))
            && self.prepared.is_sorted_by(|a, b| a.slot < b.slot)
            && self
                .prepared
                .iter()
                .all(|it| it.view < self.view && is_in_window(it) && it.is_prepared(config))
    }
}

impl NewView {
    pub(crate) fn signed(config: &Config, view: u64, changes: Vec<ViewChange>) -> NewView {
        let mut new_view = NewView { view, changes, signature: Signature([0; 64]) };
        new_view.signature = new_view.statement().sign(&config.common.keys);
        new_view
    }

    /// The latest stable checkpoint in any of the VIEW-CHANGE messages; `None` for the beginning of the log.
    pub fn stable(&self) -> Option<&Stable> {
        self.changes.iter().filter_map(|change| change.stable.as_ref()).max_by_key(|stable| stable.slot)
    }

    /// The slot of that checkpoint: `min-s` in the paper.
    pub fn low_water_mark(&self) -> Slot {
        self.stable().map_or(Slot::ZERO, |stable| stable.slot)
    }

    /// The proposals that the view starts with: the set `O` of the paper.
    ///
    /// Each slot from the stable checkpoint to the last prepared slot gets the digest that was prepared in the highest view, or the null
    /// request (a no-op) if none was. Every replica computes this itself, so the primary cannot misreport it.
    pub fn inherited(&self) -> Vec<(Slot, Digest)> {
        let mut latest: BTreeMap<Slot, (u64, Digest)> = BTreeMap::new();
        for it in self
            .changes
            .iter()
            .flat_map(|change| &change.prepared)
            .filter(|it| it.slot > self.low_water_mark())
        {
            let known = latest.entry(it.slot).or_insert((it.view, it.digest));
            if known.0 < it.view {
                *known = (it.view, it.digest);
            }
        }
        let last = latest.keys().last().map_or(0, |slot| slot.0);
        let digest = |slot: Slot| latest.get(&slot).map_or(Digest::NULL, |(_, digest)| *digest);
        (self.low_water_mark().0 + 1..=last).map(Slot).map(|slot| (slot, digest(slot))).collect()
    }

    /// The first slot that the new primary is free to fill.
    pub fn next(&self) -> Slot {
        let prepared = self.changes.iter().flat_map(|change| &change.prepared);
        prepared.map(|it| it.slot).max().unwrap_or_default().max(self.low_water_mark()).next()
    }

    fn statement(&self) -> Statement {
        Statement::NewView { view: self.view, digest: Digest::of(&self.changes.to_bytes()) }
    }

    /// Whether the view's primary signed this, and it holds valid VIEW-CHANGE messages for that view from a quorum.
    pub(crate) fn is_valid(&self, config: &Config) -> bool {
        let signers = self.changes.iter().map(|change| change.by);
        has_enough_signers(config, signers, config.quorum())
            && config.primary(self.view).is_some_and(|primary| {
                self.statement().is_signed(&config.common.keys, primary, &self.signature)
            })
            && self.changes.iter().all(|change| change.view == self.view && change.is_valid(config))
    }
}

types::wire_fields! {
    ViewChange { by, view, stable, prepared, signature }
    NewView { view, changes, signature }
}
