//! One watch from the watches of several replicas.
//!
//! ```text
//!   n1: 5 a │ 6 b │ 9 c          the next revision that f + 1 replicas tell next, with the same events
//!   n2: 5 a │ 9 c                ──▶ 5 a │ 6 b │ 9 c
//!   n3: 5 a │ 6 b
//! ```
//!
//! Each replica's own order counts: one that leaves something out tells a later revision next, and waits for company in vain.

use std::collections::VecDeque;

/// What replicas have told of a watch and the client has not got yet. `T` is what happened at one revision.
#[derive(Debug)]
pub(crate) struct Merge<T> {
    needed: usize,
    told: Vec<VecDeque<(i64, T)>>,
    last: i64,
}

/// A replica may be so many revisions ahead of what is agreed: this bounds the memory that a Byzantine replica can fill.
const AHEAD_MAX: usize = 16_384;

impl<T: PartialEq> Merge<T> {
    /// Everything from `start` on, when `needed` of `replicas` say it.
    pub fn new(replicas: usize, needed: usize, start: i64) -> Merge<T> {
        Merge { needed, told: (0..replicas).map(|_| VecDeque::new()).collect(), last: start - 1 }
    }

    /// Takes what happened at a revision, as a replica says.
    pub fn tell(&mut self, replica: usize, revision: i64, what: T) {
        let told = &mut self.told[replica];
        if revision > self.last && told.back().is_none_or(|(latest, _)| *latest < revision) {
            told.push_back((revision, what));
        }
    }

    /// Whether a replica may be listened to: it has to wait while it is far ahead of what is agreed.
    pub fn has_room(&self, replica: usize) -> bool {
        self.told[replica].len() < AHEAD_MAX
    }

    /// The next revision that is agreed on.
    pub fn next(&mut self) -> Option<(i64, T)> {
        for told in &mut self.told {
            while told.front().is_some_and(|(revision, _)| *revision <= self.last) {
                told.pop_front();
            }
        }
        let is_agreed = |front: &(i64, T)| {
            self.told.iter().filter(|told| told.front() == Some(front)).count() >= self.needed
        };
        let source = self.told.iter().position(|told| told.front().is_some_and(is_agreed))?;
        let agreed = self.told[source].pop_front()?;
        self.last = agreed.0;
        Some(agreed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(merge: &mut Merge<char>) -> Vec<(i64, char)> {
        std::iter::from_fn(|| merge.next()).collect()
    }

    #[test]
    fn what_one_leaves_out_is_told_all_the_same() {
        let mut merge = Merge::new(4, 2, 5);
        merge.tell(0, 5, 'a');
        merge.tell(0, 9, 'c');
        merge.tell(1, 5, 'a');
        merge.tell(1, 6, 'b');
        assert_eq!(all(&mut merge), [(5, 'a')]);
        merge.tell(1, 9, 'c');
        assert_eq!(all(&mut merge), [], "9 would leave out 6, if that is true");
        merge.tell(2, 5, 'a');
        merge.tell(2, 6, 'b');
        assert_eq!(all(&mut merge), [(6, 'b'), (9, 'c')]);
    }

    #[test]
    fn what_one_makes_up_is_told_nobody() {
        let mut merge = Merge::new(4, 2, 1);
        for replica in [1, 2] {
            merge.tell(0, 1, 'x');
            merge.tell(replica, 2, 'b');
        }
        assert_eq!(all(&mut merge), [(2, 'b')]);
        merge.tell(0, 2, 'b');
        merge.tell(0, 1, 'y');
        assert_eq!(all(&mut merge), [], "nothing is told twice, or backwards");
    }

    #[test]
    fn whoever_is_far_ahead_waits_for_the_others() {
        let mut merge = Merge::new(4, 2, 1);
        (1..=AHEAD_MAX as i64).for_each(|revision| merge.tell(3, revision, 'x'));
        assert!(!merge.has_room(3) && merge.has_room(2));
        merge.tell(2, 1, 'x');
        assert_eq!(all(&mut merge), [(1, 'x')]);
        assert!(merge.has_room(3));
    }
}
