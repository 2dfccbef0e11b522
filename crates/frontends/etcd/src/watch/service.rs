//! The gRPC side of a watch stream.

use std::sync::Arc;

use super::driver::Driver;
use super::pieces::Pieces;
use super::queue::Queue;
use crate::front::Front;
use crate::grpc::{self, Body, Inbound, Method};

/// Opens a watch stream.
pub(crate) async fn watch(front: &Arc<Front>, request: http::Request<Inbound>) -> http::Response<Body> {
    grpc::stream(front, Method::Watch, request, |call, requests, demands_leader| {
        let queue = Queue::new(front.metrics.clone());
        let driver = Driver::new(front.clone(), queue.clone(), call);
        tokio::spawn(driver.run(requests, demands_leader));
        let front = front.clone();
        grpc::of_pieces(Pieces::new(queue.output(), move |revision| front.header(revision)))
    })
    .await
}
