//! Answers that a command can do without. etcd lacks them, and a user may not be allowed to read them.

use client::Client;
use client::api::ApiFailure;
use report::failure::Failure;
use report::output;

/// Keeps only the failures of an Althing member that should have answered.
pub(crate) async fn unless_withheld<T>(
    client: &Client,
    answer: Result<Option<T>, ApiFailure>,
) -> Result<Option<T>, Failure> {
    match answer {
        Ok(found) => Ok(found),
        Err(ApiFailure::Refused { status, .. }) if status.is_client_error() => Ok(None),
        Err(_) if client.status().await.is_ok_and(|server| server.consensus.is_empty()) => Ok(None),
        Err(failure) => Err(failure.into()),
    }
}

/// The same, with a warning that `what` cannot be read.
pub(crate) async fn or_warn<T>(
    client: &Client,
    answer: Result<Option<T>, ApiFailure>,
    what: &str,
) -> Option<T> {
    unless_withheld(client, answer).await.unwrap_or_else(|failure| {
        output::warning(format_args!("cannot read {what}: {}", failure.what()));
        None
    })
}
