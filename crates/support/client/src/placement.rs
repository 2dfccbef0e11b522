//! Reads where a cluster's replicas are.

use api_types::placement::{PATH, Placement};
use futures_util::future::BoxFuture;
use http::StatusCode;
use report::failure::Failure;

use crate::api::{ApiFailure, unless_not_found};
use crate::connect::Client;

impl Client {
    /// The placement as the first member that answers knows it, which needs no quorum. `None` from etcd.
    ///
    /// # Errors
    /// It could not be asked.
    pub fn try_known_placement(&self) -> BoxFuture<'_, Result<Option<Placement>, ApiFailure>> {
        Box::pin(async move { unless_not_found(self.api_get(&format!("{PATH}?local=true")).await) })
    }

    /// The placement with every acknowledged change; with `drained`, as if that member were being drained.
    ///
    /// # Errors
    /// The cluster refuses, or does not answer.
    pub fn placement(&self, drained: Option<u64>) -> BoxFuture<'_, Result<Placement, Failure>> {
        Box::pin(async move {
            let query = drained.map(|id| format!("?drain={id:x}")).unwrap_or_default();
            self.api_get(&format!("{PATH}{query}")).await.map_err(failure)
        })
    }
}

/// A server without the APIs for keyspaces answers 404 in plain text.
pub fn failure(failure: ApiFailure) -> Failure {
    match failure {
        ApiFailure::Refused { status: StatusCode::NOT_FOUND, code, .. } if code.is_empty() => Failure::new(
            "this endpoint does not manage keyspaces: it is a keyspace's own port, etcd, or an older althing",
        )
        .next("--endpoints with the client port of an upgraded member"),
        other => other.into(),
    }
}
