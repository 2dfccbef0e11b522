//! An HTTP service for members to call.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;

/// Answers each request with the status that `handle` returns for its path and query. It runs until the process ends.
pub(crate) fn serve(
    member: SocketAddr,
    handle: impl Fn(&str) -> u16 + Send + Sync + 'static,
) -> anyhow::Result<SocketAddr> {
    serve_with_bodies(member, move |path, _| handle(path))
}

/// Answers each request with the status that `handle` returns for its path and its body.
pub fn serve_with_bodies(
    member: SocketAddr,
    handle: impl Fn(&str, &str) -> u16 + Send + Sync + 'static,
) -> anyhow::Result<SocketAddr> {
    // Connecting a UDP socket sends nothing. It shows which of our addresses the member can reach.
    let probe = UdpSocket::bind("0.0.0.0:0")?;
    probe.connect(member)?;
    let (listener, handle) = (TcpListener::bind((probe.local_addr()?.ip(), 0))?, Arc::new(handle));
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let handle = handle.clone();
            std::thread::spawn(move || answer(stream, &*handle));
        }
    });
    Ok(address)
}

fn answer(mut stream: TcpStream, handle: &dyn Fn(&str, &str) -> u16) -> std::io::Result<()> {
    let mut reader = BufReader::new(&stream);
    let head: Vec<String> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    let length =
        head.iter().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let Some(path) = head.first().and_then(|line| line.split(' ').nth(1)) else { return Ok(()) };
    let status = handle(path, &String::from_utf8_lossy(&body));
    let retry_after = if status == 429 { "Retry-After: 3\r\n" } else { "" };
    let response =
        format!("HTTP/1.1 {status} -\r\n{retry_after}Content-Length: 0\r\nConnection: close\r\n\r\n");
    stream.write_all(response.as_bytes())
}
