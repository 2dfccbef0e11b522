//! What every gRPC server is expected to do, whatever it serves.

use crate::common::{TestServer, put, within};
use etcd_proto::etcdserverpb as pb;
use pb::KvClient;
use pb::WatchClient;
use pb::watch_request::RequestUnion;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::codec::CompressionEncoding::Gzip;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};

/// What `grpcurl HOST:PORT list` and `describe etcdserverpb.KV` ask.
#[sim_test::test]
async fn the_api_is_described_to_whoever_asks() {
    let server = TestServer::start().await;
    let ask = |request| ServerReflectionRequest { host: String::new(), message_request: Some(request) };
    let requests = tokio_stream::iter([
        ask(MessageRequest::ListServices(String::new())),
        ask(MessageRequest::FileContainingSymbol("etcdserverpb.KV".to_owned())),
    ]);
    let mut client = ServerReflectionClient::new(server.channel.clone());
    let mut answers = client.server_reflection_info(requests).await.unwrap().into_inner();
    let mut next = async || -> ServerReflectionResponse { within(answers.message()).await.unwrap().unwrap() };
    let Some(MessageResponse::ListServicesResponse(list)) = next().await.message_response else { panic!() };
    let services: Vec<_> = list.service.iter().map(|service| service.name.as_str()).collect();
    for service in ["etcdserverpb.KV", "etcdserverpb.Maintenance", "v3lockpb.Lock", "grpc.health.v1.Health"] {
        assert!(services.contains(&service), "{services:?}");
    }
    let Some(MessageResponse::FileDescriptorResponse(file)) = next().await.message_response else { panic!() };
    assert!(file.file_descriptor_proto[0].windows(11).any(|bytes| bytes == b"RangeStream"));
}

/// Single requests are read by our own code, streams by tonic's.
#[sim_test::test]
async fn compressed_requests_are_read() {
    let server = TestServer::start().await;
    let mut kv = KvClient::new(server.channel.clone()).send_compressed(Gzip);
    kv.put(put("k", &"v".repeat(100_000))).await.unwrap();
    let create = pb::WatchCreateRequest { key: "k".into(), start_revision: 1, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut client = WatchClient::new(server.channel.clone()).send_compressed(Gzip);
    let requests = tokio_stream::StreamExt::chain(tokio_stream::iter([create]), tokio_stream::pending());
    let mut answers = client.watch(requests).await.unwrap().into_inner();
    assert!(within(answers.message()).await.unwrap().unwrap().created);
    let events = within(answers.message()).await.unwrap().unwrap().events;
    assert_eq!(events[0].kv.as_ref().unwrap().value.len(), 100_000);
}

/// etcd's Go client 3.4 sends its endpoint as the authority, scheme included. No Rust client would, so the frames are written here.
#[sim_test::test]
async fn an_authority_with_a_scheme_is_served() {
    const DATA: u8 = 0;
    const RST_STREAM: u8 = 3;
    let server = TestServer::start().await;
    let frame = |kind, flags, stream, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let field =
        |name_index: u8, value: &str| [&[0x40 | name_index, value.len() as u8], value.as_bytes()].concat();
    let spelled = [
        field(1, "http://127.0.0.1:2379"),
        field(4, "/etcdserverpb.Maintenance/Status"),
        field(31, "application/grpc"),
    ];
    let remembered = [0x80 | 64, 0x80 | 63, 0x80 | 62];
    let mut socket = TcpStream::connect(server.address).await.unwrap();
    socket
        .write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &frame(4, 0, 0, b"")[..]].concat())
        .await
        .unwrap();
    for (stream, fields) in [(1, &spelled.concat()[..]), (3, &remembered[..])] {
        let headers = frame(1, 4, stream, &[b"\x83\x86", fields].concat());
        socket.write_all(&[headers, frame(DATA, 1, stream, &[0; 5])].concat()).await.unwrap();
        let mut header = [0xff; 9];
        while (header[3], header[8]) != (DATA, stream) {
            within(socket.read_exact(&mut header)).await.unwrap();
            assert_ne!(header[3], RST_STREAM, "stream {stream}");
            socket.read_exact(&mut vec![0; u16::from_be_bytes([header[1], header[2]]).into()]).await.unwrap();
        }
    }
}
