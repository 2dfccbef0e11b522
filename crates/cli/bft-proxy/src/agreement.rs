//! Asks the replicas until enough of them give the same reply.

use std::time::Duration;

use bytes::Bytes;
use etcd_proto::{Grpc, ReplyMode, Unary};
use tokio::task::JoinSet;
use tonic::{Request, Response, Status};

use crate::answer::{Answer, Comparison, Count, Tally, tally};
use crate::routes::Reply;
use crate::{MESSAGE_BYTES_MAX, Proxy};

/// How long a replica may take to order a request.
const ORDER_TIMEOUT: Duration = Duration::from_secs(7);
/// How long the others may take to confirm its reply. They execute the request at almost the same time.
const RECALL_TIMEOUT: Duration = Duration::from_secs(3);

/// etcd's text for an unknown outcome. Clients do not repeat a write after it by themselves.
const TIMED_OUT: &str = "etcdserver: request timed out";

/// An encoded request, with the functions that depend on its method.
#[derive(Clone)]
pub(crate) struct Question {
    pub(crate) message: Bytes,
    /// Sends it to one replica.
    pub(crate) send: fn(&Grpc, Request<Bytes>) -> Reply,
    /// Starts to count replies, of which the given number must match.
    pub(crate) tally: fn(usize, Comparison) -> Box<dyn Tally>,
}

impl Question {
    pub(crate) fn of<R: Unary<Response: Answer>>(request: &R) -> Question {
        Question {
            message: request.to_bytes(),
            send: |replica, request| replica.unary_encoded(R::PATH, request),
            tally: |needed, comparison| tally(needed, comparison, R::decode_response),
        }
    }
}

impl Proxy {
    /// Has one replica order a request (`SubmittedOnce`), and returns the result that `f + 1` replicas report (`MatchingReplies`).
    ///
    /// # Errors
    /// The refusal on which they agree, or that the outcome is unknown.
    pub(crate) fn order(&self, question: Question) -> Reply {
        let replicas = self.replicas.clone();
        Box::pin(async move {
            let first = replicas.first();
            // Without a nonce, a Byzantine replica could return the reply to an earlier, identical request, and the others would
            // confirm it.
            let nonce = rand::random();
            let send = |index: usize, mode: ReplyMode, timeout| {
                let mut request = Request::new(question.message.clone());
                mode.write(request.metadata_mut());
                request.set_timeout(timeout);
                let replica = Grpc::new(replicas.all()[index].clone());
                (question.send)(&replica.max_decoding_message_size(MESSAGE_BYTES_MAX), request)
            };
            let mut tally = (question.tally)(replicas.needed(), Comparison::Ordered);
            let reply = send(first, ReplyMode::Ordered(nonce), ORDER_TIMEOUT).await;
            if let Count::NoVote(status) = tally.count(reply.map(Response::into_inner)) {
                replicas.distrust(first);
                return Err(status);
            }
            let others = (0..replicas.all().len()).filter(|index| *index != first);
            let replies = others.map(|index| send(index, ReplyMode::Recall(nonce), RECALL_TIMEOUT)).collect();
            let agreed = agree(tally, replies, RECALL_TIMEOUT).await;
            if agreed.is_none() {
                replicas.distrust(first);
            }
            respond(agreed)
        })
    }

    /// Sends a request to all replicas, and returns the reply on which `f + 1` agree. Its header is one replica's.
    ///
    /// # Errors
    /// The refusal on which they agree, or that they do not agree.
    pub(crate) fn ask(&self, question: Question) -> Reply {
        let replicas = self.replicas.clone();
        Box::pin(async move {
            let mut replies = JoinSet::new();
            for replica in replicas.all() {
                replies.spawn((question.send)(
                    &Grpc::new(replica.clone()),
                    Request::new(question.message.clone()),
                ));
            }
            let tally = (question.tally)(replicas.needed(), Comparison::Unordered);
            respond(agree(tally, replies, ORDER_TIMEOUT).await)
        })
    }
}

async fn agree(
    mut tally: Box<dyn Tally>,
    mut replies: JoinSet<Result<Response<Bytes>, Status>>,
    timeout: Duration,
) -> Option<Result<Bytes, Status>> {
    let agreed = async {
        while let Some(joined) = replies.join_next().await {
            if let Ok(reply) = joined
                && let Count::Agreed(agreed) = tally.count(reply.map(Response::into_inner))
            {
                return Some(agreed);
            }
        }
        None
    };
    tokio::time::timeout(timeout, agreed).await.ok().flatten()
}

fn respond(agreed: Option<Result<Bytes, Status>>) -> Result<Response<Bytes>, Status> {
    agreed.unwrap_or_else(|| Err(Status::unavailable(TIMED_OUT))).map(Response::new)
}
