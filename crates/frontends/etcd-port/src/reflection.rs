//! gRPC server reflection, for `grpcurl` and similar tools.
//!
//! They get the description that the JSON gateway works with, where fields go by etcd's own names. It is put together for each
//! such call: those are rare.

use std::sync::Arc;

use etcd_proto::API_DESCRIPTION;
use http::{Request, Response};
use tonic_reflection::server::Builder;

use crate::context::ServerContext;
use crate::grpc::{Body, RequestBody, generated};
use crate::method::Method;

pub(crate) async fn answer(
    context: &Arc<ServerContext>,
    method: Method,
    request: Request<RequestBody>,
) -> Response<Body> {
    let api = Builder::configure().register_encoded_file_descriptor_set(API_DESCRIPTION);
    let described = "the build has written the description";
    match method {
        Method::ReflectAlpha => {
            generated(context, method, request, api.build_v1alpha().expect(described)).await
        }
        _ => generated(context, method, request, api.build_v1().expect(described)).await,
    }
}
