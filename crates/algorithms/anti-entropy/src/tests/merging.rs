//! The laws of merging, and random histories compared with the crate `crdts`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use crdts::{CmRDT, CvRDT, LWWReg, MVReg, Orswot, VClock};
use types::{Rng, WallTime, Wire};

use super::cluster::bytes;
use crate::context::Context;
use crate::editor::{Editor, Writer};
use crate::entry::Kind;
use crate::part::Part;
use crate::planted::Bugs;
use crate::row::Tally;
use crate::{Field, Planted, Record, Update, Value};

const REPLICAS: usize = 3;
const SEEDS: u64 = 40;
const STEPS: u64 = 30;

/// Returns what the replica sends to the others: a delta, or the whole record.
fn apply(record: &mut Record, replica: usize, wall: i64, update: &Update) -> Record {
    apply_with(record, replica, wall, update, Bugs::default())
}

fn apply_with(record: &mut Record, replica: usize, wall: i64, update: &Update, bugs: Bugs) -> Record {
    // A put or a delete with a context has just read this replica.
    let context = update.context().map(|_| Context::of(record));
    let wall = WallTime(wall);
    let writer = Writer { replica: replica as u64, wall, passed: wall, latest: Some(wall), bugs };
    let Ok((after, _)) =
        Editor::new(record.clone(), Tally::default(), writer).apply(update, context.as_ref())
    else {
        return Record::default();
    };
    let before = std::mem::replace(record, after);
    match update.selection() {
        Some(selection) => Part::delta(&before, record, selection.names.into_iter().collect(), bugs).record,
        None => record.clone(),
    }
}

fn small(rng: &mut Rng) -> Bytes {
    rng.below(4).to_string().into()
}

fn any_update(rng: &mut Rng) -> Update {
    let (name, value) = (small(rng), small(rng));
    let at = WallTime(rng.below(STEPS) as i64);
    match rng.below(13) {
        0 => Update::Put { value, context: None },
        1 => Update::Put { value, context: Some(Bytes::new()) },
        2 => Update::Delete { context: None },
        3 => Update::Set { value },
        4 => Update::Increment { field: None, by: 2 },
        5 => Update::Increment { field: Some(name), by: -1 },
        6 => Update::AddMembers { members: vec![name, value] },
        7 => Update::RemoveMembers { members: vec![name] },
        8 => Update::SetFields { fields: vec![Field { name, value }] },
        9 => Update::SetUntil { value, at },
        10 => Update::Expire { at: Some(at) },
        11 => Update::Expire { at: None },
        _ => Update::RemoveFields { names: vec![name] },
    }
}

/// In most histories the key keeps its type, or else few updates would apply.
fn update_for(seed: u64, rng: &mut Rng) -> Update {
    let kind = [None, Some(Kind::Set), Some(Kind::Hash)][(seed % 3) as usize];
    loop {
        let update = any_update(rng);
        if kind.is_none() || update.selection().is_some_and(|it| it.kind.is_none() || it.kind == kind) {
            return update;
        }
    }
}

/// Whether the deltas of a random history, shuffled and repeated, give the same record as the replicas' whole records.
fn deltas_agree(seed: u64, bugs: Bugs) -> bool {
    let mut rng = Rng::new(seed);
    let mut replicas = vec![Record::default(); REPLICAS];
    let mut deltas = Vec::new();
    for step in 0..2 * STEPS {
        let at = rng.below(REPLICAS as u64) as usize;
        match rng.pick(&deltas) {
            Some(delta) if rng.below(2) == 0 => replicas[at].join(delta),
            _ => deltas.push(apply_with(
                &mut replicas[at],
                at,
                step as i64 / 2,
                &update_for(seed, &mut rng),
                bugs,
            )),
        }
    }
    let mut whole = Record::default();
    replicas.iter().for_each(|replica| whole.join(replica));
    (0..3).all(|_| {
        let mut order: Vec<_> = deltas.iter().chain(&deltas).map(|delta| (rng.next_u64(), delta)).collect();
        order.sort_by_key(|(place, _)| *place);
        let mut joined = Record::default();
        order.into_iter().for_each(|(_, delta)| joined.join(delta));
        joined == whole && joined.is_complete()
    })
}

impl Record {
    fn is_complete(&self) -> bool {
        !self.clock.has_gaps() && self.name_clocks.is_empty()
    }
}

#[test]
fn deltas_in_any_order_give_the_same_record_as_whole_records() {
    assert_eq!((0..5 * SEEDS).find(|seed| !deltas_agree(*seed, Bugs::default())), None);
    let bugs = Bugs { planted: Some(Planted::DeltaClaimsAllDots) };
    assert!((0..SEEDS).any(|seed| !deltas_agree(seed, bugs)));
}

/// The first law that three records, parts or deltas of a random history break. Clocks stand still, so that timestamps often tie.
fn broken_law(seed: u64, bugs: Bugs) -> Option<&'static str> {
    let merged = |one: &Record, other: &Record| {
        let mut merged = one.clone();
        merged.merge(other, bugs);
        merged
    };
    let mut rng = Rng::new(seed);
    let mut replicas = vec![Record::default(); REPLICAS];
    let mut history = Vec::new();
    for _ in 0..STEPS {
        let at = rng.below(REPLICAS as u64) as usize;
        match rng.pick(&history) {
            Some(old) if rng.below(3) == 0 => replicas[at].join(old),
            _ => history.push(apply(&mut replicas[at], at, 0, &update_for(seed, &mut rng))),
        }
        history.push(Part::of(&replicas[at], [small(&mut rng)].into()).record);
        history.push(replicas[at].clone());
        let [a, b, c] = [(); 3].map(|()| rng.pick(&history).unwrap());
        let both = merged(a, b);
        assert_eq!(Record::from_bytes(both.to_bytes()).as_ref(), Ok(&both));
        assert!(both.to_bytes().len() <= both.size());
        if both != merged(b, a) {
            return Some("commutative");
        } else if merged(&both, c) != merged(a, &merged(b, c)) {
            return Some("associative");
        } else if merged(a, a) != *a || merged(&both, b) != both {
            return Some("idempotent");
        }
    }
    None
}

#[test]
fn merge_is_commutative_associative_and_idempotent() {
    assert_eq!((0..5 * SEEDS).find_map(|seed| broken_law(seed, Bugs::default())), None);
}

#[test]
fn ties_broken_by_arrival_break_the_laws_of_merging() {
    let bugs = Bugs { planted: Some(Planted::TiesByArrival) };
    assert!((0..SEEDS).any(|seed| broken_law(seed, bugs) == Some("commutative")));
}

/// Runs the same updates and merges on records and on an oracle, and compares after each step.
///
/// `update` changes the oracle at one replica at one step, and returns the same change as ours.
fn compare<O: Clone + Default>(
    update: impl Fn(&mut O, usize, u64, &mut Rng) -> Update,
    merge: impl Fn(&mut O, O),
    check: impl Fn(&Record, &O),
) {
    for seed in 0..SEEDS {
        let mut rng = Rng::new(seed);
        let mut replicas = vec![(Record::default(), O::default()); REPLICAS];
        for step in 1..=STEPS {
            let at = rng.below(REPLICAS as u64) as usize;
            let other = rng.pick(&replicas).unwrap().clone();
            let (record, oracle) = &mut replicas[at];
            if rng.below(3) == 0 {
                record.join(&other.0);
                merge(oracle, other.1);
            } else {
                apply(record, at, step as i64, &update(oracle, at, step, &mut rng));
            }
            check(record, oracle);
        }
    }
}

#[test]
fn siblings_agree_with_a_multi_value_register() {
    let update = |oracle: &mut MVReg<Bytes, usize>, at, step: u64, _: &mut Rng| {
        let value = Bytes::from(step.to_string());
        oracle.apply(oracle.write(value.clone(), oracle.read_ctx().derive_add_ctx(at)));
        Update::Put { value, context: Some(Bytes::new()) }
    };
    compare(update, MVReg::merge, |record, oracle| {
        assert_eq!(BTreeSet::from_iter(record.siblings()), BTreeSet::from_iter(oracle.read().val));
    });
}

#[test]
fn strings_agree_with_a_last_writer_wins_register() {
    let update = |oracle: &mut LWWReg<Option<Value>, u64>, _, step, rng: &mut Rng| {
        let value = small(rng);
        oracle.update(Some(Value::String(value.clone())), step);
        Update::Set { value }
    };
    compare(update, LWWReg::merge, |record, oracle| assert_eq!(record.value(), oracle.val));
}

/// The oracle is a PN-counter: one vector of increments and one of decrements.
#[test]
fn counters_agree_with_a_pair_of_grow_only_counters() {
    type Counter = [VClock<usize>; 2];
    let update = |oracle: &mut Counter, at, _, rng: &mut Rng| {
        let (sign, amount) = (rng.below(2) as usize, rng.between(1, 9));
        oracle[sign].apply(crdts::Dot::new(at, oracle[sign].get(&at) + amount));
        Update::Increment { field: None, by: [1, -1][sign] * amount as i64 }
    };
    let merge = |oracle: &mut Counter, other: Counter| {
        oracle.iter_mut().zip(other).for_each(|(half, other)| half.merge(other))
    };
    compare(update, merge, |record, oracle| {
        let [up, down] = oracle.each_ref().map(|half| half.iter().map(|dot| dot.counter as i64).sum::<i64>());
        assert_eq!(record.siblings().pop().unwrap_or(bytes("0")), (up - down).to_string());
    });
}

/// The oracle is an observed-remove set of increments, each with its step and amount. A reset removes those that it sees.
#[test]
fn counters_that_are_reset_agree_with_an_observed_remove_set_of_increments() {
    for field in [None, Some(bytes("f"))] {
        let update = |oracle: &mut Orswot<(u64, i64), usize>, at, step, rng: &mut Rng| {
            if rng.below(4) > 0 {
                let by = rng.between(1, 1000) as i64 - 300;
                oracle.apply(oracle.add((step, by), oracle.read_ctx().derive_add_ctx(at)));
                return Update::Increment { field: field.clone(), by };
            }
            oracle.apply(oracle.rm_all(oracle.read().val, oracle.read_ctx().derive_rm_ctx()));
            match (field.clone(), rng.below(3)) {
                (_, 0) => Update::Delete { context: None },
                (None, 1) => Update::Delete { context: Some(Bytes::new()) },
                (None, _) => Update::Set { value: bytes("0") },
                (Some(name), 1) => Update::RemoveFields { names: vec![name] },
                (Some(name), _) => Update::SetFields { fields: vec![Field { name, value: bytes("0") }] },
            }
        };
        compare(update, Orswot::merge, |record, oracle| {
            let sum = match record.value() {
                Some(Value::String(sum)) => sum,
                Some(Value::Hash(fields)) => fields[&bytes("f")].clone(),
                _ => bytes("0"),
            };
            assert_eq!(sum, oracle.read().val.iter().map(|(_, by)| by).sum::<i64>().to_string());
        });
    }
}

#[test]
fn sets_agree_with_an_observed_remove_set() {
    let update = |oracle: &mut Orswot<Bytes, usize>, at, _, rng: &mut Rng| {
        let member = small(rng);
        if rng.below(2) == 0 {
            oracle.apply(oracle.add(member.clone(), oracle.read_ctx().derive_add_ctx(at)));
            Update::AddMembers { members: vec![member] }
        } else {
            oracle.apply(oracle.rm(member.clone(), oracle.contains(&member).derive_rm_ctx()));
            Update::RemoveMembers { members: vec![member] }
        }
    };
    compare(update, Orswot::merge, |record, oracle| {
        let members = BTreeSet::from_iter(oracle.read().val);
        assert_eq!(record.value(), (!members.is_empty()).then_some(Value::Set(members)));
    });
}

/// The oracle is an observed-remove set of (field, time, value). A write removes the field's triples that it sees.
#[test]
fn hashes_agree_with_an_observed_remove_set_of_timed_fields() {
    let update = |oracle: &mut Orswot<(Bytes, u64, Bytes), usize>, at, step, rng: &mut Rng| {
        let (name, value) = (small(rng), small(rng));
        let seen = oracle.read().val.into_iter().filter(|(field, ..)| *field == name);
        oracle.apply(oracle.rm_all(seen, oracle.read_ctx().derive_rm_ctx()));
        if rng.below(3) == 0 {
            return Update::RemoveFields { names: vec![name] };
        }
        oracle.apply(oracle.add((name.clone(), step, value.clone()), oracle.read_ctx().derive_add_ctx(at)));
        Update::SetFields { fields: vec![Field { name, value }] }
    };
    compare(update, Orswot::merge, |record, oracle| {
        let oldest_first = BTreeSet::from_iter(oracle.read().val).into_iter();
        let mut fields = BTreeMap::new();
        fields.extend(oldest_first.map(|(name, _, value)| (name, value)));
        assert_eq!(record.value(), (!fields.is_empty()).then_some(Value::Hash(fields)));
    });
}
