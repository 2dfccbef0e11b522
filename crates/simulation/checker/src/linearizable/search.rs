//! The search for one partition.
//!
//! ```text
//!   calls and returns of answered ops, by time:   [a( [b( a] [c( b] c]      head ▶ … ▶ first return: the fence
//!   unanswered ops, by invocation:                 u  w
//! ```
//!
//! Whatever is called before the fence may come next; the op that returns at the fence must come before anything
//! that is called after it. Placing an op takes its entries out of the list, stepping back puts them in again.
//!
//! Two ops without a common key can change places. So only ops are tried that touch a key of the fence's op, or
//! of another such op; and a dead end is not blamed on choices that touch none of its keys.

use std::collections::BTreeMap;

use super::list::List;
use crate::digest::digest;
use crate::model::{Explanation, Model, ModelOp};
use crate::verdict::Violation;

/// What a search found.
pub(super) enum Found {
    /// An order.
    Order,
    /// That there is none.
    NoOrder(Violation),
    /// Nothing within its steps.
    OutOfSteps,
}

pub(super) struct Search<'a, M> {
    pub model: M,
    ops: &'a [ModelOp],
    steps: u64,
    steps_max: u64,
    /// Whether only orders are tried in which known positions ascend.
    ascending: bool,
    list: List,
    /// By op: its call's entry in the list; 0 if it is not answered.
    entries: Vec<u32>,
    /// By op: the keys it touches.
    keys: Vec<Keys>,
    /// Unanswered ops, by invocation.
    unanswered: Vec<usize>,
    placed: Vec<bool>,
    placed_digest: u128,
    /// The order so far.
    trail: Vec<usize>,
    frames: Vec<Frame>,
    candidates: Vec<Candidate>,
    /// Configurations from which no order goes on, and the keys to blame.
    failed: BTreeMap<u128, Keys>,
    /// The length of the longest order so far, and why it went no further.
    deepest: Option<(usize, Violation)>,
}

/// A set of keys, as a bit for each key's number modulo 128: two sets that share no bit share no key.
type Keys = u128;

/// One place in the order: what can stand there, and what is being tried.
struct Frame {
    /// The configuration: what is placed, and the state.
    digest: u128,
    candidates_start: usize,
    next: usize,
    trail_len: usize,
    /// Whether all candidates are listed, or only the most likely one.
    listed: bool,
    /// What the candidates touch, once they are listed.
    keys: Keys,
    /// The keys to blame for the candidates that failed later.
    blamed: Keys,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Candidate {
    op: usize,
    variant: u8,
}

impl<'a, M: Model> Search<'a, M> {
    pub fn new(model: M, ops: &'a [ModelOp], steps_max: u64) -> Search<'a, M> {
        Search {
            model,
            ops,
            steps: 0,
            steps_max,
            ascending: false,
            list: List::default(),
            entries: vec![0; ops.len()],
            keys: vec![0; ops.len()],
            unanswered: Vec::new(),
            placed: vec![false; ops.len()],
            placed_digest: 0,
            trail: Vec::new(),
            frames: Vec::new(),
            candidates: Vec::new(),
            failed: BTreeMap::new(),
            deepest: None,
        }
    }

    /// Looks for an order of the ops of `partition`: first for one in which known positions ascend, as in every
    /// history of a correct store, and then for any.
    pub fn judge(&mut self, partition: &[usize]) -> Found {
        let steps_left = self.steps_max.saturating_sub(self.steps);
        if partition.iter().any(|op| self.ops[*op].position.is_some()) {
            self.ascending = true;
            if let Found::Order = self.search(partition, self.steps + steps_left / 2) {
                return Found::Order;
            }
            self.ascending = false;
        }
        self.search(partition, self.steps_max)
    }

    fn search(&mut self, partition: &[usize], steps_max: u64) -> Found {
        self.begin(partition);
        self.open(0);
        while !self.list.is_empty() {
            if self.steps >= steps_max {
                return Found::OutOfSteps;
            }
            if let Some(digest) = self.advance() {
                self.open(digest);
                continue;
            }
            self.remember_depth();
            if !self.step_back() {
                return Found::NoOrder(self.deepest.take().expect("remembered just now").1);
            }
        }
        Found::Order
    }

    fn begin(&mut self, partition: &[usize]) {
        // Of the partition before nothing is taken back: it is done, and has no key in common with this one.
        if !self.list.is_empty() {
            self.take_back(0);
        }
        let ops = self.ops;
        let (answered, mut unanswered): (Vec<usize>, Vec<usize>) =
            partition.iter().partition(|op| ops[**op].returned.is_some());
        unanswered.sort_by_key(|op| ops[*op].invoked);
        for (index, op) in answered.iter().enumerate() {
            self.entries[*op] = List::call_entry(index);
        }
        for op in partition {
            self.keys[*op] = self.model.keys(*op).fold(0, |keys, key| keys | 1 << (key % 128));
        }
        self.list = List::new(ops, answered);
        self.unanswered = unanswered;
        self.model.commit();
        self.trail.clear();
        self.frames.clear();
        self.candidates.clear();
        self.failed.clear();
        self.deepest = None;
    }

    /// Starts a new place in the order: takes every read that fits, then tries what most likely comes next.
    fn open(&mut self, digest: u128) {
        let trail_len = self.trail.len();
        while self.place_a_read() {}
        let candidates_start = self.candidates.len();
        self.candidates.extend(self.likeliest());
        self.frames.push(Frame {
            digest,
            candidates_start,
            next: candidates_start,
            trail_len,
            listed: false,
            keys: 0,
            blamed: 0,
        });
    }

    /// Gives up the place that was opened last, and all before it that are not to blame. False if none is
    /// left.
    fn step_back(&mut self) -> bool {
        let Some(frame) = self.frames.last() else { return false };
        let blamed = frame.keys | frame.blamed;
        self.close(blamed);
        while !self.frames.is_empty() {
            self.take_back(self.trail.len() - 1);
            self.list_candidates();
            if let Some(frame) = self.frames.last_mut()
                && frame.keys & blamed != 0
            {
                frame.blamed |= blamed;
                return true;
            }
            self.close(blamed);
        }
        false
    }

    fn close(&mut self, blamed: Keys) {
        if let Some(frame) = self.frames.pop() {
            self.failed.insert(frame.digest, blamed);
            self.candidates.truncate(frame.candidates_start);
            self.take_back(frame.trail_len);
        }
    }

    fn place_a_read(&mut self) -> bool {
        let fits = self.list.before_fence().find(|op| {
            self.steps += 1;
            self.ops[*op].is_read && self.model.apply(*op, 0)
        });
        fits.inspect(|op| self.place(*op)).is_some()
    }

    /// The write with the lowest known position, else any answered one, that may come next.
    fn likeliest(&self) -> Option<Candidate> {
        let keys = self.connected(false);
        let ops = self.ops;
        let answered = self.list.before_fence().filter(|op| !ops[*op].is_read);
        let seen = self.unanswered_now().filter(|op| self.ops[*op].position.is_some());
        let connected = answered.chain(seen).filter(|op| self.keys[*op] & keys != 0);
        let op = connected.min_by_key(|op| ops[*op].position.ok_or(()))?;
        Some(Candidate { op, variant: 0 })
    }

    /// Lists all writes that may come next, if that is not done yet: behind the likeliest. If positions led here,
    /// an unanswered write is more likely than an answered one of a higher position.
    fn list_candidates(&mut self) {
        let Some(frame) = self.frames.last().filter(|frame| !frame.listed) else { return };
        let first = self.candidates.get(frame.candidates_start).copied();
        let keys = self.connected(true);
        let ops = self.ops;
        let connected = |op: &usize| self.keys[*op] & keys != 0;
        let mut unanswered = Vec::new();
        for op in self.unanswered_now().filter(connected) {
            unanswered.extend((0..ops[op].variants).map(|variant| Candidate { op, variant }));
        }
        let answered = self.list.before_fence().filter(connected).filter(|op| !ops[*op].is_read);
        let mut answered: Vec<Candidate> = answered.map(|op| Candidate { op, variant: 0 }).collect();
        answered.sort_by_key(|candidate| self.ops[candidate.op].position);
        let by_position = first.is_some_and(|first| self.ops[first.op].position.is_some());
        if self.ascending && by_position {
            answered.retain(|candidate| self.ops[candidate.op].position.is_none());
        }
        let lists = if by_position { [unanswered, answered] } else { [answered, unanswered] };
        let others = lists.into_iter().flatten().filter(|other| Some(*other) != first);
        self.candidates.extend(others);
        if let Some(frame) = self.frames.last_mut() {
            (frame.listed, frame.keys) = (true, keys);
        }
    }

    /// The unanswered writes that may come next: the first of several interchangeable ones.
    fn unanswered_now(&self) -> impl Iterator<Item = usize> + '_ {
        let fence = self.list.fence().and_then(|op| self.ops[op].returned).unwrap_or(0);
        let invoked = self.unanswered.partition_point(|op| self.ops[*op].invoked <= fence);
        let is_next =
            |op: &usize| !self.placed[*op] && self.ops[*op].after.is_none_or(|earlier| self.placed[earlier]);
        self.unanswered[..invoked].iter().copied().filter(is_next)
    }

    /// The keys of the fence's op, and of all that may come before it and are connected with it by keys.
    fn connected(&self, unanswered: bool) -> Keys {
        let mut keys = self.list.fence().map_or(0, |op| self.keys[op]);
        loop {
            let before = keys;
            let join =
                |keys: Keys, op: usize| if self.keys[op] & keys != 0 { keys | self.keys[op] } else { keys };
            keys = self.list.before_fence().fold(keys, join);
            if unanswered {
                keys = self.unanswered_now().fold(keys, join);
            }
            if keys == before {
                return keys;
            }
        }
    }

    /// Places the next candidate that may lead on, and returns the configuration; `None` if there is none left.
    fn advance(&mut self) -> Option<u128> {
        while let Some(Candidate { op, variant }) = self.next_candidate() {
            self.steps += 1;
            if !self.model.apply(op, variant) {
                continue;
            }
            self.place(op);
            let digest = self.placed_digest ^ self.model.digest();
            let failed = self.failed.get(&digest).copied();
            if failed.is_none() && !self.model.is_dead_end() {
                return Some(digest);
            }
            if let Some(frame) = self.frames.last_mut() {
                frame.blamed |= failed.unwrap_or(0);
            }
            self.take_back(self.trail.len() - 1);
        }
        None
    }

    fn next_candidate(&mut self) -> Option<Candidate> {
        let frame = self.frames.last()?;
        if frame.next >= self.candidates.len() {
            self.list_candidates();
        }
        let frame = self.frames.last_mut()?;
        let candidate = self.candidates.get(frame.next).copied()?;
        frame.next += 1;
        Some(candidate)
    }

    /// Keeps the explanation of this dead end if no order was longer.
    fn remember_depth(&mut self) {
        let placed = self.trail.len();
        if self.deepest.as_ref().is_some_and(|(longest, _)| *longest >= placed) {
            return;
        }
        let Some(stuck) = self.list.fence() else { return };
        let pending = self.list.ops.iter().copied().filter(|op| !self.placed[*op]);
        let Explanation { expected, found, ops } = self.model.explain(stuck, &self.trail, pending);
        let expected = format!("{expected}, in the order that explains most operations ({placed})");
        self.deepest = Some((placed, Violation { rule: "not linearizable", expected, found, ops }));
    }

    /// Appends an op that the model has just applied to the order.
    fn place(&mut self, op: usize) {
        self.set_placed(op, true);
        self.list.remove(self.entries[op]);
        self.trail.push(op);
    }

    fn take_back(&mut self, trail_len: usize) {
        while self.trail.len() > trail_len {
            let Some(op) = self.trail.pop() else { return };
            self.set_placed(op, false);
            self.list.restore(self.entries[op]);
            self.model.undo();
        }
    }

    fn set_placed(&mut self, op: usize, placed: bool) {
        self.placed[op] = placed;
        self.placed_digest ^= digest(0, &[op as u64]);
    }
}
