//! The KV service: everything is ordered, reads too.

use etcd_proto::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::kv_server::Kv;
use tokio_stream::Empty;
use tonic::{Request, Response, Status};

use crate::cluster::not_here;
use crate::{MESSAGE_BYTES_MAX, Proxy};

macro_rules! ordered {
    ($($method:ident: $request:ident => $response:ident;)*) => {
        #[tonic::async_trait]
        impl Kv for Proxy {
            type RangeStreamStream = Empty<Result<pb::RangeStreamResponse, Status>>;

            /// Clients then send a range.
            async fn range_stream(
                &self,
                _: Request<pb::RangeRequest>,
            ) -> Result<Response<Self::RangeStreamStream>, Status> {
                Err(not_here("range_stream"))
            }

            $(async fn $method(&self, request: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                self.order(request.into_inner(), async |channel, request| {
                    KvClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).$method(request).await
                })
                .await
            })*
        }
    };
}

ordered! {
    range: RangeRequest => RangeResponse;
    put: PutRequest => PutResponse;
    delete_range: DeleteRangeRequest => DeleteRangeResponse;
    txn: TxnRequest => TxnResponse;
    compact: CompactionRequest => CompactionResponse;
}
