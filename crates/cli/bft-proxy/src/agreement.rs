//! Asking until enough replicas say the same.

use std::time::Duration;

use etcd_proto::ReplyMode;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::Proxy;
use crate::answer::{Answer, Said, is_about_the_command, refusal};
use crate::ballot::Ballot;

/// How long a replica may take to order something.
const ORDER_TIMEOUT: Duration = Duration::from_secs(7);
/// How long the others may take to bear it out: they execute it at almost the same time.
const RECALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The outcome is unknown, in etcd's words: clients do not repeat a write after it by themselves.
const TIMED_OUT: &str = "etcdserver: request timed out";

impl Proxy {
    /// Submits a command to one replica, once, and returns the result that `f + 1` replicas report.
    ///
    /// # Errors
    /// What they refuse alike, or that the outcome is unknown.
    pub(crate) async fn order<Q, A, Fut>(
        &self,
        message: Q,
        call: impl Fn(Channel, Request<Q>) -> Fut,
    ) -> Result<Response<A>, Status>
    where
        Q: Clone + Send + 'static,
        A: Answer,
        Fut: Future<Output = Result<Response<A>, Status>> + Send + 'static,
    {
        let first = self.replicas.first();
        // Whoever orders it could else answer with what came of the same words before, and the others would bear that out.
        let nonce = rand::random();
        let request = |mode: ReplyMode, timeout| {
            let mut request = Request::new(message.clone());
            mode.write(request.metadata_mut());
            request.set_timeout(timeout);
            request
        };
        let channels = self.replicas.all();
        let answered = call(channels[first].clone(), request(ReplyMode::Ordered(nonce), ORDER_TIMEOUT)).await;
        let mut ballot = Ballot::new(self.replicas.needed());
        match answered {
            Ok(answer) => ballot.count(Ok(answer.into_inner().common())),
            Err(status) if is_about_the_command(&status) => ballot.count(Err(refusal(&status))),
            Err(status) => {
                self.replicas.distrust(first);
                return Err(status);
            }
        };
        let others = (0..channels.len()).filter(|index| *index != first);
        let others = others
            .map(|index| call(channels[index].clone(), request(ReplyMode::Recall(nonce), RECALL_TIMEOUT)));
        let agreed = agree(ballot, A::common, others, RECALL_TIMEOUT).await;
        if agreed.is_none() {
            self.replicas.distrust(first);
        }
        respond(agreed)
    }

    /// Asks all replicas the same, and returns what `f + 1` answer alike; the header is one's own word.
    ///
    /// # Errors
    /// What they refuse alike, or that they do not agree.
    pub(crate) async fn ask<Q, A, Fut>(
        &self,
        message: Q,
        call: impl Fn(Channel, Request<Q>) -> Fut,
    ) -> Result<Response<A>, Status>
    where
        Q: Clone + Send + 'static,
        A: Answer,
        Fut: Future<Output = Result<Response<A>, Status>> + Send + 'static,
    {
        let all =
            self.replicas.all().iter().map(|channel| call(channel.clone(), Request::new(message.clone())));
        respond(agree(Ballot::new(self.replicas.needed()), A::timeless, all, ORDER_TIMEOUT).await)
    }
}

async fn agree<A: Answer, Fut>(
    mut ballot: Ballot<Said<A>>,
    comparable: fn(A) -> A,
    calls: impl Iterator<Item = Fut>,
    timeout: Duration,
) -> Option<Said<A>>
where
    Fut: Future<Output = Result<Response<A>, Status>> + Send + 'static,
{
    let mut answers: JoinSet<_> = calls.collect();
    let agreed = async {
        while let Some(answer) = answers.join_next().await {
            let mut header = None;
            let said = match answer {
                Ok(Ok(answer)) => {
                    let mut answer = answer.into_inner();
                    header = answer.header().copied();
                    Ok(comparable(answer))
                }
                Ok(Err(status)) if is_about_the_command(&status) => Err(refusal(&status)),
                Ok(Err(_)) | Err(_) => continue,
            };
            if let Some(mut agreed) = ballot.count(said) {
                // What is not compared is the last one's word; nothing rests on it.
                if let Ok(answer) = &mut agreed
                    && let (Some(own), Some(header)) = (answer.header(), header)
                {
                    *own = header;
                }
                return Some(agreed);
            }
        }
        None
    };
    tokio::time::timeout(timeout, agreed).await.ok().flatten()
}

fn respond<A>(agreed: Option<Said<A>>) -> Result<Response<A>, Status> {
    match agreed {
        Some(Ok(answer)) => Ok(Response::new(answer)),
        Some(Err((code, text))) => Err(Status::new(code, text)),
        None => Err(Status::new(Code::Unavailable, TIMED_OUT)),
    }
}
