//! gRPC's health-checking protocol: a member serves while it knows a leader, once it has caught up.

use std::sync::Arc;
use std::time::Duration;

use etcd_proto::health as pb;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::call::Call;
use crate::context::ServerContext;
use pb::health_check_response::ServingStatus;

/// How often a watched health is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(200);

type Answer = Result<pb::HealthCheckResponse, Status>;

pub(crate) async fn check(context: &ServerContext, _call: Call, request: pb::HealthCheckRequest) -> Answer {
    if !request.service.is_empty() {
        return Err(Status::not_found("unknown service"));
    }
    Ok(current(context).await)
}

/// Tells the health now, and whenever it changes.
pub(crate) async fn watch(
    context: &Arc<ServerContext>,
    _call: Call,
    request: pb::HealthCheckRequest,
) -> Result<ReceiverStream<Answer>, Status> {
    let (news, output) = mpsc::channel(1);
    if request.service.is_empty() {
        serving::spawn(tell(context.clone(), news));
    } else {
        // The protocol asks to go on, in case the service comes up one day; here none will.
        let unknown = pb::HealthCheckResponse { status: ServingStatus::ServiceUnknown.into() };
        news.try_send(Ok(unknown)).ok();
        let context = context.clone();
        serving::spawn(async move {
            tokio::select! { () = news.closed() => {}, () = context.stopped() => {} }
        });
    }
    Ok(ReceiverStream::new(output))
}

async fn tell(context: Arc<ServerContext>, news: mpsc::Sender<Answer>) {
    let mut told = None;
    loop {
        let health = current(&context).await;
        if told != Some(health) {
            told = Some(health);
            if news.send(Ok(health)).await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            () = news.closed() => return,
            () = context.stopped() => return,
        }
    }
}

async fn current(context: &ServerContext) -> pb::HealthCheckResponse {
    context.wait_for_hand_over().await;
    let is_serving =
        context.has_leader() && context.handle.waiting().is_none() && budget::withdrawal::cause().is_none();
    let status = if is_serving { ServingStatus::Serving } else { ServingStatus::NotServing };
    pb::HealthCheckResponse { status: status.into() }
}
