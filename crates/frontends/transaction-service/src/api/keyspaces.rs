//! Which keyspaces a request reaches. The member that receives it must know, because the leader does not see the client's connection.

use serde::Deserialize;
use service_kit::outbox::Destination;
use service_kit::{ApiError, json};
use serving::http::Body;
use serving::routes::Pending;
use transaction_contract::operation::{Action, Operation, Target};

/// The field that all requests with operations have in common.
#[derive(Deserialize)]
struct AnyRequest {
    #[serde(default)]
    operations: Vec<Operation>,
}

/// The keyspaces that the operations in `body` read, write or publish to.
pub fn named_keyspaces(body: Body) -> Pending<'static, Result<Vec<String>, ApiError>> {
    Box::pin(async move {
        let AnyRequest { operations } = json::read(body).await?;
        Ok(operations.into_iter().filter_map(keyspace_of).collect())
    })
}

fn keyspace_of(operation: Operation) -> Option<String> {
    match (operation.target, operation.action) {
        (Target::Keyspace(name), _) => Some(name),
        (_, Action::Publish(publication)) => match publication.destination {
            Destination::Stream { keyspace, .. } | Destination::List { keyspace, .. } => Some(keyspace),
            Destination::Topic(_) => None,
        },
        _ => None,
    }
}
