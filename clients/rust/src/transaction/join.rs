//! One transaction across several services. Only the service that began it commits.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use tokio::time::Instant;

use super::open::Transaction;
use crate::client::Client;
use crate::error::{Error, Result};

/// The cluster's limit. It enforces the transaction's real time-out itself.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);

impl Transaction {
    /// Sends the writes so far, and returns the id with which another service can [join](Client::join).
    ///
    /// **Commit only after that service has reported success**, and never repeat the call to it within this transaction.
    ///
    /// # Errors
    /// [`Error::Invalid`] inside a savepoint, which could not undo the other service's work. Otherwise as for [`get`](Self::get).
    pub async fn share(&mut self) -> Result<String> {
        if self.savepoint_depth > 0 {
            return Err(Error::invalid("sharing", "a savepoint cannot undo the work of another service"));
        }
        self.send_writes().await?;
        Ok(self.id().to_owned())
    }
}

impl Client {
    /// Takes part in a transaction that another service has [shared](Transaction::share). Both must log in as the same user.
    ///
    /// ```no_run
    /// # async fn example(client: althing_client::Client, id_from_header: &str) -> althing_client::Result<()> {
    /// let mut part = client.join(id_from_header)?;
    /// part.put("stock/lamp", "9");
    /// part.finish().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed id. The first step tells whether the transaction is still open.
    pub fn join(&self, id: &str) -> Result<Joined> {
        if !id.starts_with("tx.") || !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'.') {
            return Err(Error::invalid("transaction id", "it does not come from `share`"));
        }
        Ok(Joined(Transaction::new(self.clone(), id.to_owned(), Instant::now() + TIMEOUT_MAX)))
    }
}

/// One service's part of a [`Transaction`], from [`Client::join`]. Dropping it aborts the whole transaction.
#[derive(Debug)]
#[must_use = "dropping a part aborts the whole transaction"]
pub struct Joined(Transaction);

impl Joined {
    /// Sends the writes and prepares the branches. They take effect when the service that began the transaction commits.
    ///
    /// # Errors
    /// [`Error::Aborted`] or [`Error::Refused`]. Report it to the calling service, which must not commit.
    pub async fn finish(mut self) -> Result<()> {
        self.0.prepare().await?;
        self.0.abort.disarm();
        Ok(())
    }
}

impl Deref for Joined {
    type Target = Transaction;

    fn deref(&self) -> &Transaction {
        &self.0
    }
}

impl DerefMut for Joined {
    fn deref_mut(&mut self) -> &mut Transaction {
        &mut self.0
    }
}
