//! Blocking HTTP clients that never retry, so that every failure shows. A `target` is a method and a path.
//!
//! Every function fails if the connection does.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A response.
#[derive(Debug)]
pub struct Response {
    /// Its status.
    pub status: u16,
    /// Its header lines, in lower case.
    pub head: String,
    /// Its body.
    pub body: String,
}

/// One kept-alive connection, for responses with a `Content-Length` or without a body.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Connects to a loopback port.
    pub fn open(port: u16) -> anyhow::Result<Connection> {
        Ok(Connection(BufReader::with_capacity(1024, connect(("127.0.0.1", port))?)))
    }

    /// Sends a request for the host `web.test`. Each line of `headers` ends in CRLF.
    pub fn send(&mut self, target: &str, headers: &str, body: &str) -> anyhow::Result<Response> {
        let length = body.len();
        let request =
            format!("{target} HTTP/1.1\r\nHost: web.test\r\nContent-Length: {length}\r\n{headers}\r\n{body}");
        self.0.get_mut().write_all(request.as_bytes())?;
        let (status, head) = read_head(&mut self.0)?;
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
        let mut body = vec![0; length.parse()?];
        self.0.read_exact(&mut body)?;
        Ok(Response { status, head, body: String::from_utf8(body)? })
    }

    /// Sends bytes through a tunnel to an echo server, and checks that they come back.
    pub fn echo(&mut self, text: &str) -> anyhow::Result<()> {
        self.0.get_mut().write_all(text.as_bytes())?;
        let mut back = vec![0; text.len()];
        self.0.read_exact(&mut back)?;
        ensure!(back == text.as_bytes(), "the echo differs");
        Ok(())
    }
}

/// Connects, with a time-out for reads.
pub fn connect(address: impl ToSocketAddrs) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Sends one HTTP/1.0 request, and reads to the end of the connection. Each line of `headers` ends in CRLF.
pub fn request(mut stream: TcpStream, target: &str, headers: &str, body: &str) -> anyhow::Result<Response> {
    let host = if headers.contains("Host: ") { "" } else { "Host: localhost\r\n" };
    let request = format!("{target} HTTP/1.0\r\n{host}{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes())?;
    let (mut reader, mut body) = (BufReader::new(stream), String::new());
    let (status, head) = read_head(&mut reader)?;
    reader.read_to_string(&mut body)?;
    Ok(Response { status, head, body })
}

/// One request to a loopback port, which must be answered with 200. Returns the body.
pub fn call(port: u16, target: &str, body: &str) -> anyhow::Result<String> {
    body_of_success(target, Connection::open(port)?.send(target, "", body)?)
}

/// One request with a JSON body, or with none for `null`, which must be answered with 200. An empty answer is `null`.
pub fn json(address: SocketAddr, target: &str, body: &Value) -> anyhow::Result<Value> {
    json_over(connect(address)?, target, "", body)
}

/// The same on a given socket, with further headers.
pub fn json_over(stream: TcpStream, target: &str, headers: &str, body: &Value) -> anyhow::Result<Value> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = body_of_success(target, request(stream, target, headers, &body)?)?;
    Ok(if answer.is_empty() { Value::Null } else { serde_json::from_str(&answer)? })
}

/// The head and body of the answer to a GET. It fails if the server is silent for a second.
pub fn get(address: impl ToSocketAddrs, path: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// The values of those samples on `/metrics` whose lines begin with `prefix`.
pub fn samples(address: impl ToSocketAddrs, prefix: &str) -> anyhow::Result<Vec<f64>> {
    let page = body_of_success("GET /metrics", request(connect(address)?, "GET /metrics", "", "")?)?;
    let values =
        page.lines().filter(|line| line.starts_with(prefix)).filter_map(|line| line.rsplit(' ').next());
    Ok(values.map(str::parse).collect::<Result<_, _>>()?)
}

fn body_of_success(target: &str, response: Response) -> anyhow::Result<String> {
    ensure!(response.status == 200, "{target}: {} {}", response.status, response.body);
    Ok(response.body)
}

fn read_head(reader: &mut impl BufRead) -> anyhow::Result<(u16, String)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(reader.read_line(&mut head)? > 0, "the connection closed before the response");
    }
    head.make_ascii_lowercase();
    Ok((head.split(' ').nth(1).context("no status")?.parse()?, head))
}
