//! Lets another thread move the data within memory, in short steps between entries. The replicated state stays as it is.

use crate::reader::Reader;
use crate::store::{Mover, Resume, Walk};

/// How far a walk over a shard's data has come. By default, at the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct RelocationCursor {
    db: usize,
    resume: Resume,
}

/// The result of one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relocation {
    /// More is left.
    Unfinished,
    /// The walk has reached the end.
    Finished,
    /// Nothing was done, because a checkpoint or a long read shares the data.
    Shared,
}

impl Reader {
    /// Shows `mover` the next allocations of the keys and their values, and moves those that it chooses. It waits for the state's lock,
    /// and holds it for a fraction of a millisecond. A key that exists throughout a walk is visited.
    pub fn relocate(&self, cursor: &mut RelocationCursor, mover: &mut dyn Mover) -> Relocation {
        let mut state = self.write();
        if state.has_clones() {
            return Relocation::Shared;
        }
        let mut walk = Walk::new(mover);
        while cursor.db < state.databases.touched().len() {
            let database = &mut state.databases[cursor.db];
            if let Some(resume) = database.relocate(cursor.resume, &mut walk) {
                cursor.resume = resume;
                return Relocation::Unfinished;
            }
            *cursor = RelocationCursor { db: cursor.db + 1, resume: Resume::default() };
        }
        Relocation::Finished
    }
}
