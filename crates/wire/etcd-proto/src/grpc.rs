//! The one call path of all clients.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use http::uri::PathAndQuery;
use prost::Message;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

use crate::{BytesCodec, Call, Channel, Streaming, Unary, encode};

/// A gRPC client for any method. Its futures are boxed, so a caller's crate compiles none of their code.
#[derive(Clone, Debug)]
pub struct Grpc(tonic::client::Grpc<Channel>);

/// The requests of one call. Without this wrapper, rustc cannot prove that a call's future is `Send`.
struct Requests(BoxStream<'static, Bytes>);

impl Grpc {
    /// A client that compresses nothing and accepts responses of up to 4 MiB.
    pub fn new(channel: Channel) -> Grpc {
        Grpc(tonic::client::Grpc::new(channel))
    }

    /// Accepts responses of up to `limit` bytes.
    #[must_use]
    pub fn max_decoding_message_size(self, limit: usize) -> Grpc {
        Grpc(self.0.max_decoding_message_size(limit))
    }

    /// Compresses requests.
    #[must_use]
    pub fn send_compressed(self, encoding: CompressionEncoding) -> Grpc {
        Grpc(self.0.send_compressed(encoding))
    }

    /// Sends one encoded message to the method at `path`, and returns its encoded response.
    pub fn unary_encoded(
        &self,
        path: &'static str,
        request: Request<Bytes>,
    ) -> BoxFuture<'static, Result<Response<Bytes>, Status>> {
        let (mut client, request) = (self.clone(), request.map(|message| Requests(once(message))));
        Box::pin(async move {
            client.ready().await?;
            client.0.client_streaming(request, PathAndQuery::from_static(path), BytesCodec).await
        })
    }

    /// Sends a stream of encoded messages to the method at `path`, and returns the stream of its encoded responses.
    pub fn streaming_encoded(
        &self,
        path: &'static str,
        requests: Request<BoxStream<'static, Bytes>>,
    ) -> BoxFuture<'static, Result<Response<tonic::Streaming<Bytes>>, Status>> {
        let (mut client, requests) = (self.clone(), requests.map(Requests));
        Box::pin(async move {
            client.ready().await?;
            client.0.streaming(requests, PathAndQuery::from_static(path), BytesCodec).await
        })
    }

    pub(crate) fn unary<R: Unary>(&self, request: Request<R>) -> Call<R::Response> {
        Call::unary(
            self.unary_encoded(R::PATH, request.map(|message| message.to_bytes())),
            R::decode_response,
        )
    }

    pub(crate) fn server_streaming<T>(
        &self,
        path: &'static str,
        request: Request<impl Message>,
    ) -> Call<Streaming<T>> {
        Call::streaming(self.streaming_encoded(path, request.map(|message| once(encode(&message)))))
    }

    pub(crate) fn bidirectional<T>(
        &self,
        path: &'static str,
        requests: Request<impl Stream<Item: Message> + Send + 'static>,
    ) -> Call<Streaming<T>> {
        let requests = requests.map(|messages| messages.map(|message| encode(&message)).boxed());
        Call::streaming(self.streaming_encoded(path, requests))
    }

    async fn ready(&mut self) -> Result<(), Status> {
        self.0.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))
    }
}

fn once(message: Bytes) -> BoxStream<'static, Bytes> {
    stream::iter([message]).boxed()
}

impl Stream for Requests {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.0.poll_next_unpin(cx)
    }
}

/// The constructors and settings of a generated client, which wraps a [`Grpc`].
macro_rules! typed_client {
    ($client:ident) => {
        impl $client {
            /// A client on an existing connection.
            pub fn new(channel: impl Into<$crate::Channel>) -> Self {
                Self($crate::Grpc::new(channel.into()))
            }

            /// A client on a new connection to `http://HOST:PORT`.
            pub async fn connect(url: impl Into<bytes::Bytes>) -> Result<Self, tonic::transport::Error> {
                Ok(Self::new(tonic::transport::Endpoint::from_shared(url)?.connect().await?))
            }

            /// Accepts responses of up to `limit` bytes, instead of 4 MiB.
            #[must_use]
            pub fn max_decoding_message_size(self, limit: usize) -> Self {
                Self(self.0.max_decoding_message_size(limit))
            }

            /// Compresses requests.
            #[must_use]
            pub fn send_compressed(self, encoding: tonic::codec::CompressionEncoding) -> Self {
                Self(self.0.send_compressed(encoding))
            }
        }
    };
}
pub(crate) use typed_client;
