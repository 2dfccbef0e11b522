//! The linearizability search with a second model: a FIFO queue.

use std::hash::{Hash, Hasher};

use checker::{Explanation, Model, ModelOp, STEPS_DEFAULT, Verdict, check_model};
use event_schema::OpId;
use types::Fingerprinter;

use Call::{Pop, Push};

#[derive(Clone, Copy, Debug)]
enum Call {
    Push(u8),
    /// With the response.
    Pop(Option<u8>),
}

/// Invocation, return and call.
type Op = (u64, Option<u64>, Call);

struct Fifo<'h> {
    ops: &'h [Op],
    items: Vec<u8>,
    earlier: Vec<Vec<u8>>,
}

impl Model for Fifo<'_> {
    fn operations(&self) -> Vec<ModelOp> {
        self.ops.iter().map(|(invoked, returned, _)| ModelOp::new(*invoked, *returned)).collect()
    }

    fn key_count(&self) -> usize {
        1
    }

    fn keys(&self, _: usize) -> impl Iterator<Item = u32> {
        0..1
    }

    fn key_name(&self, _: u32) -> String {
        "queue".to_owned()
    }

    fn apply(&mut self, op: usize, _: u8) -> bool {
        let next = match self.ops[op].2 {
            Push(item) => [&self.items[..], &[item]].concat(),
            Pop(item) if item == self.items.first().copied() => self.items.iter().skip(1).copied().collect(),
            Pop(_) => return false,
        };
        self.earlier.push(std::mem::replace(&mut self.items, next));
        true
    }

    fn undo(&mut self) {
        self.items = self.earlier.pop().expect("only what was applied is reverted");
    }

    fn digest(&self) -> u128 {
        let mut hasher = Fingerprinter::default();
        self.items.hash(&mut hasher);
        hasher.finish().into()
    }

    fn explain(&mut self, stuck: usize, _: &[usize], _: impl Iterator<Item = usize>) -> Explanation {
        let expected = format!("{:?}", Pop(self.items.first().copied()));
        Explanation { expected, found: format!("{:?}", self.ops[stuck].2), ops: vec![OpId(stuck as u64)] }
    }
}

fn check(ops: &[Op]) -> Verdict {
    check_model(Fifo { ops, items: Vec::new(), earlier: Vec::new() }, STEPS_DEFAULT)
}

#[test]
fn concurrent_pushes_may_take_effect_in_either_order() {
    for first in [1, 2] {
        let verdict = check(&[(0, Some(5), Push(1)), (1, Some(4), Push(2)), (6, Some(7), Pop(Some(first)))]);
        assert_eq!(verdict, Verdict::Holds, "{first}");
    }
}

#[test]
fn a_queue_that_reorders_is_caught() {
    let verdict = check(&[(0, Some(1), Push(1)), (2, Some(3), Push(2)), (4, Some(5), Pop(Some(2)))]);
    let violation = verdict.violation().expect("2 overtook 1");
    assert!(violation.expected.starts_with("Pop(Some(1))"), "{violation}");
    assert_eq!(violation.ops, [OpId(2)]);
}

#[test]
fn an_unanswered_push_takes_effect_late_or_never_but_not_twice() {
    let ops =
        [(0, None, Push(1)), (1, Some(2), Pop(None)), (3, Some(4), Pop(Some(1))), (5, Some(6), Pop(Some(1)))];
    assert!(check(&ops[..2]).holds());
    assert!(check(&ops[..3]).holds());
    assert!(check(&ops).violated());
}
