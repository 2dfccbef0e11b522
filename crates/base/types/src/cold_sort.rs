//! One compiled sort for all code that is off a request's path.
//!
//! The standard library compiles its sort again for each element type and each closure, at several KiB of machine code each. These
//! methods sort a list of indices through a trait object instead, which costs an allocation, and an indirect call for each comparison.

use std::cmp::Ordering;

/// Stable sorts with the same results as the slice's own.
pub trait ColdSort<T> {
    /// As [`slice::sort_by`].
    fn cold_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// As [`slice::sort_by_key`].
    fn cold_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.cold_sort_by(|left, right| key(left).cmp(&key(right)));
    }

    /// As [`slice::sort`].
    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        self.cold_sort_by(T::cmp);
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted_indices(self.len(), &mut |left, right| compare(&self[left], &self[right]));
        permute(order, &mut |left, right| self.swap(left, right));
    }
}

#[inline(never)]
fn sorted_indices(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..len).collect();
    order.sort_by(|left, right| compare(*left, *right));
    order
}

/// Moves the element at `order[i]` to `i`, one cycle of the permutation at a time.
#[inline(never)]
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut place = start;
        loop {
            // A place that points to itself is done.
            let source = std::mem::replace(&mut order[place], place);
            if source == start {
                break;
            }
            swap(place, source);
            place = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn the_order_is_that_of_the_standard_stable_sort() {
        let mut rng = Rng::new(7);
        for len in 0..200 {
            let mut sorted: Vec<(u64, usize)> = (0..len).map(|place| (rng.below(20), place)).collect();
            let mut expected = sorted.clone();
            expected.sort_by_key(|(key, _)| *key);
            sorted.cold_sort_by_key(|(key, _)| *key);
            assert_eq!(sorted, expected);

            sorted.reverse();
            sorted.cold_sort();
            assert_eq!(sorted, expected);
        }
    }
}
