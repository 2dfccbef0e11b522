//! A part of a transaction that can be undone alone.

use std::ops::{Deref, DerefMut};

use super::open::Transaction;

impl Transaction {
    /// Starts a part of the transaction that can be undone alone: its keys, its messages, and its SQL in every database.
    ///
    /// Savepoints nest. Undoing one keeps its reads and guards, and does not revive a transaction that has aborted.
    ///
    /// ```no_run
    /// # use althing_client::{Result, Transaction};
    /// # async fn add_gift(tx: &mut Transaction) -> Result<()> { Ok(()) }
    /// # async fn example(mut tx: Transaction) -> Result<()> {
    /// tx.put("orders/17", "placed");
    /// let mut attempt = tx.savepoint();
    /// match add_gift(&mut attempt).await {
    ///     Ok(()) => attempt.release(),
    ///     Err(_) => attempt.rollback(),
    /// }
    /// tx.commit().await?;
    /// # Ok(()) }
    /// ```
    pub fn savepoint(&mut self) -> Savepoint<'_> {
        let outer_depth = self.savepoint_depth;
        self.savepoint_depth += 1;
        Savepoint { outer_depth, earlier_writes: self.writes.len(), is_released: false, tx: self }
    }
}

/// A part of a [`Transaction`], from [`Transaction::savepoint`]. Dropping it undoes the work that was done through it.
#[derive(Debug)]
#[must_use = "dropping a savepoint undoes its work"]
pub struct Savepoint<'t> {
    tx: &'t mut Transaction,
    outer_depth: usize,
    earlier_writes: usize,
    is_released: bool,
}

impl Savepoint<'_> {
    /// Keeps the work, as a part of the transaction or savepoint around it.
    pub fn release(mut self) {
        self.is_released = true;
    }

    /// Undoes the work, as dropping does. A database keeps the work's row locks until its next use or the commit.
    pub fn rollback(self) {}
}

impl Drop for Savepoint<'_> {
    fn drop(&mut self) {
        self.tx.savepoint_depth = self.outer_depth;
        if self.is_released {
            self.tx.branches.iter_mut().for_each(|branch| branch.release_to(self.outer_depth));
        } else {
            self.tx.writes.truncate(self.earlier_writes);
            self.tx.branches.iter_mut().for_each(|branch| branch.roll_back_to(self.outer_depth));
        }
    }
}

impl Deref for Savepoint<'_> {
    type Target = Transaction;

    fn deref(&self) -> &Transaction {
        self.tx
    }
}

impl DerefMut for Savepoint<'_> {
    fn deref_mut(&mut self) -> &mut Transaction {
        self.tx
    }
}
