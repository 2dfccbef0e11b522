//! The gRPC side of a watch stream.

use std::sync::Arc;

use super::chunks::Chunks;
use super::driver::Driver;
use crate::context::ServerContext;
use crate::grpc::{self, Body, RequestBody};
use crate::method::Method;
use crate::watch_hub::queue::Queue;

/// Opens a watch stream.
pub(crate) async fn watch(
    context: &Arc<ServerContext>,
    request: http::Request<RequestBody>,
) -> http::Response<Body> {
    grpc::stream(context, Method::Watch, request, |call, requests, requires_leader| {
        let queue = Queue::new(context.metrics.clone());
        let driver = Driver::new(context.clone(), queue.clone(), call);
        tokio::spawn(driver.run(requests, requires_leader));
        let context = context.clone();
        grpc::of_chunks(Chunks::new(queue.output(), move |revision| context.header(revision)))
    })
    .await
}
