//! Names the servers that have followed a keyspace, and that its restore or deletion has cut off.

use api_types::health::Condition;
use api_types::keyspace::CHANGE_TIMEOUT;
use api_types::rdb::cut_off_path;
use client::Client;
use client::api::unless_not_found;
use futures_util::future::LocalBoxFuture;
use report::failure::Failure;
use report::output;

/// What `doctor` says of the servers that are cut off from `keyspace`. Members of release 0.8.0 know of none.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub fn cut_off_from<'a>(
    client: &'a Client,
    keyspace: &'a str,
) -> LocalBoxFuture<'a, Result<Vec<Condition>, Failure>> {
    Box::pin(async move {
        let cluster = client.in_keyspace(keyspaces::DEFAULT).with_timeout(CHANGE_TIMEOUT);
        Ok(unless_not_found(cluster.api_get(&cut_off_path(keyspace)).await)?.unwrap_or_default())
    })
}

/// Prints them as warnings, each with the command that connects it again. It cannot fail, because the keyspace has changed by now.
pub fn warn_of_cut_off<'a>(client: &'a Client, keyspace: &'a str) -> LocalBoxFuture<'a, ()> {
    Box::pin(async move {
        match cut_off_from(client, keyspace).await {
            Ok(conditions) => {
                for Condition { cause, advice, .. } in conditions {
                    output::warning(format_args!("{cause}: {advice}"));
                }
            }
            Err(failure) => output::warning(format_args!(
                "cannot tell whether a fallback or a follower is cut off, so run `althing doctor`: {}",
                failure.what()
            )),
        }
    })
}
