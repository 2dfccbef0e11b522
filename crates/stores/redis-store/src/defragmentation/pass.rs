//! One pass over the shards of a process: a census, and then an evacuation if that is worth it.

use std::collections::VecDeque;

use redis_machine::{Mover, Reader, Relocation, RelocationCursor};

use super::pages::{Census, Evacuation};

#[derive(Debug)]
pub(super) struct Pass {
    stage: Stage,
    /// The shards that this stage has yet to finish.
    left: VecDeque<(Reader, RelocationCursor)>,
    finished: Vec<Reader>,
    report: Report,
}

#[derive(Debug)]
enum Stage {
    Counting(Census),
    Moving(Evacuation),
}

/// What a pass has found and done.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Report {
    /// By its census, once that is complete.
    pub(super) fragmented_bytes: u64,
    /// Allocations.
    pub(super) moved: u64,
    pub(super) steps: u32,
    /// Whether it has given up a shard.
    pub(super) is_partial: bool,
}

impl Pass {
    pub(super) fn new(shards: Vec<Reader>) -> Pass {
        let stage = Stage::Counting(Census::default());
        Pass { stage, left: at_start(shards), finished: Vec::new(), report: Report::default() }
    }

    /// Takes a step in the first shard that no checkpoint shares.
    pub(super) fn step(&mut self) -> Relocation {
        let mover: &mut dyn Mover = match &mut self.stage {
            Stage::Counting(census) => census,
            Stage::Moving(evacuation) => evacuation,
        };
        for _ in 0..self.left.len() {
            let (shard, cursor) = &mut self.left[0];
            match shard.relocate(cursor, mover) {
                Relocation::Shared => {
                    self.left.rotate_left(1);
                    continue;
                }
                Relocation::Unfinished => {}
                Relocation::Finished => self.finished.extend(self.left.pop_front().map(|(shard, _)| shard)),
            }
            self.report.steps += 1;
            return Relocation::Unfinished;
        }
        if self.left.is_empty() { self.end_stage() } else { Relocation::Shared }
    }

    fn end_stage(&mut self) -> Relocation {
        match &self.stage {
            Stage::Counting(census) => {
                self.report.fragmented_bytes = census.fragmented_bytes();
                let Some(evacuation) = census.evacuation() else { return Relocation::Finished };
                self.stage = Stage::Moving(evacuation);
                self.left = at_start(std::mem::take(&mut self.finished));
                Relocation::Unfinished
            }
            Stage::Moving(evacuation) => {
                self.report.moved = evacuation.moved;
                Relocation::Finished
            }
        }
    }

    /// Goes on without the shards that this stage has not finished.
    pub(super) fn give_up_rest(&mut self) {
        self.left.clear();
        self.report.is_partial = true;
    }

    pub(super) fn is_moving(&self) -> bool {
        matches!(self.stage, Stage::Moving(_))
    }

    pub(super) fn report(&self) -> Report {
        self.report
    }
}

fn at_start(shards: Vec<Reader>) -> VecDeque<(Reader, RelocationCursor)> {
    shards.into_iter().map(|shard| (shard, RelocationCursor::default())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_stays_shared_holds_up_no_other_and_can_be_given_up() {
        let exported = Reader::default();
        let _export = exported.detached();
        let mut pass = Pass::new(vec![exported, Reader::default()]);
        assert_eq!([pass.step(), pass.step()], [Relocation::Unfinished, Relocation::Shared]);
        pass.give_up_rest();
        assert_eq!(pass.step(), Relocation::Finished);
        assert!(pass.report().is_partial && pass.report().steps == 1);
    }
}
