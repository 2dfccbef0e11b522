//! Who the members are, and how they do: asked of the replicas, as far as clients need it.

use std::pin::Pin;

use etcd_proto::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;
use pb::cluster_client::ClusterClient;
use pb::cluster_server::Cluster;
use pb::maintenance_client::MaintenanceClient;
use pb::maintenance_server::Maintenance;
use tokio_stream::Stream;
use tonic::{Request, Response, Status};

use crate::Proxy;

/// A service of which the methods after `refused` are not offered here.
macro_rules! service {
    (impl $service:ident { $($offered:tt)* } refused { $($method:ident: $request:ident => $response:ident;)* }) => {
        #[tonic::async_trait]
        impl $service for Proxy {
            $($offered)*
            $(async fn $method(&self, _: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                Err(not_here(stringify!($method)))
            })*
        }
    };
}

service! {
    impl Cluster {
        /// The members; whoever wants to reach one of them reaches the proxy, as with etcd's `grpc-proxy`.
        async fn member_list(
            &self,
            request: Request<pb::MemberListRequest>,
        ) -> Result<Response<pb::MemberListResponse>, Status> {
            let request = request.into_inner();
            let members =
                self.ask(request, |channel, request| async move { ClusterClient::new(channel).member_list(request).await });
            let mut members = members.await?;
            for member in &mut members.get_mut().members {
                member.client_urls = vec![self.url.to_string()];
            }
            Ok(members)
        }
    }
    refused {
        member_add: MemberAddRequest => MemberAddResponse;
        member_remove: MemberRemoveRequest => MemberRemoveResponse;
        member_update: MemberUpdateRequest => MemberUpdateResponse;
        member_promote: MemberPromoteRequest => MemberPromoteResponse;
    }
}

service! {
    impl Maintenance {
        async fn alarm(
            &self,
            request: Request<pb::AlarmRequest>,
        ) -> Result<Response<pb::AlarmResponse>, Status> {
            let request = request.into_inner();
            if request.action != i32::from(AlarmAction::Get) {
                return Err(not_here("alarm"));
            }
            self.ask(request, |channel, request| async move { MaintenanceClient::new(channel).alarm(request).await }).await
        }

        /// One replica's word about itself.
        async fn status(
            &self,
            request: Request<pb::StatusRequest>,
        ) -> Result<Response<pb::StatusResponse>, Status> {
            MaintenanceClient::new(self.replicas.all()[self.replicas.first()].clone()).status(request).await
        }

        type SnapshotStream = Pin<Box<dyn Stream<Item = Result<pb::SnapshotResponse, Status>> + Send>>;

        async fn snapshot(
            &self,
            _: Request<pb::SnapshotRequest>,
        ) -> Result<Response<Self::SnapshotStream>, Status> {
            Err(not_here("snapshot"))
        }
    }
    refused {
        defragment: DefragmentRequest => DefragmentResponse;
        hash: HashRequest => HashResponse;
        hash_kv: HashKvRequest => HashKvResponse;
        move_leader: MoveLeaderRequest => MoveLeaderResponse;
        downgrade: DowngradeRequest => DowngradeResponse;
    }
}

/// Operators speak to the members themselves.
pub(crate) fn not_here(method: &str) -> Status {
    Status::unimplemented(format!("the proxy does not support {method}; send it to a cluster member"))
}
