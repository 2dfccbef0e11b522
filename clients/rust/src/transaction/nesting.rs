//! Keeps the work of [`transact`](crate::Begin::transact) and [`once`](crate::Begin::once) from beginning a second transaction unasked.
//!
//! That one would commit although the first aborts, and again with each repetition of the work.

use crate::error::{Error, Result};

tokio::task_local! {
    static IS_IN_WORK: bool;
}

/// Runs `future` apart from the work of [`transact`](crate::Begin::transact) or [`once`](crate::Begin::once) around it. A transaction that
/// it begins commits alone, even if that work aborts.
pub async fn outside<T>(future: impl Future<Output = T>) -> T {
    IS_IN_WORK.scope(false, future).await
}

pub(super) async fn inside<T>(work: impl Future<Output = T>) -> T {
    IS_IN_WORK.scope(true, work).await
}

pub(super) fn check_is_outside() -> Result<()> {
    if IS_IN_WORK.try_with(|is_in_work| *is_in_work) == Ok(true) {
        let advice = "pass `&mut Transaction` to take part in the one around it, or commit it alone in `althing_client::outside`";
        return Err(Error::invalid("nested transaction", advice));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Client;

    #[tokio::test]
    async fn work_begins_another_transaction_only_outside() {
        let client = Client::builder().endpoints(["127.0.0.1:1"]).retry_for(Duration::ZERO).build().unwrap();
        let begin = async || client.begin().await.map(drop);
        let submit = async || client.submit("id", &serde_json::json!({})).await.map(drop);

        assert!(matches!(inside(begin()).await, Err(Error::Invalid { .. })));
        assert!(matches!(inside(submit()).await, Err(Error::Invalid { .. })));
        // These are sent, and nobody listens.
        assert!(matches!(inside(outside(begin())).await, Err(Error::Unavailable { .. })));
        assert!(matches!(begin().await, Err(Error::Unavailable { .. })));
    }
}
