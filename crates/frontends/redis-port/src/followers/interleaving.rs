//! The order in which the streams of a follower's shards were sent. It turns the follower's offset, their sum, back into one for each.

use std::collections::VecDeque;

/// A follower that is more changes of shard behind than this cannot resume.
const RUNS_MAX: usize = 1 << 14;

#[derive(Debug)]
pub(super) struct Interleaving {
    /// How far each stream has been sent.
    offsets: Vec<u64>,
    /// Oldest first.
    runs: VecDeque<Run>,
}

#[derive(Debug)]
struct Run {
    part: usize,
    len: u64,
}

impl Interleaving {
    pub(super) fn new(offsets: Vec<u64>) -> Interleaving {
        Interleaving { offsets, runs: VecDeque::new() }
    }

    /// The follower's offset once it has all that was sent.
    pub(super) fn total(&self) -> u64 {
        self.offsets.iter().sum()
    }

    pub(super) fn push(&mut self, part: usize, len: u64) {
        self.offsets[part] += len;
        match self.runs.back_mut().filter(|last| last.part == part) {
            Some(last) => last.len += len,
            None => self.runs.push_back(Run { part, len }),
        }
        if self.runs.len() > RUNS_MAX {
            self.runs.pop_front();
        }
    }

    /// How much of each stream a follower at `total` has. `None` if that has not been sent, or is forgotten.
    pub(super) fn offsets_at(&self, total: u64) -> Option<Vec<u64>> {
        let (mut unread, mut offsets) = (self.total().checked_sub(total)?, self.offsets.clone());
        let mut runs = self.runs.iter().rev();
        while unread > 0 {
            let run = runs.next()?;
            offsets[run.part] -= run.len.min(unread);
            unread -= run.len.min(unread);
        }
        Some(offsets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_is_split_in_the_order_of_sending() {
        let mut sent = Interleaving::new(vec![100, 10]);
        [(0, 5), (0, 5), (1, 7), (0, 3)].into_iter().for_each(|(part, len)| sent.push(part, len));
        for (total, offsets) in [
            (109, None),
            (110, Some([100, 10])),
            (117, Some([107, 10])),
            (122, Some([110, 12])),
            (130, Some([113, 17])),
            (131, None),
        ] {
            assert_eq!(sent.offsets_at(total), offsets.map(Vec::from), "at {total}");
        }
    }
}
