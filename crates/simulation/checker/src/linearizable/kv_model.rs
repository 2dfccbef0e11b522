//! The key-value store as a [`Model`], with the hints and pruning rules that unique values and revisions allow.

use std::collections::BTreeSet;

use event_schema::OpId;

use crate::history::{Level, Revision};
use crate::lower::{Key, LowItem, LowOp, LowStep, Lowered, Value, blurred};
use crate::model::{Explanation, Model, ModelOp};
use crate::store::{Store, UNKNOWN};

pub(super) struct KvModel<'h> {
    lowered: Lowered<'h>,
    plan: Plan,
    store: Store,
    /// The applied operations, each with the store's mark before it.
    applied: Vec<(usize, usize)>,
    /// By value: how many answers that show it are not applied yet.
    sightings: Vec<u32>,
}

impl Model for KvModel<'_> {
    fn operations(&self) -> Vec<ModelOp> {
        let describe = |(index, op): (usize, &LowOp)| ModelOp {
            invoked: op.invoked,
            returned: op.answer.is_some().then_some(op.returned),
            is_read: op.is_read(),
            // An unanswered transaction may have taken either branch.
            variants: if op.answer.is_none() && !op.tests.is_empty() { 2 } else { 1 },
            position: Some(self.plan.revisions[index]).filter(|revision| *revision != UNKNOWN),
            after: self.plan.twins[index],
        };
        self.lowered.ops.iter().enumerate().map(describe).collect()
    }

    fn key_count(&self) -> usize {
        self.lowered.keys.len()
    }

    /// A serializable read has none: it promises no real-time order. Nor has a range over keys that never existed, which
    /// lowering has checked to be empty.
    fn keys(&self, op: usize) -> impl Iterator<Item = Key> {
        let op = &self.lowered.ops[op];
        (op.level == Level::Linearizable).then(|| op.keys()).into_iter().flatten()
    }

    fn key_name(&self, key: Key) -> String {
        self.lowered.key(key).to_string()
    }

    fn apply(&mut self, index: usize, variant: u8) -> bool {
        let op = &self.lowered.ops[index];
        let branch = op.answer.as_ref().map_or(variant == 0, |answer| answer.succeeded);
        let mark = self.store.mark();
        // An unanswered op that changes nothing here may as well never happen.
        let result = self.store.run(op, branch, self.plan.revisions[index]);
        if !result.is_ok_and(|changed| changed || op.answer.is_some()) {
            return false;
        }
        for value in &self.plan.seen[index] {
            self.sightings[*value as usize] = self.sightings[*value as usize].saturating_sub(1);
        }
        self.applied.push((index, mark));
        true
    }

    fn undo(&mut self) {
        let Some((op, mark)) = self.applied.pop() else { return };
        for value in &self.plan.seen[op] {
            let counted = self.plan.sightings[*value as usize] > 0;
            self.sightings[*value as usize] += u32::from(counted);
        }
        self.store.rollback(mark);
    }

    fn digest(&self) -> u128 {
        self.store.digest()
    }

    fn explain(
        &mut self,
        stuck: usize,
        order: &[usize],
        pending: impl Iterator<Item = usize>,
    ) -> Explanation {
        let op = &self.lowered.ops[stuck];
        let branch = op.answer.as_ref().is_some_and(|answer| answer.succeeded);
        let mark = self.store.mark();
        match self.store.run(op, branch, UNKNOWN) {
            Err(mismatch) => {
                let (expected, found) = self.store.explain(op, mismatch, &self.lowered);
                let ops = std::iter::once(op.id).chain(self.last_writer(op, order)).collect();
                Explanation { expected, found, ops }
            }
            Ok(_) => {
                let late = self.late_reader(mark, pending);
                self.store.rollback(mark);
                Explanation {
                    expected: "nobody to see a value after it was overwritten".into(),
                    found: "one who did".into(),
                    ops: late.into_iter().chain([op.id]).collect(),
                }
            }
        }
    }

    fn is_dead_end(&self) -> bool {
        self.applied.last().is_some_and(|(_, mark)| self.overwrites_unseen(*mark) || !self.is_as_seen(*mark))
    }

    fn commit(&mut self) {
        self.store.commit();
        self.applied.clear();
    }
}

impl<'h> KvModel<'h> {
    pub fn new(mut lowered: Lowered<'h>) -> KvModel<'h> {
        let plan = Plan::new(&mut lowered);
        let (store, sightings) = (Store::new(lowered.keys.len()), plan.sightings.clone());
        KvModel { lowered, plan, store, applied: Vec::new(), sightings }
    }

    /// Whether a value has just been overwritten that an operation still has to see.
    fn overwrites_unseen(&self, mark: usize) -> bool {
        self.store
            .changed_since(mark)
            .iter()
            .any(|(_, before)| self.sightings.get(before.value as usize).is_some_and(|left| *left > 0))
    }

    /// Whether the values just written have the versions and revisions that their readers saw.
    fn is_as_seen(&self, mark: usize) -> bool {
        self.store.changed_since(mark).iter().all(|(key, _)| {
            let slot = self.store.slot(*key);
            self.plan
                .shown
                .get(slot.value as usize)
                .is_none_or(|shown| shown.iter().all(|item| slot.shows(item)))
        })
    }

    /// A pending operation that saw a value which was overwritten since `mark`.
    fn late_reader(&self, mark: usize, mut pending: impl Iterator<Item = usize>) -> Option<OpId> {
        let overwritten: Vec<_> =
            self.store.changed_since(mark).iter().map(|(_, before)| before.value).collect();
        let sees = |op: &usize| self.plan.seen[*op].iter().any(|value| overwritten.contains(value));
        pending.find(sees).map(|op| self.lowered.ops[op].id)
    }

    /// The last operation in `order` that wrote a key of `op`.
    fn last_writer(&self, op: &LowOp, order: &[usize]) -> Option<OpId> {
        let keys: BTreeSet<_> = op.keys().collect();
        let writes = |op: &&LowOp| !op.is_read() && op.written_keys().any(|key| keys.contains(&key));
        order.iter().rev().map(|op| &self.lowered.ops[*op]).find(writes).map(|op| op.id)
    }
}

/// What is worked out once about all operations.
struct Plan {
    /// By op: the revision of what it writes, [`UNKNOWN`] if nobody saw it.
    revisions: Vec<Revision>,
    /// By op: an unanswered op that must take effect before it.
    twins: Vec<Option<usize>>,
    /// By op: the values that its answer shows.
    seen: Vec<Vec<Value>>,
    /// By value: how many answers show it; 0 also if the value is not unique, and so may come back after it is overwritten.
    sightings: Vec<u32>,
    /// By value: an item of those that show it, if values are unique.
    shown: Vec<Option<LowItem>>,
}

impl Plan {
    fn new(lowered: &mut Lowered<'_>) -> Plan {
        let mentioned = lowered.mentioned();
        let twins = lowered.twins(&mentioned);
        let revisions = write_revisions(lowered);
        for op in lowered.ops.iter_mut().filter(|op| op.answer.is_none()) {
            let blur = |step: &mut LowStep| *step = blurred(*step, &mentioned);
            op.then.iter_mut().chain(&mut op.otherwise).for_each(blur);
        }
        let seen: Vec<Vec<Value>> = lowered.ops.iter().map(values_seen).collect();
        let mut sightings = vec![0; mentioned.len()];
        let mut shown = vec![None; mentioned.len()];
        if lowered.repeated.is_none() {
            seen.iter().flatten().for_each(|value| sightings[*value as usize] += 1);
            let current = lowered.ops.iter().filter(|op| op.level == Level::Linearizable);
            current.flat_map(LowOp::items).for_each(|(_, item)| shown[item.value as usize] = Some(item));
        }
        Plan { revisions, twins, seen, sightings, shown }
    }
}

/// What `op` shows that must be current. A serializable read is not placed, so nothing waits for it.
fn values_seen(op: &LowOp) -> Vec<Value> {
    match op.level {
        Level::Linearizable => op.items().map(|(_, item)| item.value).collect(),
        Level::Serializable => Vec::new(),
    }
}

/// The revision that each op's answer names, or that somebody saw on a value that it alone writes.
fn write_revisions(lowered: &Lowered<'_>) -> Vec<Revision> {
    let named = |op: &LowOp| op.revision.filter(|_| op.is_effective()).unwrap_or(UNKNOWN);
    let mut revisions: Vec<Revision> = lowered.ops.iter().map(named).collect();
    if lowered.repeated.is_some() {
        return revisions;
    }
    for (key, item) in lowered.ops.iter().flat_map(LowOp::items) {
        if let (Some((writer, written)), Some(seen)) =
            (lowered.writers[item.value as usize], item.mod_revision)
            && written == key
            && lowered.ops[writer].revision.is_none()
        {
            revisions[writer] = seen;
        }
    }
    revisions
}
