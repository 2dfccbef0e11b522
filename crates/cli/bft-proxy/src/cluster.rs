//! The parts of the Cluster and Maintenance services that clients need.

use bytes::Bytes;
use etcd_proto::{Grpc, Unary, decode, encode, etcdserverpb as pb};
use pb::alarm_request::AlarmAction;
use tonic::{Request, Response, Status};

use crate::Proxy;
use crate::agreement::Question;
use crate::routes::{Reply, unsupported};

/// Lists the members with the proxy's own client URL, as etcd's `grpc-proxy` does.
pub(crate) fn member_list(proxy: Proxy, request: Request<Bytes>) -> Result<Reply, Status> {
    let reply = proxy.ask(Question::of(&decode::<pb::MemberListRequest>(request.into_inner())?));
    Ok(Box::pin(async move {
        let mut list = pb::MemberListRequest::decode_response(reply.await?.into_inner())?;
        for member in &mut list.members {
            member.client_urls = vec![proxy.url.to_string()];
        }
        Ok(Response::new(encode(&list)))
    }))
}

/// Lists alarms. It does not raise or clear them.
pub(crate) fn alarm(proxy: Proxy, request: Request<Bytes>) -> Result<Reply, Status> {
    let request: pb::AlarmRequest = decode(request.into_inner())?;
    if request.action != i32::from(AlarmAction::Get) {
        return Err(unsupported("alarm"));
    }
    Ok(proxy.ask(Question::of(&request)))
}

/// Returns one replica's own status, unconfirmed.
pub(crate) fn status(proxy: Proxy, request: Request<Bytes>) -> Result<Reply, Status> {
    let replica = proxy.replicas.all()[proxy.replicas.first()].clone();
    Ok(Grpc::new(replica).unary_encoded(pb::StatusRequest::PATH, request))
}
