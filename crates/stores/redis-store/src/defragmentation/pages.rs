//! Which of the allocator's pages are sparse, judged by the addresses of the values in them.
//!
//! mimalloc keeps blocks of one size class in a page, returns a page only when it is empty, and fills one page before it takes the next.
//! So a page that a moved value lands in is about to be full, and is left alone from then on. In the end every sparse page is full or empty.
//! If the allocator's pages differ from these, values are moved to less effect, and nothing else changes.

use std::collections::{HashMap, HashSet};

use redis_machine::{Allocation, Mover};

/// The largest block of each kind of page, and the size of that page, which is also its alignment. A larger block has a page to itself.
const PAGE_KINDS: [(usize, usize); 3] = [(10 << 10, 64 << 10), (80 << 10, 512 << 10), (512 << 10, 4 << 20)];

/// A page is sparse if less of it is in use.
const DENSE_PERCENT: usize = 80;

/// Moving is worth it from this much free space in sparse pages on, or from one part in [`FRAGMENTED_SHARE_MIN`] of the data if that is more.
const FRAGMENTED_BYTES_MIN: u64 = 4 << 20;
const FRAGMENTED_SHARE_MIN: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Page {
    number: usize,
    bytes: usize,
}

/// Sums up the live bytes of each page. It moves nothing.
#[derive(Debug, Default)]
pub(super) struct Census {
    live_bytes: HashMap<Page, usize>,
}

/// Moves what lies in sparse pages.
#[derive(Debug)]
pub(super) struct Evacuation {
    sources: HashSet<Page>,
    pub(super) moved: u64,
}

impl Page {
    fn of(allocation: Allocation) -> Option<Page> {
        let (_, bytes) = PAGE_KINDS.into_iter().find(|(block_max, _)| allocation.bytes <= *block_max)?;
        Some(Page { number: allocation.address / bytes, bytes })
    }
}

impl Census {
    /// The free space of the sparse pages.
    pub(super) fn fragmented_bytes(&self) -> u64 {
        self.sparse().map(|(page, live_bytes)| (page.bytes - live_bytes) as u64).sum()
    }

    /// `None` if there is too little to gain.
    pub(super) fn evacuation(&self) -> Option<Evacuation> {
        let live_bytes = self.live_bytes.values().sum::<usize>() as u64;
        (self.fragmented_bytes() >= FRAGMENTED_BYTES_MIN.max(live_bytes / FRAGMENTED_SHARE_MIN))
            .then(|| Evacuation { sources: self.sparse().map(|(page, _)| page).collect(), moved: 0 })
    }

    fn sparse(&self) -> impl Iterator<Item = (Page, usize)> {
        let pages = self.live_bytes.iter().map(|(page, live_bytes)| (*page, *live_bytes));
        pages.filter(|(page, live_bytes)| *live_bytes < page.bytes / 100 * DENSE_PERCENT)
    }
}

impl Mover for Census {
    fn visit(&mut self, allocation: Allocation) -> bool {
        if let Some(page) = Page::of(allocation) {
            *self.live_bytes.entry(page).or_default() += allocation.bytes;
        }
        false
    }

    fn moved_to(&mut self, _: Allocation) {}
}

impl Mover for Evacuation {
    fn visit(&mut self, allocation: Allocation) -> bool {
        Page::of(allocation).is_some_and(|page| self.sources.contains(&page))
    }

    fn moved_to(&mut self, allocation: Allocation) {
        self.moved += 1;
        if let Some(page) = Page::of(allocation) {
            self.sources.remove(&page);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;

    /// One size class of an allocator that fills any page with a free block before it takes another.
    struct Heap {
        block_bytes: usize,
        blocks_per_page: usize,
        /// The blocks in use, by page.
        used: Vec<usize>,
        current: usize,
        rng: Rng,
    }

    impl Heap {
        /// Fills 200 pages, and frees all blocks but `percent`. Returns the page of each that is left, in random order.
        fn fragmented(block_bytes: usize, percent: u32, seed: u64) -> (Heap, Vec<usize>) {
            let page_bytes = Page::of(Allocation { address: 0, bytes: block_bytes }).unwrap().bytes;
            let (blocks_per_page, mut rng) = (page_bytes / block_bytes, Rng::new(seed));
            let mut values = Vec::from_iter((0..200 * blocks_per_page).map(|block| block / blocks_per_page));
            values.retain(|_| rng.below(100) < percent.into());
            values.sort_by_cached_key(|_| rng.below(u64::MAX));
            let mut used = vec![0; 200];
            values.iter().for_each(|page| used[*page] += 1);
            (Heap { block_bytes, blocks_per_page, used, current: 0, rng }, values)
        }

        fn allocation(&self, page: usize) -> Allocation {
            Allocation { address: page * self.blocks_per_page * self.block_bytes, bytes: self.block_bytes }
        }

        fn allocate(&mut self) -> usize {
            if self.used[self.current] == self.blocks_per_page {
                let open = |page: &usize| (1..self.blocks_per_page).contains(&self.used[*page]);
                let open = Vec::from_iter((0..self.used.len()).filter(open));
                let fresh = self.used.iter().position(|used| *used == 0);
                self.current = self.rng.pick(&open).copied().or(fresh).unwrap();
            }
            self.used[self.current] += 1;
            self.current
        }

        fn census(&self, values: &[usize]) -> Census {
            let mut census = Census::default();
            values.iter().for_each(|page| assert!(!census.visit(self.allocation(*page))));
            census
        }
    }

    #[test]
    fn one_pass_leaves_nearly_every_sparse_page_full_or_empty() {
        for (seed, (block_bytes, percent)) in
            (0..).zip([(1 << 10, 8), (1 << 10, 50), (8 << 10, 20), (32 << 10, 30), (256 << 10, 8)])
        {
            let (mut heap, mut values) = Heap::fragmented(block_bytes, percent, seed);
            let mut evacuation = heap.census(&values).evacuation().unwrap();
            for page in &mut values {
                if evacuation.visit(heap.allocation(*page)) {
                    let source = std::mem::replace(page, heap.allocate());
                    heap.used[source] -= 1;
                    evacuation.moved_to(heap.allocation(*page));
                }
            }
            let resident = heap.used.iter().filter(|used| **used > 0).count();
            let needed = values.len().div_ceil(heap.blocks_per_page);
            assert!(resident <= needed + 1, "{block_bytes}, {percent} %: {resident} pages for {needed}");
            assert!(heap.census(&values).evacuation().is_none());
        }
    }

    #[test]
    fn dense_pages_and_blocks_with_a_page_of_their_own_are_left_alone() {
        let (heap, values) = Heap::fragmented(1 << 10, 95, 0);
        let mut census = heap.census(&values);
        census.visit(Allocation { address: 1 << 40, bytes: 1 << 20 });
        assert_eq!(census.fragmented_bytes(), 0);
        assert!(census.evacuation().is_none());
    }
}
