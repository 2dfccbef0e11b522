//! Visits the allocations that hold the data, a few at a time, and moves those that the caller chooses. No command can tell.
//!
//! Each part of the store has a method `relocate`, which starts at a rank, and returns the rank at which to go on if it has not finished.
//! It always gets past the rank at which it starts. What a clone shares is left out, since a copy would free nothing.

use std::sync::Arc;

use super::size::reserved_size;

/// A step visits this many allocations, in a fraction of a millisecond.
const WORK_PER_STEP: usize = 2_000;

/// Copying this much takes about as long as a visit.
const BYTES_PER_VISIT: usize = 128;

/// One block of the allocator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allocation {
    /// Of one of its bytes.
    pub address: usize,
    /// Its size, rounded up as the allocator does.
    pub bytes: usize,
}

/// Chooses what [`Reader::relocate`](crate::Reader::relocate) moves.
pub trait Mover {
    /// Sees an allocation, and returns whether to move it.
    fn visit(&mut self, allocation: Allocation) -> bool;

    /// Sees where the last one has moved to.
    fn moved_to(&mut self, allocation: Allocation);
}

/// One step of a walk over the data.
pub(crate) struct Walk<'a> {
    mover: &'a mut dyn Mover,
    work_left: usize,
    /// Where the step begins in the value of its first key. Afterwards, where it has stopped in that of its last.
    pub(super) element: usize,
}

/// Where a walk goes on in one database.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Resume {
    /// At a key. Unlike its rank, its hash stays the same while other keys come and go.
    Key { hash: u32, equal_hashes_before: usize, element: usize },
    /// At this rank among the expiry times.
    Deadline(usize),
}

impl Default for Resume {
    fn default() -> Resume {
        Resume::Key { hash: 0, equal_hashes_before: 0, element: 0 }
    }
}

impl<'a> Walk<'a> {
    pub(crate) fn new(mover: &'a mut dyn Mover) -> Walk<'a> {
        Walk { mover, work_left: WORK_PER_STEP, element: 0 }
    }

    /// Counts a visit, and returns whether the step has done enough.
    pub(super) fn should_stop(&mut self) -> bool {
        self.work_left = self.work_left.saturating_sub(1);
        self.work_left == 0
    }

    /// Relocates the `children` of a tree's node from the rank `from` on. Each holds `len` ranks.
    pub(super) fn children<C>(
        &mut self,
        children: &mut Vec<C>,
        from: usize,
        len: impl Fn(&C) -> usize,
        relocate: impl Fn(&mut C, usize, &mut Walk<'_>) -> Option<usize>,
    ) -> Option<usize> {
        if from == 0 {
            self.vec(children);
        }
        let mut start = 0;
        for child in children {
            let end = start + len(child);
            if start > from && self.should_stop() {
                return Some(start);
            }
            if end > from
                && let Some(next) = relocate(child, from.saturating_sub(start), self)
            {
                return Some(start + next);
            }
            start = end;
        }
        None
    }

    /// The content of a node, unless it is shared. The node itself is visited by the step that starts at its rank 0.
    pub(super) fn node<'n, T: Clone>(&mut self, node: &'n mut Arc<T>, from: usize) -> Option<&'n mut T> {
        Arc::get_mut(node)?;
        if from == 0 {
            let place = |node: &Arc<T>| (Arc::as_ptr(node).addr(), 2 * size_of::<usize>() + size_of::<T>());
            self.offer(node, place, |node| {
                // With only a weak reference besides, `make_mut` moves the content to a new allocation, and clones nothing.
                let _old = Arc::downgrade(node);
                Arc::make_mut(node);
            });
        }
        Arc::get_mut(node)
    }

    pub(super) fn bytes(&mut self, bytes: &mut triomphe::Arc<[u8]>) {
        let place = |bytes: &triomphe::Arc<[u8]>| (bytes.as_ptr().addr(), size_of::<usize>() + bytes.len());
        // The count is in the allocation, so it is read only for one that is to move.
        self.offer(bytes, place, |bytes| {
            if bytes.is_unique() {
                *bytes = bytes[..].into();
            }
        });
    }

    pub(super) fn vec<T>(&mut self, items: &mut Vec<T>) {
        if !items.is_empty() {
            self.offer(
                items,
                |items| (items.as_ptr().addr(), items.capacity() * size_of::<T>()),
                |items| {
                    let mut moved = Vec::with_capacity(items.capacity());
                    moved.append(items);
                    *items = moved;
                },
            );
        }
    }

    pub(super) fn boxed<T: Default>(&mut self, content: &mut Box<T>) {
        self.offer(
            content,
            |content| (std::ptr::from_ref::<T>(content).addr(), size_of::<T>()),
            |content| {
                let moved = Box::new(std::mem::take::<T>(content));
                drop(std::mem::replace(content, moved));
            },
        );
    }

    /// `place` gives the address and the requested size of what `owner` holds, and `reallocate` moves that.
    fn offer<T>(
        &mut self,
        owner: &mut T,
        place: impl Fn(&T) -> (usize, usize),
        reallocate: impl FnOnce(&mut T),
    ) {
        let allocation = |(address, bytes): (usize, usize)| Allocation {
            address,
            bytes: reserved_size(bytes as u64) as usize,
        };
        let old = allocation(place(owner));
        if self.mover.visit(old) {
            reallocate(owner);
            let new = allocation(place(owner));
            if new != old {
                self.work_left = self.work_left.saturating_sub(1 + new.bytes / BYTES_PER_VISIT);
                self.mover.moved_to(new);
            }
        }
    }
}

/// Relocates what follows a part of `len` ranks, as if both were one. `from` and the result count from the start of that part.
pub(super) fn after(len: usize, from: usize, relocate: impl FnOnce(usize) -> Option<usize>) -> Option<usize> {
    relocate(from.saturating_sub(len)).map(|next| len + next)
}
