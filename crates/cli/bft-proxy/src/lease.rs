//! The Lease service. Grants and revokes are ordered; the rest is asked of all replicas.

use std::pin::Pin;

use etcd_proto::etcdserverpb as pb;
use pb::lease_client::LeaseClient;
use pb::lease_server::Lease;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::Proxy;

/// Renewals of one stream that wait for their client.
const RENEWALS_MAX: usize = 64;

#[tonic::async_trait]
impl Lease for Proxy {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let mut request = request.into_inner();
        // A replica would draw the id, and each another.
        if request.id == 0 {
            request.id = rand::random_range(1..=i64::MAX);
        }
        self.order(
            request,
            |channel, request| async move { LeaseClient::new(channel).lease_grant(request).await },
        )
        .await
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let request = request.into_inner();
        self.order(request, |channel, request| async move {
            LeaseClient::new(channel).lease_revoke(request).await
        })
        .await
    }

    type LeaseKeepAliveStream =
        Pin<Box<dyn Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let (answers, output) = mpsc::channel(RENEWALS_MAX);
        let (proxy, mut requests) = (self.clone(), request.into_inner());
        tokio::spawn(async move {
            while let Ok(Some(request)) = requests.message().await {
                let answer = proxy.ask(request, renew).await.map(Response::into_inner);
                if answers.send(answer).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(output))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let request = request.into_inner();
        let ask = || {
            self.ask(request, |channel, request| async move {
                LeaseClient::new(channel).lease_time_to_live(request).await
            })
        };
        // The second may change while they answer.
        match ask().await {
            Err(status) if status.code() == Code::Unavailable => ask().await,
            answer => answer,
        }
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let request = request.into_inner();
        self.ask(
            request,
            |channel, request| async move { LeaseClient::new(channel).lease_leases(request).await },
        )
        .await
    }
}

/// Renews once, on a stream of its own.
async fn renew(
    channel: Channel,
    request: Request<pb::LeaseKeepAliveRequest>,
) -> Result<Response<pb::LeaseKeepAliveResponse>, Status> {
    let requests = tokio_stream::once(request.into_inner());
    let mut answers = LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner();
    let answer = answers.message().await?;
    answer.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended without a response"))
}
