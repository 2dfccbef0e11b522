//! Serves the test on which `althing members can-stop` rests.

use std::sync::Arc;

use api_types::commit_test::{CommitTest, CommitTestRequest, PATH};
use keyspaces::Keyspaces;
use service_kit::{ApiError, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler};
use tokio::sync::Mutex;
use types::NodeId;

pub(crate) fn route(keyspaces: &Keyspaces) -> Route {
    let operation =
        Operation::new("member", "testCommits", "Commit an empty entry through this member's replicas")
            .optional_body(Schema::of::<CommitTestRequest>())
            .response(200, "The outcome for each replica. No data has changed.", Schema::of::<CommitTest>());
    // Any user may ask, so the tests take turns.
    let keyspaces = Arc::new(Mutex::new(keyspaces.clone()));
    let answer = handler(&keyspaces, |keyspaces, _, request| test(keyspaces, request.into_body()));
    Route::post(PATH, Access::User, Some(operation), answer)
}

async fn test(keyspaces: Arc<Mutex<Keyspaces>>, body: Body) -> Outcome {
    let request: CommitTestRequest = json::read(body).await?;
    let stopping = request.stopping.map(|id| u64::from_str_radix(&id, 16).map(NodeId)).transpose();
    let stopping =
        stopping.map_err(|_| ApiError::invalid("stopping must be a member's id, in hexadecimal"))?;
    Ok(json::ok(&keyspaces.lock().await.test_commits(stopping).await))
}
