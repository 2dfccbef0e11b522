//! Tries what an import needs of a source, with commands that change nothing.

use std::io;

use futures_util::future::LocalBoxFuture;

use super::connection::allowed;
use super::fence::Fencing;
use super::primary::{Primary, primaries};
use super::scan;
use super::source::Server;
use crate::endpoint::Endpoint;

/// The best import that all primaries of a source allow. Each text says why there is no better one.
pub enum WayIn {
    /// As a replica, with a pause and a fence at the cut-over.
    Fenced,
    /// As a replica, whose writers must stop for the cut-over.
    Unfenced(String),
    /// By `SCAN` and `DUMP`.
    Scan(String),
    /// The same, but without `--follow`.
    Once(String),
    /// Only from exported files.
    Files(String),
}

impl WayIn {
    /// Asks the source.
    ///
    /// # Errors
    /// A primary cannot be asked now.
    pub fn find(endpoint: &Endpoint) -> LocalBoxFuture<'_, io::Result<WayIn>> {
        Box::pin(async move {
            let primaries = match allowed(primaries(&Server(endpoint.clone())).await)? {
                Ok(primaries) => primaries,
                Err(why) => return Ok(WayIn::Files(why)),
            };
            if let Some(why) = replication_refusal(&primaries).await? {
                for primary in &primaries {
                    if let Some(other) = scan::refusal(primary).await? {
                        return Ok(WayIn::Files(format!("{why}, and {other}")));
                    }
                }
                if primaries[0].connect().await?.info().await?.is_replica() {
                    return Ok(WayIn::Once(format!("it is a replica, and {why}")));
                }
                return Ok(WayIn::Scan(why));
            }
            Ok(match Fencing::find(&primaries).await? {
                Fencing::WithPause => WayIn::Fenced,
                Fencing::WithoutPause(why) | Fencing::Refused(why) => WayIn::Unfenced(why),
            })
        })
    }
}

/// Why one of them would refuse a replica.
pub(super) async fn replication_refusal(primaries: &[Primary]) -> io::Result<Option<String>> {
    for primary in primaries {
        if let Some(why) = primary.replication_refusal().await? {
            return Ok(Some(why));
        }
    }
    Ok(None)
}
