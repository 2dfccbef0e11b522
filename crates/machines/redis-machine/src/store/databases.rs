//! The numbered databases of a shard.

use std::ops::{Deref, Index, IndexMut};

use super::database::Database;
use super::size::Size;
use crate::limits::DATABASES;

/// Nearly all clients use only the first, so the sums that every command needs skip those that were never written.
#[derive(Clone, Debug, Default)]
pub(crate) struct Databases {
    all: [Database; DATABASES],
    /// No database from this number on has been lent out for a change.
    untouched_from: usize,
}

impl Databases {
    pub(crate) fn get_mut(&mut self, db: usize) -> Option<&mut Database> {
        if db < DATABASES { Some(&mut self[db]) } else { None }
    }

    /// The first databases. All others are empty.
    pub(crate) fn touched(&self) -> &[Database] {
        &self.all[..self.untouched_from]
    }

    /// Of all keys together.
    pub(crate) fn sizes(&self) -> Size {
        self.touched().iter().fold(Size::default(), |sum, database| sum + database.sizes())
    }

    /// The number of a database that has stale indexes.
    pub(crate) fn first_with_stale_indexes(&self) -> Option<usize> {
        self.touched().iter().position(Database::has_stale_indexes)
    }
}

impl Deref for Databases {
    type Target = [Database; DATABASES];

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl Index<usize> for Databases {
    type Output = Database;

    fn index(&self, db: usize) -> &Database {
        &self.all[db]
    }
}

impl IndexMut<usize> for Databases {
    fn index_mut(&mut self, db: usize) -> &mut Database {
        self.untouched_from = self.untouched_from.max(db + 1);
        &mut self.all[db]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Blob, Entry, Value};

    #[test]
    fn sums_cover_every_database_that_was_written() {
        let mut databases = Databases::default();
        let entry = Entry::new(Value::String(Blob::new(b"value")), None, 0);
        for (count, db) in (1..).zip([3, 0, DATABASES - 1]) {
            databases.get_mut(db).unwrap().insert(b"key", entry.clone());
            assert_eq!(databases.sizes().unpacked, count * entry.size(b"key"));
        }
        assert!(databases.get_mut(DATABASES).is_none());
    }
}
