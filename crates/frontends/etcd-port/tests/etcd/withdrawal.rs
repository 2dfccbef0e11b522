//! What gRPC clients get from a member that sends its clients to the others.

use std::time::Duration;

use budget::{Resource, Shortage, withdrawal};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::common::{TestServer, http_get, within};

/// The preface, and empty settings.
const OPENING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Types of frames (RFC 9113 §6).
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

#[sim_test::test]
async fn an_old_connection_is_ended_and_a_new_handshake_waits_until_the_member_is_back() {
    let server = TestServer::start().await;
    let mut old = open(&server).await;
    request(&mut old, 1).await;
    let ordinary = frames_until_quiet(&mut old).await;
    assert!(ordinary.contains(&HEADERS) && !ordinary.contains(&GOAWAY), "{ordinary:?}");

    withdrawal::set(Some(Shortage { resource: Resource::Disk, cause: "the disk is full".to_owned() }));
    request(&mut old, 3).await;
    let last = frames_until_quiet(&mut old).await;
    assert!(last.contains(&HEADERS) && last.contains(&GOAWAY), "{last:?}");
    let mut new = open(&server).await;
    assert_eq!(frames_until_quiet(&mut new).await, [0; 0]);
    assert!(http_get(server.address, "/livez").await.starts_with("HTTP/1.1 200 "), "operators get through");

    withdrawal::set(None);
    assert_eq!(within(next_frame(&mut new)).await, Some(SETTINGS));
}

async fn open(server: &TestServer) -> TcpStream {
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(OPENING).await.unwrap();
    stream
}

/// Sends `GET /` on the stream `id`.
async fn request(stream: &mut TcpStream, id: u8) {
    let fields = b"\x82\x86\x84\x01\x09localhost";
    let header = [0, 0, fields.len() as u8, HEADERS, 5, 0, 0, 0, id];
    stream.write_all(&[&header[..], fields].concat()).await.unwrap();
}

/// The types of the frames that arrive before a pause, or the connection's end.
async fn frames_until_quiet(stream: &mut TcpStream) -> Vec<u8> {
    let mut types = Vec::new();
    while let Ok(Some(kind)) = tokio::time::timeout(Duration::from_secs(3), next_frame(stream)).await {
        types.push(kind);
    }
    types
}

async fn next_frame(stream: &mut TcpStream) -> Option<u8> {
    let mut header = [0; 9];
    stream.read_exact(&mut header).await.ok()?;
    let length = u32::from_be_bytes([0, header[0], header[1], header[2]]);
    stream.read_exact(&mut vec![0; length as usize]).await.ok()?;
    Some(header[3])
}
