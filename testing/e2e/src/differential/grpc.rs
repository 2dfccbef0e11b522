//! The same requests as gRPC: from and to JSON by the description of the API.

use std::time::Duration;

use anyhow::Context;
use bytes::{Buf, BufMut, Bytes};
use http::uri::PathAndQuery;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, SerializeOptions};
use serde_json::Value;
use tokio::runtime::Handle;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Status, transport};

use super::answer::Answer;
use super::generate::Request;
use super::{ANSWER_TIMEOUT, Client};

/// A client of one port.
pub struct Channel {
    runtime: Handle,
    channel: transport::Channel,
    api: DescriptorPool,
}

impl Channel {
    pub fn new(runtime: Handle, port: u16) -> anyhow::Result<Channel> {
        let endpoint = transport::Endpoint::from_shared(format!("http://127.0.0.1:{port}"))?;
        let channel = runtime.block_on(endpoint.connect())?;
        Ok(Channel { runtime, channel, api: DescriptorPool::decode(etcd_proto::API_DESCRIPTION)? })
    }

    fn rpc(&self, path: &str) -> anyhow::Result<MethodDescriptor> {
        let (service, name) = path.split_once('/').context("a path has two parts")?;
        let service = self.api.get_service_by_name(service).context("the service is known")?;
        service.methods().find(|rpc| rpc.name() == name).context("the method is known")
    }
}

impl Client for Channel {
    fn send(&mut self, request: &Request, token: Option<&str>, silence: Duration) -> anyhow::Result<Answer> {
        let rpc = self.rpc(request.rpc)?;
        let message = match DynamicMessage::deserialize(rpc.input(), request.body.clone()) {
            Ok(message) => Bytes::from(message.encode_to_vec()),
            Err(error) => return Ok(Answer::refused(-1, &error.to_string())),
        };
        let path: PathAndQuery = format!("/{}", request.rpc).parse()?;
        let mut call = tonic::Request::new(tokio_stream::iter([message]));
        if let Some(token) = token {
            call.metadata_mut().insert("token", token.parse()?);
        }
        let mut client = tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let received: Result<Vec<Bytes>, Status> = self.runtime.block_on(async {
            client.ready().await.map_err(|error| Status::unknown(error.to_string()))?;
            let mut stream = client.streaming(call, path, Raw).await?.into_inner();
            let mut messages = Vec::new();
            let mut patience = ANSWER_TIMEOUT;
            while let Ok(next) = tokio::time::timeout(patience, stream.message()).await {
                match next? {
                    Some(message) => messages.push(message),
                    None => break,
                }
                // A watch does not end by itself.
                if request.path == "watch" {
                    patience = silence;
                }
            }
            Ok(messages)
        });
        match received {
            Err(status) => Ok(Answer::refused(status.code().into(), status.message())),
            Ok(messages) => {
                let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(true);
                let in_json = |bytes: Bytes| -> anyhow::Result<Value> {
                    let message = DynamicMessage::decode(rpc.output(), bytes)?;
                    Ok(message.serialize_with_options(serde_json::value::Serializer, &options)?)
                };
                let messages = messages.into_iter().map(in_json).collect::<anyhow::Result<_>>()?;
                Ok(Answer::granted(request.path, messages))
            }
        }
    }
}

/// Messages as they are.
#[derive(Clone, Copy)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(input.copy_to_bytes(input.remaining())))
    }
}
